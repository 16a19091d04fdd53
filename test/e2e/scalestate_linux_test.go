package e2e_test

import (
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/hashicorp/raft"
	"golang.org/x/sync/errgroup"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/backup"
	"github.com/keyquorum/keyquorum/internal/seal"
	"github.com/keyquorum/keyquorum/node/keyring"
)

// scaleTTL is long, so that no key is rotated during a measurement.
const scaleTTL = 24 * time.Hour

// scaleSession names session i. Each user has two.
func scaleSession(i int) (user, id string) {
	return fmt.Sprintf("%08d@example.org", i/2), []string{"laptop", "phone"}[i%2]
}

// dormantAtScale reports whether session i has no access token. A tenth are active, as in the manual's examples for sizing.
func dormantAtScale(i int) bool { return i%10 != 0 }

// writeBackup writes a backup with the given number of sessions, each with a real refresh secret.
func writeBackup(path string, ring *seal.Keyring, sessions int) error {
	entries := make(chan []byte, 64)
	var proposer errgroup.Group
	proposer.Go(func() error {
		defer close(entries)
		return proposeSessions(entries, ring, sessions)
	})
	state := fsm.New(fsm.Config{})
	for data := range entries {
		state.Apply(&raft.Log{Index: state.View().Position() + 1, Data: data})
	}
	if err := errors.Join(proposer.Wait(), state.Err()); err != nil {
		return err
	}
	active := (sessions + 9) / 10
	if v := state.View(); v.SessionCount() != sessions || v.DormantCount() != sessions-active {
		return fmt.Errorf("%d of %d sessions are dormant, want %d of %d", v.DormantCount(), v.SessionCount(), sessions-active, sessions)
	}
	file, err := os.Create(path)
	if err != nil {
		return err
	}
	meta := backup.Meta{WithSessions: true, CompleteBefore: backup.Cutoff(time.Now())}
	return errors.Join(backup.Write(file, &backup.Backup{Meta: meta, State: state.View()}, ring), file.Close())
}

// proposeSessions sends the log of a cluster in which most users logged in an hour ago, and the others now.
func proposeSessions(entries chan<- []byte, ring *seal.Keyring, sessions int) error {
	now := time.Now().Truncate(time.Millisecond)
	earlier := now.Add(-time.Hour)
	send := func(at time.Time, ops ...fsm.Op) error {
		entry := fsm.Entry{Time: at}
		for _, op := range ops {
			entry.Commands = append(entry.Commands, fsm.Command{Op: op})
		}
		data, err := fsm.EncodeEntry(entry)
		if err == nil {
			entries <- data
		}
		return err
	}
	each := func(dormant bool, at time.Time, opOf func(user, id string) (fsm.Op, error)) error {
		var ops []fsm.Op
		for i := range sessions {
			if dormantAtScale(i) == dormant {
				op, err := opOf(scaleSession(i))
				if err != nil {
					return err
				}
				ops = append(ops, op)
			}
			if len(ops) == 250 || len(ops) > 0 && i == sessions-1 {
				if err := send(at, ops...); err != nil {
					return err
				}
				ops = nil
			}
		}
		return nil
	}
	check, err := ring.Prove(keyring.ProofCluster, "scale")
	if err != nil {
		return err
	}
	return errors.Join(
		send(earlier, fsm.Found{ClusterID: "scale", Settings: fsm.DefaultSettings(), KeyringCheck: check}, fsm.Upgrade{Format: fsm.NewestFormat}),
		each(true, earlier, func(user, id string) (fsm.Op, error) { return scaleLogin(ring, user, id, time.Minute) }),
		each(true, now, func(user, id string) (fsm.Op, error) {
			return fsm.Expire{Items: []fsm.ExpireItem{{User: user, Session: id}}}, nil
		}),
		each(false, now, func(user, id string) (fsm.Op, error) { return scaleLogin(ring, user, id, scaleTTL) }))
}

func scaleLogin(ring *seal.Keyring, user, id string, ttl time.Duration) (op fsm.Login, err error) {
	op = fsm.Login{User: user, Session: id, TTL: ttl}
	if op.Candidate.Random, op.Candidate.Sealed, err = ring.NewKey(user); err != nil {
		return op, err
	}
	op.Secret.Random, op.Secret.Sealed, err = ring.NewSecretUnder(ring.Primary(), user)
	return op, err
}
