package migrate

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/compat/migrate/logpb"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func unchanged(u *logpb.User) proto.Message { return u }

// A snapshot has the last hash of the audit chain, so this compares all audit records too.
func TestReplayLeadsToTheSnapshotsOfTheFirstRelease(t *testing.T) {
	logs := must(filepath.Glob("testdata/*.golden"))
	if len(logs) == 0 {
		t.Fatal("no logs")
	}
	for _, path := range logs {
		s := newState()
		for log, index := must(os.ReadFile(path)), uint64(1); len(log) > 0; index++ {
			entry, n := protowire.ConsumeBytes(log)
			if err := s.apply(index, entry); err != nil {
				t.Fatalf("%s: %v", path, err)
			}
			if log = log[n:]; index%10 == 0 {
				s = must(readSnapshot(must(s.snapshot(unchanged))))
			}
		}
		want := must(os.ReadFile(strings.TrimSuffix(path, ".golden") + ".snap"))
		if !bytes.Equal(must(s.snapshot(unchanged)), want) {
			t.Errorf("%s leads to\n%v\nwant\n%v", path, s.head, must(readSnapshot(want)).head)
		}
		view, err := s.convert(time.UnixMilli(s.head.TimeMs).Add(fsm.MaxLifetime))
		if err != nil || view.SessionCount() != len(s.users) {
			t.Errorf("%s is not converted completely: %v", path, err)
		}
	}
}

func TestLaterEntriesAreNotMisread(t *testing.T) {
	for _, op := range []fsm.Op{
		fsm.RevokeEverybody{},
		fsm.Revoke{User: "ada"},
		fsm.Revoke{User: "ada", Session: "phone"},
		fsm.Issue{User: "ada", Session: "phone"},
		fsm.Found{ClusterID: "c", Settings: fsm.DefaultSettings()},
	} {
		entry := must(fsm.EncodeEntry(fsm.Entry{Commands: []fsm.Command{{Op: op}}}))
		if err := newState().apply(1, entry); !errors.Is(err, errForeign) {
			t.Errorf("%#v: got %v", op, err)
		}
	}
}

// Entries after a snapshot count only if the log agrees with the snapshot, and has no gap.
func TestWhichEntriesFollowASnapshot(t *testing.T) {
	log := raft.NewInmemStore()
	for index := uint64(5); index <= 7; index++ {
		must(index, log.StoreLog(&raft.Log{Index: index, Term: 2, Type: raft.LogNoop}))
	}
	for _, c := range []struct {
		term, index, last uint64
		err               error
	}{{2, 4, 7, nil}, {2, 6, 7, nil}, {3, 6, 6, nil}, {3, 9, 9, nil}, {2, 3, 3, raft.ErrLogNotFound}} {
		n := oldNode{term: c.term, index: c.index}
		if err := n.replay(t.Context(), log); !errors.Is(err, c.err) || n.index != c.last {
			t.Errorf("%+v: ended at %d: %v", c, n.index, err)
		}
	}
}
