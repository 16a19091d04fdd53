package recovery

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/google/uuid"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/backup"
	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/internal/seed"
	"github.com/keyquorum/keyquorum/node/keyring"
)

// found reads an upload, and founds the successor of its cluster.
func (s *Service) found(ctx context.Context, u *upload) error {
	release, err := s.members.Reserve(ctx)
	if err != nil {
		return err
	}
	defer release()
	begun := time.Now()
	old, err := s.read(u)
	if err != nil {
		return err
	}
	next, err := s.successor(old, u)
	if err != nil {
		return err
	}
	// Clients can still hold leases of the old cluster, and no revocation in the new one would wait for those.
	select {
	case <-time.After(old.Settings().MaxStaleness*5/4 - time.Since(begun)):
	case <-u.canceled:
		return errAbandoned
	}
	if err := seed.SaveReceipt(s.stable, next, u.plan.id); err != nil {
		return err
	}
	if err := s.members.Raft.Transport.Seed(seed.Meta(next), state{next.State, s.members.FSM}); err != nil {
		return fmt.Errorf("store the recovered state: %w", err)
	}
	s.log.Info("cluster recovered", "cluster", next.State.ClusterID(), "predecessor", old.ClusterID(),
		"sessions", next.State.SessionCount(), "api_tokens", len(u.plan.apiTokens))
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	s.members.Raft.AwaitLeader(ctx)
	return nil
}

// read returns the authenticated state in an upload.
func (s *Service) read(u *upload) (*fsm.View, error) {
	sum := sha256.New()
	b, err := backup.Read(io.TeeReader(u, sum), s.members.Keyring.Keyring)
	switch {
	case errors.Is(err, errAbandoned):
		return nil, errAbandoned
	case errors.Is(err, fault.ErrKeyring): // a data directory is bound to the keyring of its first start
		return nil, fault.Invalid("backup", err.Error()+"; restart the nodes with it and with empty data directories")
	case err != nil:
		return nil, fault.Invalid("backup", err.Error())
	case !bytes.Equal(sum.Sum(nil), u.plan.sha256):
		return nil, fault.Invalid("backupSha256", "does not match the uploaded data: send the backup again")
	case b.State.Settings().MaxStaleness < s.members.Timing.MinStaleness():
		return nil, fault.Invalid("backup", fmt.Sprintf("has max-staleness %v, which is too short for this node's "+
			"heartbeat: start the nodes with the old cluster's timing", b.State.Settings().MaxStaleness))
	}
	return b.State, u.plan.check(b.Meta)
}

func (s *Service) successor(old *fsm.View, u *upload) (*fsm.Successor, error) {
	id := uuid.NewString()
	check, err := s.members.Keyring.ProveUnder(old.PrimaryMasterKey(), keyring.ProofCluster, id)
	if err != nil {
		return nil, fmt.Errorf("prove the keyring: %w", err)
	}
	return fsm.Recover(old, fsm.Recovery{
		ClusterID: id, KeyringCheck: check, Founder: s.members.Self,
		KeepAPITokens: u.plan.apiTokens, KeepSessions: u.plan.keepSessions, LossAfter: u.plan.lossAfter,
		Source: fmt.Sprintf("backup sha256:%x", u.plan.sha256), Time: s.wall(), Origin: u.origin,
	})
}

// state implements raftnet.Seed.
type state struct {
	*fsm.View
	machine *fsm.FSM
}

func (s state) Restore() error { return s.machine.RestoreView(s.View) }
