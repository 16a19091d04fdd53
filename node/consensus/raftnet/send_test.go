package raftnet

import (
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/keyquorum/keyquorum/test/memnet"
)

// leadWithoutN3 returns n1 as the leader of n2. It counts the requests that n1 sends to n3, which does not run.
func leadWithoutN3(t *testing.T, n *memnet.Net) (leader *node, sent *atomic.Int32) {
	t.Helper()
	sent = new(atomic.Int32)
	start(t, n, repaired)
	leader = run(t, "n1", Wrap(open(t, n, "n1", bare), Config{Replicated: func(id raft.ServerID, _ error) {
		if id == "n3" {
			sent.Add(1)
		}
	}}), nil)
	<-leader.LeaderCh()
	return leader, sent
}

func TestAFollowerThatReturnsGetsLargeEntriesAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := memnet.New()
		leader, _ := leadWithoutN3(t, n)
		for _, size := range []int{1, maxAppend + 1, maxAppend / 2, maxAppend / 2, 1, 1} {
			if err := leader.Apply([]byte(strings.Repeat("x", size)), 0).Error(); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(35 * time.Second)
		back := run(t, "n3", open(t, n, "n3", repaired), still)
		time.Sleep(time.Second)
		if got, want := back.AppliedIndex(), leader.LastIndex(); got != want {
			t.Errorf("the follower has applied %d of %d entries", got, want)
		}
	})
}

func TestReplicationToARemovedFollowerEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		leader, sent := leadWithoutN3(t, memnet.New())
		time.Sleep(5 * time.Second)
		if err := leader.RemoveServer("n3", 0, 0).Error(); err != nil {
			t.Fatal(err)
		}
		time.Sleep(5 * time.Second)
		sent.Store(0)
		time.Sleep(5 * time.Second)
		if sent.Load() != 0 {
			t.Errorf("%d requests went to the removed follower", sent.Load())
		}
	})
}

func TestTheLogIsKeptForAFollowerWithinLimits(t *testing.T) {
	const needed, compacted = 10, 90
	for name, tt := range map[string]struct {
		entry, snapshot int64
		deposed         bool
		kept            bool
	}{
		"small backlog":                 {entry: 1, kept: true},
		"large backlog":                 {entry: 1 << 20},
		"large backlog, large snapshot": {entry: 1 << 20, snapshot: 50 << 20, kept: true},
		"no longer the leader":          {entry: 1, deposed: true},
	} {
		inBubble(t, name, func(t *testing.T) {
			n := memnet.New()
			leader, _ := leadWithoutN3(t, n)
			time.Sleep(time.Second)
			n.Hold("n1", "n2")
			synctest.Wait()
			snapshot := &raft.InstallSnapshotRequest{Term: leader.CurrentTerm(), LastLogIndex: needed, Size: tt.snapshot}
			leader.transport.followers.sendingSnapshot("n2", snapshot)
			if tt.deposed {
				<-leader.LeaderCh()
			}
			logs, data := leader.transport.Logs(raft.NewInmemStore()), make([]byte, tt.entry)
			var err error
			for i := range uint64(100) {
				err = errors.Join(err, logs.StoreLog(&raft.Log{Index: i + 1, Data: data}))
			}
			if err = errors.Join(err, logs.DeleteRange(1, compacted)); err != nil {
				t.Fatal(err)
			}
			want := uint64(compacted + 1)
			if tt.kept {
				want = needed
			}
			if first, _ := logs.FirstIndex(); first != want {
				t.Errorf("the log begins at %d, want %d", first, want)
			}
		})
	}
}

// Without that entry, Raft can continue after a snapshot only while it is the newest.
func TestCompactionKeepsTheLastEntryOfTheSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		leader, _ := leadWithoutN3(t, memnet.New())
		apply(t, leader, "word")
		if err := leader.Snapshot().Error(); err != nil {
			t.Fatal(err)
		}
		index, term := lastSnapshot(leader.Raft)
		for stored, want := range map[uint64]uint64{term: index, term - 1: index + 1} {
			logs := leader.transport.Logs(raft.NewInmemStore())
			var err error
			for i := range index + 5 {
				err = errors.Join(err, logs.StoreLog(&raft.Log{Index: i + 1, Term: stored}))
			}
			if err = errors.Join(err, logs.DeleteRange(1, index)); err != nil {
				t.Fatal(err)
			}
			if first, _ := logs.FirstIndex(); first != want {
				t.Errorf("snapshot of term %d, log of term %d: it begins at %d, want %d", term, stored, first, want)
			}
		}
	})
}
