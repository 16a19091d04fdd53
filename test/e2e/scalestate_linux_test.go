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
	return fmt.Sprintf("%08d@example.org", i/2), []string{"", "phone"}[i%2]
}

// writeBackup writes a backup with the given number of sessions, each with a real key.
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
	if got := state.View().SessionCount(); got != sessions {
		return fmt.Errorf("the state has %d sessions, want %d", got, sessions)
	}
	file, err := os.Create(path)
	if err != nil {
		return err
	}
	meta := backup.Meta{WithSessions: true, CompleteBefore: backup.Cutoff(time.Now())}
	return errors.Join(backup.Write(file, &backup.Backup{Meta: meta, State: state.View()}, ring), file.Close())
}

func proposeSessions(entries chan<- []byte, ring *seal.Keyring, sessions int) error {
	check, err := ring.Prove(keyring.ProofCluster, "scale")
	if err != nil {
		return err
	}
	commands := []fsm.Command{{Op: fsm.Found{ClusterID: "scale", Settings: fsm.DefaultSettings(), KeyringCheck: check}}}
	for i := range sessions {
		op := fsm.Issue{TTL: scaleTTL, Candidate: new(fsm.Candidate)}
		op.User, op.Session = scaleSession(i)
		if op.Candidate.Random, op.Candidate.Sealed, err = ring.NewKey(op.User); err != nil {
			return err
		}
		if commands = append(commands, fsm.Command{Op: op}); len(commands) < 250 && i < sessions-1 {
			continue
		}
		data, err := fsm.EncodeEntry(fsm.Entry{Time: time.Now().Truncate(time.Millisecond), Commands: commands})
		if err != nil {
			return err
		}
		entries <- data
		commands = commands[:0]
	}
	return nil
}
