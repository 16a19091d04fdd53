package backups_test

import (
	"bytes"
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/backup"
	"github.com/keyquorum/keyquorum/internal/seal"
	"github.com/keyquorum/keyquorum/node/internal/backups"
)

type node struct {
	now   time.Time
	state *fsm.View
}

func (node) Name() string                                 { return "n1" }
func (n node) Now() time.Time                             { return n.now }
func (n node) Current(context.Context) (*fsm.View, error) { return n.state, nil }

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func TestATimeThatIsAheadDoesNotCount(t *testing.T) {
	noon, k := time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC), must(seal.NewKeyring())
	found := fsm.Found{ClusterID: "c", Settings: fsm.DefaultSettings(), KeyringCheck: must(k.Prove("cluster", "c"))}
	for _, c := range []struct{ log, clock time.Time }{{noon.Add(time.Hour), noon}, {noon, noon.Add(time.Hour)}} {
		f, entry := fsm.New(fsm.Config{}), fsm.Entry{Time: c.log, Commands: []fsm.Command{{Op: found}}}
		f.Apply(&raft.Log{Index: 1, Data: must(fsm.EncodeEntry(entry))})
		s := backups.Service{Node: node{c.clock, f.View()}, Keyring: k, Logger: slog.New(slog.DiscardHandler)}
		b := must(backup.Read(bytes.NewReader(must(s.CreateBackup(t.Context(), nil)).GetBackup()), k))
		if want := noon.Add(-time.Second); !b.CompleteBefore.Equal(want) {
			t.Errorf("log at %v, clock at %v: complete before %v, want %v", c.log, c.clock, b.CompleteBefore, want)
		}
	}
}
