package raftnet

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/keyquorum/keyquorum/test/memnet"
)

// A follower's disk is slow. While the follower appends for the leader of term 2, the leader of term 3 sends a heartbeat.
func TestHeartbeatWaitsForAppend(t *testing.T) {
	scenario := func(t *testing.T, repair bool) (overtaken bool) {
		net := memnet.New()
		follower := start(t, net, repair)
		old, young := play(t, net, "n1", 2, repair), play(t, net, "n3", 3, repair)
		old.heartbeat()

		release := follower.logs.hang()
		var appended, beat raft.AppendEntriesResponse
		go func() { appended = old.append(founding, 1, entry(2, 2, "a")) }()
		synctest.Wait()
		go func() { beat = young.heartbeat() }()
		synctest.Wait()
		overtaken = beat.Success && follower.CurrentTerm() == 3
		release()
		synctest.Wait()

		if !appended.Success || !beat.Success || follower.CurrentTerm() != 3 {
			t.Errorf("in the end: appended %+v, heartbeat %+v, term %d", appended, beat, follower.CurrentTerm())
		}
		return overtaken
	}
	inBubble(t, "repaired", func(t *testing.T) {
		if scenario(t, repaired) {
			t.Error("the follower changed to term 3 while it appended for term 2")
		}
	})
	inBubble(t, "bare", func(t *testing.T) {
		if !scenario(t, bare) {
			t.Error("the library no longer handles heartbeats outside of its main loop: the repair can be removed")
		}
	})
}

// A follower has an entry of a deposed leader that was never committed. The new leader sends the entries before it, with a commit
// index that is higher.
func TestOnlyEntriesThatTheLeaderHasSentAreCommitted(t *testing.T) {
	scenario := func(t *testing.T, sender, receiver bool) string {
		net := memnet.New()
		follower := start(t, net, receiver)
		old, young := play(t, net, "n1", 2, sender), play(t, net, "n3", 3, sender)

		old.append(founding, 1, entry(2, 2, "a"), entry(3, 2, "lost"))
		young.append(founding, 3, entry(2, 2, "a"))
		young.append(raft.Log{Index: 2, Term: 2}, 3, entry(3, 3, "kept"))
		return follower.fsm.String()
	}
	for name, ends := range map[string]struct{ sender, receiver bool }{
		"sender repaired":   {repaired, bare},
		"receiver repaired": {bare, repaired},
		"both repaired":     {repaired, repaired},
	} {
		inBubble(t, name, func(t *testing.T) {
			if got := scenario(t, ends.sender, ends.receiver); got != "a kept" {
				t.Errorf("applied %q, want %q", got, "a kept")
			}
		})
	}
	inBubble(t, "bare", func(t *testing.T) {
		if got := scenario(t, bare, bare); got != "a lost" {
			t.Errorf("applied %q: the library no longer applies entries that were lost, and the repair can be removed", got)
		}
	})
}

// The commit index of a leader that has nothing to append still reaches the followers.
func TestIdleLeaderCommits(t *testing.T) {
	inBubble(t, "repaired", func(t *testing.T) {
		net := memnet.New()
		follower := start(t, net, repaired)
		leader := play(t, net, "n1", 2, repaired)
		leader.append(founding, 1, entry(2, 2, "a"), entry(3, 2, "b"))
		leader.append(raft.Log{Index: 3, Term: 2}, 3)
		if got := follower.fsm.String(); got != "a b" {
			t.Errorf("applied %q, want %q", got, "a b")
		}
	})
}

// A snapshot arrives a second time, when the follower has already applied later entries.
func TestALateSnapshotDoesNotRestoreAnOlderState(t *testing.T) {
	scenario := func(t *testing.T, repair bool) string {
		net := memnet.New()
		follower := start(t, net, repair)
		leader := play(t, net, "n1", 2, repair)
		last := raft.Log{Index: 5, Term: 2}

		leader.mustInstall(last, "a b")
		leader.append(last, 6, entry(6, 2, "revoked"))
		if got := follower.fsm.String(); got != "a b revoked" {
			t.Fatalf("before: %q", got)
		}
		if resp := leader.mustInstall(last, "a b"); !resp.Success || resp.Term != 2 {
			t.Errorf("answer to the late snapshot: %+v", resp)
		}
		return follower.fsm.String()
	}
	inBubble(t, "repaired", func(t *testing.T) {
		if got := scenario(t, repaired); got != "a b revoked" {
			t.Errorf("after: %q", got)
		}
	})
	inBubble(t, "bare", func(t *testing.T) {
		if got := scenario(t, bare); got != "a b" {
			t.Errorf("after: %q: the library no longer restores the older state, and the repair can be removed", got)
		}
	})
}

// A late snapshot arrives while newer entries are still being written to the disk. It must be compared with the commit index only
// after that.
func TestLateSnapshotDuringAppend(t *testing.T) {
	scenario := func(t *testing.T, repair bool) string {
		net := memnet.New()
		follower := start(t, net, repair)
		leader := play(t, net, "n1", 2, repair)
		leader.append(founding, 1, entry(2, 2, "a"), entry(3, 2, "b"))

		release := follower.logs.hang()
		go leader.append(raft.Log{Index: 3, Term: 2}, 4, entry(4, 2, "c"))
		synctest.Wait()
		installed := false
		go func() { installed = leader.mustInstall(raft.Log{Index: 3, Term: 2}, "a b").Success }()
		synctest.Wait()
		if installed {
			t.Error("the snapshot was answered during an append")
		}
		release()
		synctest.Wait()
		if !installed {
			t.Error("the snapshot was not answered")
		}
		return follower.fsm.String()
	}
	inBubble(t, "repaired", func(t *testing.T) {
		if got := scenario(t, repaired); got != "a b c" {
			t.Errorf("applied %q, want %q", got, "a b c")
		}
	})
	inBubble(t, "bare", func(t *testing.T) {
		if got := scenario(t, bare); got != "a b" {
			t.Errorf("applied %q: the library no longer restores the older state, and the repair can be removed", got)
		}
	})
}

// After a restart, a follower does not know that its entries are committed. It gets a snapshot that ends before a change of members
// which is in its log.
func TestASnapshotUndoesNoLaterChangeOfMembers(t *testing.T) {
	scenario := func(t *testing.T, repair bool, snapshotTerm uint64) (members int, applied string) {
		net := memnet.New()
		follower := start(t, net, repair)
		leader := play(t, net, "n1", 3, repair)
		withoutN3 := raft.EncodeConfiguration(raft.Configuration{Servers: cluster.Servers[:2]})
		later := []*raft.Log{{Index: 4, Term: 2, Type: raft.LogConfiguration, Data: withoutN3}, entry(5, 2, "c")}
		leader.append(founding, 1, entry(2, 2, "a"), entry(3, 2, "b"), later[0], later[1])

		last := raft.Log{Index: 3, Term: snapshotTerm}
		if resp := leader.mustInstall(last, "a b"); !resp.Success {
			t.Errorf("answer to the snapshot: %+v", resp)
		}
		if snapshotTerm == 2 {
			leader.append(last, 5, later...)
		}
		return len(follower.GetConfiguration().Configuration().Servers), follower.fsm.String()
	}
	inBubble(t, "repaired", func(t *testing.T) {
		if members, applied := scenario(t, repaired, 2); members != 2 || applied != "a b c" {
			t.Errorf("%d members, applied %q", members, applied)
		}
	})
	inBubble(t, "a snapshot of another log is installed", func(t *testing.T) {
		if members, applied := scenario(t, repaired, 3); members != 3 || applied != "a b" {
			t.Errorf("%d members, applied %q", members, applied)
		}
	})
	inBubble(t, "bare", func(t *testing.T) {
		if members, _ := scenario(t, bare, 2); members != 3 {
			t.Errorf("%d members: the library now keeps the later configuration, and the repair can be removed", members)
		}
	})
}

// A snapshot that is not installed is still a message from a leader, so Raft checks its term.
func TestSnapshotTerms(t *testing.T) {
	last := raft.Log{Index: 3, Term: 2}
	begin := func(t *testing.T) (*memnet.Net, *node, *peer) {
		net := memnet.New()
		follower := start(t, net, repaired)
		leader := play(t, net, "n1", 2, repaired)
		leader.append(founding, 3, entry(2, 2, "a"), entry(3, 2, "b"))
		return net, follower, leader
	}
	inBubble(t, "a deposed leader learns of the newer term", func(t *testing.T) {
		net, follower, old := begin(t)
		play(t, net, "n3", 3, repaired).heartbeat()
		for _, at := range []uint64{3, 9} {
			if resp := old.mustInstall(raft.Log{Index: at, Term: 2}, "old"); resp.Success || resp.Term != 3 {
				t.Errorf("snapshot of %d: %+v", at, resp)
			}
		}
		if got := follower.fsm.String(); got != "a b" {
			t.Errorf("applied %q", got)
		}
	})
	inBubble(t, "a new leader is followed", func(t *testing.T) {
		net, follower, _ := begin(t)
		young := play(t, net, "n3", 3, repaired)
		if resp := young.mustInstall(last, "a b"); !resp.Success || resp.Term != 3 {
			t.Errorf("answer: %+v", resp)
		}
		if _, leader := follower.LeaderWithID(); leader != "n3" || follower.CurrentTerm() != 3 {
			t.Errorf("follows %q in term %d", leader, follower.CurrentTerm())
		}
	})
	inBubble(t, "what is ahead is installed", func(t *testing.T) {
		_, follower, leader := begin(t)
		if resp := leader.mustInstall(raft.Log{Index: 9, Term: 2}, "a b c d"); !resp.Success {
			t.Errorf("answer: %+v", resp)
		}
		leader.append(raft.Log{Index: 9, Term: 2}, 10, entry(10, 2, "e"))
		if got := follower.fsm.String(); got != "a b c d e" {
			t.Errorf("applied %q", got)
		}
	})
	inBubble(t, "an unknown protocol is refused", func(t *testing.T) {
		_, follower, leader := begin(t)
		var resp raft.InstallSnapshotResponse
		req := &raft.InstallSnapshotRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: 99}, Term: 2, LastLogIndex: 9}
		if err := leader.InstallSnapshot("n2", "n2:7401", req, &resp, new(nothing)); err == nil {
			t.Error("no error")
		}
		if got := follower.fsm.String(); got != "a b" {
			t.Errorf("applied %q", got)
		}
	})
}

// noticing starts a repaired follower, and counts the calls of Halt.
func noticing(t *testing.T, n *memnet.Net, noticed *int) *node {
	t.Helper()
	l, err := n.Listen("n2:7401")
	if err != nil {
		t.Fatal(err)
	}
	trans, err := NewTCP(TCPConfig{Listener: l, Dial: n.Dialer("n2"), Config: Config{Halt: func(error) { *noticed++ }}})
	if err != nil {
		t.Fatal(err)
	}
	return run(t, "n2", trans, still)
}

// A follower has entries of a deposed leader, and some of them come after the last entry of the new leader's snapshot.
func TestALogThatContradictsItsSnapshotIsReported(t *testing.T) {
	inBubble(t, "it refuses what follows, and says so once", func(t *testing.T) {
		net := memnet.New()
		noticed := 0
		follower := noticing(t, net, &noticed)
		old, young := play(t, net, "n1", 2, repaired), play(t, net, "n3", 3, repaired)
		last := raft.Log{Index: 3, Term: 3}

		old.append(founding, 1, entry(2, 2, "lost"), entry(3, 2, "lost"), entry(4, 2, "lost"), entry(5, 2, "lost"))
		young.append(raft.Log{Index: 9, Term: 3}, 9) // a follower that is only behind refuses too
		if noticed != 0 {
			t.Error("Halt was called for a follower that is only behind")
		}
		young.mustInstall(last, "a b")
		for range 2 {
			if resp := young.append(last, 4, entry(4, 3, "c")); resp.Success {
				t.Error("the library continues by itself: the repair can be removed")
			}
		}
		if got := follower.fsm.String(); noticed != 1 || got != "a b" {
			t.Errorf("Halt was called %d times, applied %q", noticed, got)
		}
	})
}

// A node that is not a candidate still votes for others, so that a new leader is elected quickly.
func TestANodeThatIsNotACandidateElectsAnother(t *testing.T) {
	inBubble(t, "the leader is lost", func(t *testing.T) {
		net := memnet.New()
		all, transports := membersWithTransports(t, net)
		id, lead := leader(t, all, "")
		apply(t, lead, "a")
		agree(t, all, "a")
		unfit := other(id)
		transports[unfit].SetUnfit(errors.New("a test"))
		if err := lead.LeadershipTransferToServer(unfit, raft.ServerAddress(unfit+":7401")).Error(); err == nil {
			t.Error("a node that is not a candidate accepted leadership")
		}
		net.Isolate(string(id))
		lost := time.Now()
		next, young := leader(t, all, id)
		if next == unfit {
			t.Errorf("%s leads, although it is not a candidate", next)
		}
		if took := time.Since(lost); took > 10*time.Second {
			t.Errorf("the next leader was elected only after %v", took)
		}
		apply(t, young, "b")
	})
	inBubble(t, "alone it stands again when it is let", func(t *testing.T) {
		net := memnet.New()
		all, transports := membersWithTransports(t, net)
		_, lead := leader(t, all, "")
		apply(t, lead, "a")
		agree(t, all, "a")
		for _, trans := range transports {
			trans.SetUnfit(errors.New("a test"))
		}
		if err := lead.LeadershipTransfer().Error(); err == nil {
			t.Error("a node that is not a candidate accepted leadership")
		}
		for id := range all {
			transports[id].SetUnfit(nil)
		}
		_, again := leader(t, all, "")
		apply(t, again, "b")
		agree(t, all, "a", "b")
	})
}

// After its snapshot, a follower's log has an entry that was lost. Without the repair, Raft refuses the entries that follow the
// snapshot. The leader can then only send the same snapshot again, forever.
func TestALostEntryAfterASnapshotIsReplaced(t *testing.T) {
	scenario := func(t *testing.T, repair bool) (raft.AppendEntriesResponse, string) {
		net := memnet.New()
		follower := start(t, net, repair)
		old, young := play(t, net, "n1", 2, repair), play(t, net, "n3", 3, repair)
		last := raft.Log{Index: 5, Term: 2}
		old.mustInstall(last, "a b")
		if resp := old.append(last, 5, entry(6, 2, "lost")); !resp.Success {
			t.Fatalf("%+v", resp)
		}
		resp := young.append(last, 6, entry(6, 3, "c"))
		return resp, follower.fsm.String()
	}
	inBubble(t, "repaired", func(t *testing.T) {
		if resp, got := scenario(t, repaired); !resp.Success || got != "a b c" {
			t.Errorf("%+v, applied %q", resp, got)
		}
	})
	inBubble(t, "bare", func(t *testing.T) {
		if resp, got := scenario(t, bare); resp.Success {
			t.Errorf("applied %q: the library continues by itself, and the repair can be removed", got)
		}
	})
}

// The leader assumes that a follower is further behind than it is, and sends entries that the follower has only in its snapshot.
// Without the repair, Raft refuses all of them, back to the start of the leader's log. The leader then sends its snapshot, which
// is older, and begins again with the same entries.
func TestAnAppendThatBeginsBeforeTheSnapshotIsAccepted(t *testing.T) {
	for name, c := range map[string]struct {
		entries []*raft.Log
		want    string
	}{
		"it ends before the snapshot's last entry": {[]*raft.Log{entry(3, 2, "a"), entry(4, 2, "b")}, "a b c"},
		"it ends with the snapshot's last entry":   {[]*raft.Log{entry(3, 2, "a"), entry(4, 2, "b"), entry(5, 2, "c")}, "a b c"},
		"it ends after the snapshot's last entry":  {[]*raft.Log{entry(4, 2, "b"), entry(5, 2, "c"), entry(6, 2, "d"), entry(7, 3, "e")}, "a b c d e"},
	} {
		scenario := func(t *testing.T, repair bool) (raft.AppendEntriesResponse, string) {
			net := memnet.New()
			follower := start(t, net, repair)
			leader := play(t, net, "n3", 3, repair)
			leader.mustInstall(raft.Log{Index: 5, Term: 2}, "a b c")
			prev := raft.Log{Index: c.entries[0].Index - 1, Term: 2}
			resp := leader.append(prev, 7, c.entries...)
			if !resp.Success {
				return resp, follower.fsm.String()
			}
			if next := leader.append(*c.entries[len(c.entries)-1], 7); !next.Success { // the leader now assumes that the follower has these
				t.Errorf("next append: %+v", next)
			}
			return resp, follower.fsm.String()
		}
		inBubble(t, name+", repaired", func(t *testing.T) {
			if resp, got := scenario(t, repaired); !resp.Success || got != c.want {
				t.Errorf("%+v, applied %q", resp, got)
			}
		})
		inBubble(t, name+", bare", func(t *testing.T) {
			if resp, got := scenario(t, bare); resp.Success {
				t.Errorf("applied %q: the library continues by itself, and the repair can be removed", got)
			}
		})
	}
}

// The leader's log differs from the entries in the follower's snapshot, as when committed entries were lost elsewhere. The
// follower must not assume that it already has the leader's entries.
func TestALeaderWhoseLogContradictsTheSnapshotIsRefused(t *testing.T) {
	for name, c := range map[string]struct {
		prev    raft.Log
		entries []*raft.Log
	}{
		"in the snapshot's last entry":          {raft.Log{Index: 4, Term: 2}, []*raft.Log{entry(5, 3, "x"), entry(6, 3, "y")}},
		"in an earlier entry":                   {raft.Log{Index: 2, Term: 2}, []*raft.Log{entry(3, 3, "x"), entry(4, 3, "y")}},
		"in the entry before the appended ones": {raft.Log{Index: 4, Term: 3}, []*raft.Log{entry(5, 3, "x")}},
	} {
		inBubble(t, name, func(t *testing.T) {
			net := memnet.New()
			noticed := 0
			follower := noticing(t, net, &noticed)
			leader := play(t, net, "n3", 3, repaired)
			leader.mustInstall(raft.Log{Index: 5, Term: 2}, "a b c")
			resp := leader.append(c.prev, 7, c.entries...)
			if got := follower.fsm.String(); resp.Success || noticed != 1 || got != "a b c" {
				t.Errorf("%+v, Halt was called %d times, applied %q", resp, noticed, got)
			}
		})
	}
}

// A leader whose term is over is refused, whatever the snapshot contains.
func TestAnOldLeadersAppendBeforeTheSnapshotIsRefused(t *testing.T) {
	inBubble(t, "repaired", func(t *testing.T) {
		net := memnet.New()
		start(t, net, repaired)
		old, young := play(t, net, "n1", 2, repaired), play(t, net, "n3", 3, repaired)
		young.mustInstall(raft.Log{Index: 5, Term: 2}, "a b c")
		if resp := old.append(raft.Log{Index: 2, Term: 2}, 5, entry(3, 2, "a")); resp.Success || resp.Term != 3 {
			t.Errorf("%+v", resp)
		}
	})
}

// A vote is for a node id, not for an address.
func TestAVoteIsForANodeIDNotForAnAddress(t *testing.T) {
	scenario := func(t *testing.T, repair bool) (granted bool) {
		net := memnet.New()
		follower := start(t, net, repair)
		first := play(t, net, "n1", 2, repair)
		ask := func(p *peer, id string) bool {
			var resp raft.RequestVoteResponse
			header := raft.RPCHeader{ProtocolVersion: 3, ID: []byte(id), Addr: p.EncodePeer(raft.ServerID(id), "n1:7401")}
			if err := p.RequestVote("n2", "n2:7401", &raft.RequestVoteRequest{RPCHeader: header, Term: 2, LastLogIndex: 1, LastLogTerm: 1}, &resp); err != nil {
				t.Fatal(err)
			}
			return resp.Granted
		}
		if !ask(first, "n1") {
			t.Fatal("n1 did not get the vote")
		}
		granted = ask(first, "n3") // n3 now has n1's address
		if follower.CurrentTerm() != 2 {
			t.Errorf("term %d", follower.CurrentTerm())
		}
		return granted
	}
	inBubble(t, "repaired", func(t *testing.T) {
		if scenario(t, repaired) {
			t.Error("two nodes got the same vote in one term")
		}
	})
	inBubble(t, "bare", func(t *testing.T) {
		if !scenario(t, bare) {
			t.Error("the library no longer votes for addresses: the repair can be removed")
		}
	})
}

// Committed entries were lost elsewhere, as when an old copy of a data directory is restored, and then a leader without them was
// elected.
func TestALeaderThatLacksWhatAFollowerAppliedIsRefused(t *testing.T) {
	for name, c := range map[string]struct {
		prev    raft.Log
		entries []*raft.Log
	}{
		"in the newest entry":                   {raft.Log{Index: 2, Term: 2}, []*raft.Log{entry(3, 3, "x")}},
		"in an older entry":                     {founding, []*raft.Log{entry(2, 3, "x"), entry(3, 3, "y")}},
		"in the entry before the appended ones": {raft.Log{Index: 3, Term: 3}, []*raft.Log{entry(4, 3, "x")}},
		"after entries that both have":          {founding, []*raft.Log{entry(2, 2, "a"), entry(3, 3, "y"), entry(4, 3, "z")}},
	} {
		inBubble(t, name, func(t *testing.T) {
			net := memnet.New()
			noticed := 0
			follower := noticing(t, net, &noticed)
			old, young := play(t, net, "n1", 2, repaired), play(t, net, "n3", 3, repaired)
			old.append(founding, 3, entry(2, 2, "a"), entry(3, 2, "b"), entry(4, 2, "not committed"))
			young.append(raft.Log{Index: 3, Term: 2}, 3, entry(4, 3, "c"))
			old.append(raft.Log{Index: 3, Term: 2}, 3, entry(4, 2, "not committed")) // late
			if noticed != 0 {
				t.Error("Halt was called for an entry that was not committed")
			}
			resp := young.append(c.prev, 4, c.entries...)
			if got := follower.fsm.String(); resp.Success || noticed != 1 || got != "a b" {
				t.Errorf("%+v, Halt was called %d times, applied %q", resp, noticed, got)
			}
		})
	}
}
