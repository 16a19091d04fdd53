package overdue

import (
	"context"
	"log/slog"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/keyquorum/keyquorum/fsm"
)

const (
	day      = 24 * time.Hour
	sessions = 2*batch + 1
)

// single is a node that applies operations at once.
type single struct {
	*fsm.FSM
	booted    time.Time
	ahead     atomic.Int64
	following atomic.Bool
}

func (n *single) Leading() bool           { return !n.following.Load() }
func (n *single) Mono() time.Duration     { return time.Since(n.booted) }
func (n *single) Now() (time.Time, error) { return time.Now().Add(time.Duration(n.ahead.Load())), nil }

func (n *single) Commit(_ context.Context, op fsm.Op) (fsm.Result, error) {
	now, _ := n.Now()
	data, err := fsm.EncodeEntry(fsm.Entry{Time: now, Commands: []fsm.Command{{Op: op}}})
	if err != nil {
		return fsm.Result{}, err
	}
	res := n.Apply(&raft.Log{Index: n.View().Position() + 1, Data: data}).([]fsm.Result)[0]
	return res, res.Err
}

// start returns a node whose sessions and adoption end in a day.
func start(t *testing.T) *single {
	n := &single{FSM: fsm.New(fsm.Config{}), booted: time.Now()}
	ops := []fsm.Op{
		fsm.Found{ClusterID: "c", Settings: fsm.DefaultSettings(), KeyringCheck: []byte("check")}.InFormat(2),
		fsm.UpdateSettings{AdoptUntil: new(time.Now().Add(day))},
	}
	key := fsm.Candidate{Random: 1, Sealed: []byte("sealed")}
	for i := range sessions {
		ops = append(ops, fsm.Login{User: strconv.Itoa(i), Session: "phone", Max: day, Secret: key, Candidate: key})
	}
	for _, op := range ops {
		if _, err := n.Commit(t.Context(), op); err != nil {
			t.Fatal(err)
		}
	}
	go func() { _ = Run(t.Context(), n, slog.New(slog.DiscardHandler)) }()
	return n
}

func (n *single) wantAfter(t *testing.T, d time.Duration, want int) {
	t.Helper()
	time.Sleep(d)
	synctest.Wait()
	if v := n.View(); v.SessionCount() != want || v.Adopting() != (want > 0) {
		t.Fatalf("after %v: %d sessions, want %d; adopting: %t", n.Mono(), v.SessionCount(), want, v.Adopting())
	}
}

func TestDeletionComesAnHourAfterTheLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := start(t)
		n.wantAfter(t, day+time.Hour-time.Second, sessions)
		n.wantAfter(t, interval, 0)
	})
}

func TestJumpsOfUnderAnHourDeleteNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := start(t)
		for range 3 { // the first one from the node's start on
			n.ahead.Store(int64(30 * day))
			n.wantAfter(t, 59*time.Minute, sessions)
			n.ahead.Store(0)
			n.wantAfter(t, time.Minute, sessions)
		}
	})
}

func TestTheHourCountsWhileTheNodeFollows(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := start(t)
		n.following.Store(true)
		n.wantAfter(t, day+2*time.Hour, sessions)
		n.following.Store(false)
		n.wantAfter(t, interval, 0)
	})
}
