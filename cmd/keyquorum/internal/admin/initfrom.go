package admin

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/internal/backup"
	"github.com/keyquorum/keyquorum/internal/identity"
	"github.com/keyquorum/keyquorum/internal/plainfile"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// recoveryFlags make init found the cluster from a backup.
type recoveryFlags struct {
	From            string   `percall:"" nonempty:"" placeholder:"FILE" help:"Recover a lost cluster from this backup."`
	OldClusterIsOff bool     `percall:"" help:"With --from: confirm that all nodes of the old cluster are stopped."`
	KeepAPIToken    []string `percall:"" nonempty:"" name:"keep-api-token" placeholder:"ID" help:"With --from: the ids of the API tokens that stay valid, comma-separated. Default: none."`
	KeepSessions    bool     `percall:"" help:"With --from: keep users logged in. Needs --accept-loss-after."`
	AcceptLossAfter string   `percall:"" nonempty:"" placeholder:"TIME" help:"With --keep-sessions: the time that \"keyquorum backup show\" prints. You accept that logouts after this time may be undone."`

	lossAfter *timestamppb.Timestamp
}

func (f *recoveryFlags) check() (faults []string) {
	if f.From == "" {
		if f.OldClusterIsOff || f.KeepSessions || f.AcceptLossAfter != "" || len(f.KeepAPIToken) > 0 {
			return []string{"--from: is required to recover a cluster: name the backup file"}
		}
		return nil
	}
	if !f.OldClusterIsOff {
		faults = append(faults, "--old-cluster-is-off: is required with --from: first stop all nodes of the old "+
			"cluster, which would accept tokens that the new one revokes")
	}
	if slices.ContainsFunc(f.KeepAPIToken, func(id string) bool { return !identity.IsAPITokenID(id) }) {
		faults = append(faults, `--keep-api-token: takes ids, not names or tokens: "keyquorum backup show" lists them`)
	}
	switch at, err := time.Parse(time.RFC3339, strings.TrimSpace(f.AcceptLossAfter)); {
	case f.KeepSessions && err != nil:
		faults = append(faults, "--accept-loss-after: --keep-sessions can undo the last logouts: accept that with "+
			`the time that "keyquorum backup show" prints, such as 2030-01-31T12:00:00Z`)
	case f.KeepSessions:
		f.lossAfter = timestamppb.New(at)
	case f.AcceptLossAfter != "":
		faults = append(faults, "--keep-sessions: is required with --accept-loss-after")
	}
	return faults
}

// recoverAt founds the cluster at a node, and prints the result. It waits up to patience for an unavailable node.
func (f *recoveryFlags) recoverAt(
	ctx context.Context, s *cli.Session, node *rpcclient.Client, patience time.Duration,
) error {
	file, err := plainfile.Open(f.From)
	if err != nil {
		return fmt.Errorf("--from: %w", err)
	}
	defer file.Close()
	p := cli.StartProgress(s, "Checking the backup")
	var res *v1.RecoverResponse
	plan, err := f.plan(file)
	if err == nil {
		res, err = (&backupSender{node, file, plan, patience}).send(ctx, p)
	}
	p.Stop()
	return s.Answer(res, err, func(out *cli.Printer) {
		out.Printf("Recovered cluster %s as cluster %s.\n", res.GetPredecessorId(), res.GetClusterId())
		out.Fields(cli.Fields{
			{"sessions", fmt.Sprint(res.GetSessions())}, {"API tokens", fmt.Sprint(res.GetApiTokens())},
		})
		if f.KeepSessions {
			out.Printf("Repeat all logouts and revocations since %s.\n", cli.Stamp(f.lossAfter))
		}
	})
}

// plan reads the whole backup, so that a damaged one is not even sent.
func (f *recoveryFlags) plan(file io.ReadSeeker) (*v1.RecoveryPlan, error) {
	sum := sha256.New()
	if _, err := backup.Check(io.TeeReader(file, sum)); err != nil {
		return nil, fmt.Errorf("%s: %w", f.From, err)
	}
	size, err := file.Seek(0, io.SeekCurrent)
	return &v1.RecoveryPlan{
		BackupSha256: sum.Sum(nil), BackupSize: uint64(size),
		OldClusterIsOff: f.OldClusterIsOff, KeepApiTokens: f.KeepAPIToken, AcceptLossAfter: f.lossAfter,
	}, err
}

// backupPart is small enough for one request's timeout on a link of 1 Mbit/s.
const backupPart = 512 << 10

type backupSender struct {
	node     *rpcclient.Client
	file     io.ReaderAt
	plan     *v1.RecoveryPlan
	patience time.Duration
}

// send sends the parts that the node asks for, until it has founded the cluster.
func (b *backupSender) send(ctx context.Context, p *cli.Progress) (*v1.RecoverResponse, error) {
	p.Step("Waiting for the first node in --addr")
	req, part := &v1.RecoverRequest{Plan: b.plan}, make([]byte, backupPart)
	for {
		res, err := b.request(ctx, req)
		if err != nil || res.GetClusterId() != "" {
			return res, err
		}
		if req.GetOffset() == 0 {
			p.Step("Sending the backup")
		}
		if res.GetOffset() > req.GetOffset() {
			_, _ = p.Write(req.GetData()) // it only counts
			if res.GetOffset() == b.plan.GetBackupSize() {
				p.Step("Founding the cluster")
			}
		}
		n, err := b.file.ReadAt(part, int64(res.GetOffset()))
		if errors.Is(err, io.EOF) && res.GetOffset()+uint64(n) < b.plan.GetBackupSize() {
			err = backup.ErrTruncated
		}
		if err != nil && !errors.Is(err, io.EOF) {
			return nil, err
		}
		req.Offset, req.Data = res.GetOffset(), part[:n]
	}
}

func (b *backupSender) request(ctx context.Context, req *v1.RecoverRequest) (*v1.RecoverResponse, error) {
	waiting, stop := context.WithTimeout(ctx, b.patience)
	defer stop()
	return cli.Persist(waiting, func() (*v1.RecoverResponse, error) { return b.node.Recover(ctx, req) })
}
