package provision

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/admin"
	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/internal/pace"
	"github.com/keyquorum/keyquorum/internal/plainfile"
	"github.com/keyquorum/keyquorum/internal/server"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// This file has the recovery that restore leaves for start, which runs as the user who must own the data.

const planFile, plannedBackup = admin.RecoveryPrefix + ".json", admin.RecoveryPrefix + ".backup"

// pendingRecovery is the content of planFile.
type pendingRecovery struct {
	// Plan is a RecoveryPlan in the encoding of protobuf.
	Plan []byte `json:"plan"`
	// Node is the id of the data directory in which the recovery has begun. It is void for any other, where it would
	// undo the revocations since.
	Node string `json:"node,omitempty"`
}

// leaveRecovery writes the backup, and then the plan that refers to it.
func (d *startDir) leaveRecovery(ctx context.Context, b *admin.CheckedBackup, plan *v1.RecoveryPlan) error {
	content := func() io.Reader { return io.NewSectionReader(b.Content, 0, int64(plan.GetBackupSize())) }
	if keyring := d.in(firstNode, keyringFile); exists(keyring) { // otherwise it has a provider, which only the node asks
		if err := admin.Authenticate(ctx, keyring, content()); err != nil {
			return fmt.Errorf("%s cannot restore this backup: %w. Use a newer archive; or move %s away, "+
				"so that the archive's keyring is used", keyring, err, d.Dir)
		}
	}
	encoded, err := proto.Marshal(plan)
	if err == nil {
		err = plainfile.Write(d.in(plannedBackup), func(w io.Writer) error { _, err := io.Copy(w, content()); return err })
	}
	if err != nil {
		return err
	}
	return d.saveRecovery(pendingRecovery{Plan: encoded})
}

func (d *startDir) saveRecovery(r pendingRecovery) error {
	return plainfile.Write(d.in(planFile), func(w io.Writer) error { return json.NewEncoder(w).Encode(r) })
}

func (d *startDir) readRecovery() (r pendingRecovery, err error) {
	text, err := plainfile.Read(d.in(planFile), cli.MaxInput, nil)
	if err == nil {
		err = json.Unmarshal(text, &r)
	}
	return r, err
}

// recoveryIsDue reports whether a recovery is planned, and has not begun.
func (d *startDir) recoveryIsDue() bool {
	r, err := d.readRecovery()
	return err == nil && r.Node == ""
}

// carryOutRecovery founds the cluster as restore has planned, if it has. After a crash it continues: a node that has
// completed the same plan changes nothing.
func (d *startDir) carryOutRecovery(ctx context.Context, m *server.Server, log *slog.Logger) error {
	r, err := d.readRecovery()
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err == nil && r.Node == "" {
		// The old data may have been put back. Its term shows that at once, unlike the view.
		var status *v1.StatusResponse
		if status, err = m.Services.Cluster.Status(ctx, &v1.StatusRequest{}); err == nil && status.GetTerm() == 0 {
			r.Node = m.ID()
			err = d.saveRecovery(r)
		}
	}
	if err == nil && r.Node == m.ID() {
		log.Info("recovering the cluster from the restored backup")
		err = d.recoverFrom(ctx, m, r)
	}
	if err != nil {
		return fmt.Errorf("the recovery that %s describes has failed: %w. See docs/runbooks/restore-single-node.md", d.in(planFile), err)
	}
	return d.removeRecovery()
}

// removeRecovery deletes the plan, if there is one, and then its backup.
func (d *startDir) removeRecovery() error {
	for _, name := range []string{planFile, plannedBackup} {
		if err := plainfile.Remove(d.in(name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return plainfile.Sync(d.Dir)
}

func (d *startDir) recoverFrom(ctx context.Context, m *server.Server, r pendingRecovery) error {
	plan := new(v1.RecoveryPlan)
	if err := proto.Unmarshal(r.Plan, plan); err != nil {
		return err
	}
	file, err := plainfile.Open(d.in(plannedBackup))
	if err != nil {
		return err
	}
	defer file.Close()
	_, err = admin.Recover(ctx, new(cli.Progress), m.Services.Recovery, file, plan, 0)
	if m.View().Founded() { // even if from something else, which the plan must not outlive
		return nil
	}
	return err
}

// awaitRecovery waits until the unit has carried out the plan.
func (d *startDir) awaitRecovery(ctx context.Context, s *cli.Session) error {
	p := cli.StartProgress(s, "Waiting for the node to recover the cluster")
	defer p.Stop()
	for down := 0; exists(d.in(planFile)); {
		if !unitIsActive(ctx, singleUnit) {
			down++
		}
		if down > 10 || !pace.Sleep(ctx, 250*time.Millisecond) {
			return fmt.Errorf(`the node has not recovered the cluster yet, and tries again at each start: see "journalctl -u %s"`, singleUnit)
		}
	}
	return nil
}
