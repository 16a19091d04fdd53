package raftnet

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"

	"github.com/keyquorum/keyquorum/test/memnet"
)

// A follower takes a snapshot, and receives a newer one from the leader before its own is written. Without the repair, its own
// snapshot replaces the newer one, and the follower does not know the term of the newer one's last entry.
func TestANodesOwnSnapshotDoesNotReplaceANewerOne(t *testing.T) {
	scenario := func(t *testing.T, repair bool) (stands string, resp raft.AppendEntriesResponse, applied string, own error) {
		net := memnet.New()
		follower := start(t, net, repair)
		leader := play(t, net, "n3", 2, repair)
		leader.append(founding, 3, entry(2, 2, "a"), entry(3, 2, "b"))
		synctest.Wait()
		held := make(chan struct{})
		follower.fsm.held = held
		taken := follower.Snapshot()
		synctest.Wait()
		last := raft.Log{Index: 6, Term: 2}
		leader.mustInstall(last, "a b c d e")
		close(held)
		own = taken.Error()
		stands = follower.Stats()["last_snapshot_index"]
		resp = leader.append(last, 7, entry(7, 2, "f"))
		return stands, resp, follower.fsm.String(), own
	}
	inBubble(t, "repaired", func(t *testing.T) {
		stands, resp, applied, own := scenario(t, repaired)
		if own == nil || !strings.Contains(own.Error(), errOwnOvertaken.Error()) {
			t.Errorf("its own snapshot: %v", own)
		}
		if stands != "6" || !resp.Success || applied != "a b c d e f" {
			t.Errorf("last snapshot %s, answer %+v, applied %q", stands, resp, applied)
		}
	})
	inBubble(t, "bare", func(t *testing.T) {
		if stands, resp, _, own := scenario(t, bare); own != nil || stands != "3" || resp.Success {
			t.Errorf("its own snapshot: %v, last snapshot %s, answer %+v: the library keeps the order itself, and the repair can be removed", own, stands, resp)
		}
	})
}

// slowSink is a snapshot whose Close blocks until closed is closed.
type slowSink struct {
	raft.SnapshotSink
	closed chan struct{}
}

func (slowSink) Write(b []byte) (int, error) { return len(b), nil }
func (s slowSink) Close() error              { <-s.closed; return nil }

// From the moment when a node closes its own snapshot until Raft has recorded it, the node installs no other.
func TestNoSnapshotIsInstalledWhileItsOwnIsBeingFinished(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		inner := newFake()
		trans := ready(inner, func() uint64 { return 3 })
		defer trans.Close()
		passed := 0
		go follow(trans, &passed)
		install := func() error {
			return (<-inner.request(installing(9, 0), nothing{})).Error
		}
		taken, err := trans.FSM(new(words)).Snapshot()
		if err != nil {
			t.Fatal(err)
		}
		closed, persisted := make(chan struct{}), make(chan error, 1)
		go func() { persisted <- taken.Persist(slowSink{closed: closed}) }()
		synctest.Wait()
		if err := install(); !errors.Is(err, errFinishingOwn) {
			t.Errorf("while its own snapshot is being closed: %v", err)
		}
		close(closed)
		if err := <-persisted; err != nil {
			t.Errorf("its own snapshot: %v", err)
		}
		if err := install(); !errors.Is(err, errFinishingOwn) || passed != 0 {
			t.Errorf("before Raft has recorded it: %v, %d passed on", err, passed)
		}
		taken.Release()
		if err := install(); err != nil || passed != 1 {
			t.Errorf("afterwards: %v, %d passed on", err, passed)
		}
	})
}

// While a snapshot from another node is being installed, the node takes none itself: it would contain the old state.
func TestNoSnapshotIsTakenWhileAnotherIsInstalled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		inner := newFake()
		trans := ready(inner, func() uint64 { return 3 })
		defer trans.Close()
		machine := trans.FSM(new(words))
		answered := inner.request(installing(9, 0), nothing{})
		for range 2 { // before it is received, and after
			heartbeat := <-trans.Consumer()
			heartbeat.Respond(&raft.AppendEntriesResponse{Success: true}, nil)
		}
		installing := <-trans.Consumer()
		if _, err := machine.Snapshot(); !errors.Is(err, errInstalling) {
			t.Errorf("during the installation: %v", err)
		}
		installing.Respond(&raft.InstallSnapshotResponse{Success: true}, nil)
		<-answered
		if _, err := machine.Snapshot(); err != nil {
			t.Errorf("afterwards: %v", err)
		}
	})
}
