package admin

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/backup"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// recoveryFlags make init found the cluster from a backup.
type recoveryFlags struct {
	From string `percall:"" nonempty:"" placeholder:"FILE" help:"Recover a lost cluster from this backup or archive, or - for standard input. API tokens that you do not keep are revoked, which locks their applications out."`

	Recovery
}

// Recovery has the choices that a recovery needs.
type Recovery struct {
	OldClusterIsOff  bool     `percall:"" help:"Confirm that all nodes of the old cluster are stopped."`
	KeepAPIToken     []string `percall:"" nonempty:"" name:"keep-api-token" placeholder:"NAME" help:"The names or ids of the API tokens that stay valid, comma-separated. Default: none."`
	KeepAllAPITokens bool     `percall:"" name:"keep-all-api-tokens" help:"Keep all API tokens of the backup. Those that were revoked after the backup become valid again."`
	KeepSessions     bool     `percall:"" help:"Keep users logged in. Needs --accept-loss-after."`
	AcceptLossAfter  string   `percall:"" nonempty:"" placeholder:"TIME" help:"With --keep-sessions: the time that \"keyquorum backup show\" prints. You accept that logouts after this time may be undone."`

	lossAfter *timestamppb.Timestamp
	// revoked has the API tokens that the plan revokes.
	revoked []string
}

func (f *recoveryFlags) check() []string {
	switch {
	case f.From != "":
		return f.Faults()
	case f.Chosen():
		return []string{"--from: is required to recover a cluster: name the backup file"}
	}
	return nil
}

// Chosen reports whether any of the flags is set.
func (f *Recovery) Chosen() bool {
	return f.OldClusterIsOff || f.KeepSessions || f.AcceptLossAfter != "" || len(f.KeepAPIToken) > 0 || f.KeepAllAPITokens
}

// Faults returns all that is wrong with the flags.
func (f *Recovery) Faults() (faults []string) {
	if !f.OldClusterIsOff {
		faults = append(faults, "--old-cluster-is-off: is required for a recovery: first stop all nodes of the old "+
			"cluster, which would accept tokens that the new one revokes")
	}
	faults = append(faults, f.checkKept()...)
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
	b, err := OpenBackup(ctx, s, f.From)
	if err != nil {
		return fmt.Errorf("--from %s: %w", f.From, err)
	}
	defer b.Close()
	plan, err := f.Plan(b)
	if err != nil {
		return err
	}
	f.WarnOfLockout(s)
	p := cli.StartProgress(s, "Waiting for the first node in --addr")
	res, err := Recover(ctx, p, node, b.Content, plan, patience)
	p.Stop()
	return s.Answer(res, err, func(out *cli.Printer) { PrintRecovered(out, res) })
}

// Plan returns what the flags ask of a backup. Faults must have found none.
func (f *Recovery) Plan(b *CheckedBackup) (*v1.RecoveryPlan, error) {
	switch {
	case !f.KeepSessions:
	case !b.meta.WithSessions:
		return nil, errors.New("--keep-sessions: the backup has no sessions to keep: create one of a stopped node, with --with-sessions")
	case f.lossAfter.AsTime().After(b.meta.CompleteBefore):
		return nil, fmt.Errorf("--accept-loss-after: the backup can lack logouts from %s on: accept that time, or use a newer backup",
			b.meta.CompleteBefore.UTC().Format(time.RFC3339))
	}
	kept, revoked, err := f.chooseAPITokens(b.apiTokens, time.Now())
	f.revoked = revoked
	return &v1.RecoveryPlan{
		BackupSha256: b.sha256, BackupSize: uint64(b.size),
		OldClusterIsOff: f.OldClusterIsOff, KeepApiTokens: kept, AcceptLossAfter: f.lossAfter,
	}, err
}

// PrintRecovered prints the result of a recovery.
func PrintRecovered(out *cli.Printer, res *v1.RecoverResponse) {
	out.Printf("Recovered cluster %s as cluster %s.\n", res.GetPredecessorId(), res.GetClusterId())
	out.Fields(cli.Fields{{"sessions", fmt.Sprint(res.GetSessions())}, {"API tokens", fmt.Sprint(res.GetApiTokens())}})
}

// CheckedBackup is a backup whose checksums match.
type CheckedBackup struct {
	Content io.ReaderAt
	// Files is nil unless the backup was in an archive.
	Files Files

	file      *os.File // nil for standard input
	meta      backup.Meta
	size      int64
	sha256    []byte
	apiTokens []fsm.APIToken
}

// OpenBackup reads a backup or an archive from a file, or from standard input for "-". It returns when ctx ends, even if
// the other end of a pipe has sent nothing.
func OpenBackup(ctx context.Context, s *cli.Session, path string) (_ *CheckedBackup, err error) {
	b, source := new(CheckedBackup), s.Stdin
	if path != "-" {
		if b.file, err = os.Open(path); err != nil {
			return nil, err
		}
		source = b.file
	}
	p := cli.StartProgress(s, "Reading the backup")
	defer p.Stop()
	done := make(chan error, 1)
	go func() { done <- b.check(source) }()
	select {
	case err = <-done:
	case <-ctx.Done():
		err = ctx.Err()
	}
	if err != nil {
		b.Close()
		return nil, err
	}
	return b, nil
}

// Close closes the backup's file.
func (b *CheckedBackup) Close() { _ = b.file.Close() } // it was only read, or is nil

// check reads the whole backup, so that a damaged one is not even sent. What comes from a pipe or an archive is kept in
// memory, as a container may have no folder to write to.
func (b *CheckedBackup) check(source io.Reader) (err error) {
	if file, ok := source.(*os.File); ok {
		switch info, err := file.Stat(); {
		case err != nil:
			return err
		case info.Mode()&os.ModeCharDevice != 0:
			return errors.New("a backup cannot come from a terminal or a device: name its file, or pipe it in")
		case info.Mode().IsRegular():
			b.Content, b.size = file, info.Size()
		}
	}
	if source, b.Files, err = unwrap(source); err != nil {
		return err
	}
	sum, inMemory := sha256.New(), b.Content == nil || b.Files != nil
	var kept bytes.Buffer
	if source = io.TeeReader(source, sum); inMemory {
		source = io.TeeReader(source, &kept)
	}
	if b.apiTokens, err = backup.APITokens(source); err != nil {
		return err
	}
	if inMemory {
		b.Content, b.size = bytes.NewReader(kept.Bytes()), int64(kept.Len())
	}
	b.sha256 = sum.Sum(nil)
	b.meta, err = backup.Check(io.NewSectionReader(b.Content, 0, b.size))
	return err
}

// Recoverer is a node, or a client of one.
type Recoverer interface {
	Recover(ctx context.Context, req *v1.RecoverRequest) (*v1.RecoverResponse, error)
}

// Recover sends a backup to a node, which founds a cluster from it. It waits up to patience for an unavailable node.
func Recover(
	ctx context.Context, p *cli.Progress, node Recoverer, file io.ReaderAt, plan *v1.RecoveryPlan, patience time.Duration,
) (*v1.RecoverResponse, error) {
	return (&backupSender{node, file, plan, patience}).send(ctx, p)
}

// backupPart is small enough for one request's timeout on a link of 1 Mbit/s.
const backupPart = 512 << 10

type backupSender struct {
	node     Recoverer
	file     io.ReaderAt
	plan     *v1.RecoveryPlan
	patience time.Duration
}

// send sends the parts that the node asks for, until it has founded the cluster.
func (b *backupSender) send(ctx context.Context, p *cli.Progress) (*v1.RecoverResponse, error) {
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
