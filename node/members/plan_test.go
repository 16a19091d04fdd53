package members

import (
	"fmt"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/keyquorum/keyquorum/fsm"
)

// situation returns a cluster with v voters and e other nodes that have caught up. n1 leads.
func situation(v, e, wanted int) Situation {
	s := Situation{Self: "n1", Wanted: wanted, Removed: func(string) bool { return false }}
	s.Ready, s.Gone = func(raft.ServerID) bool { return true }, func(raft.ServerID) bool { return false }
	for i := range v + e {
		id := fmt.Sprintf("n%d", i+1)
		suffrage := raft.Voter
		if i >= v {
			suffrage = raft.Nonvoter
		}
		s.Servers = append(s.Servers, raft.Server{ID: raft.ServerID(id), Suffrage: suffrage})
		s.Members = append(s.Members, fsm.Member{ID: id})
	}
	return s
}

func TestVotersGrowToAnOddNumber(t *testing.T) {
	for _, tc := range []struct {
		voters, others, wanted int
		want                   Plan
	}{
		{1, 0, 5, Plan{}},
		{1, 1, 5, Plan{}}, // two voters tolerate no more failures than one
		{1, 2, 5, Plan{Promote: raft.Server{ID: "n2", Suffrage: raft.Nonvoter}}},
		{2, 1, 5, Plan{Promote: raft.Server{ID: "n3", Suffrage: raft.Nonvoter}}},
		{2, 0, 5, Plan{}},
		{3, 1, 5, Plan{}},
		{3, 2, 5, Plan{Promote: raft.Server{ID: "n4", Suffrage: raft.Nonvoter}}},
		{3, 2, 3, Plan{}},
		{5, 2, 5, Plan{}},
		{5, 0, 3, Plan{Demote: "n5"}},
		{4, 0, 3, Plan{Demote: "n4"}},
	} {
		if got := Next(situation(tc.voters, tc.others, tc.wanted)); got != tc.want {
			t.Errorf("%d voters and %d others, %d wanted: %+v, want %+v", tc.voters, tc.others, tc.wanted, got, tc.want)
		}
	}
}

func TestReplicasAndNodesThatAreBehindNeverBecomeVoters(t *testing.T) {
	s := situation(1, 2, 3)
	s.Members[1].Replica = true
	if got := Next(s); got != (Plan{}) {
		t.Errorf("with a replica: %+v", got)
	}
	s = situation(1, 2, 3)
	s.Ready = func(id raft.ServerID) bool { return id != "n3" }
	if got := Next(s); got != (Plan{}) {
		t.Errorf("with a node that is behind: %+v", got)
	}
}

func TestNoVoterIsDemotedWhileAnotherIsSilent(t *testing.T) {
	s := situation(5, 0, 3)
	s.Absent = 1
	if got := Next(s); got != (Plan{}) {
		t.Errorf("%+v", got)
	}
}

func TestAStandbyReplacesAVoterThatIsGone(t *testing.T) {
	for _, tc := range []struct {
		voters, others, silent int
		want                   Plan
	}{
		{3, 1, 1, Plan{Promote: raft.Server{ID: "n4", Suffrage: raft.Nonvoter}}},
		{4, 0, 1, Plan{Demote: "n4"}}, // the next step
		{5, 1, 2, Plan{Promote: raft.Server{ID: "n6", Suffrage: raft.Nonvoter}}},
		{6, 0, 2, Plan{Demote: "n6"}},
		{6, 0, 4, Plan{}}, // five voters would have no quorum
		{3, 0, 1, Plan{}}, // there is no standby
		{3, 1, 2, Plan{}}, // there is no quorum
		{2, 0, 1, Plan{}}, // the leader would be alone
		{2, 1, 1, Plan{Promote: raft.Server{ID: "n3", Suffrage: raft.Nonvoter}}},
	} {
		s := situation(tc.voters, tc.others, tc.voters)
		if tc.voters == 2 {
			s.Wanted = 3
		}
		s.Absent, s.Gone = tc.silent, func(id raft.ServerID) bool { return id == raft.ServerID(fmt.Sprintf("n%d", tc.voters)) }
		if got := Next(s); got != tc.want {
			t.Errorf("%d voters, %d of them silent, and %d others: %+v, want %+v", tc.voters, tc.silent, tc.others, got, tc.want)
		}
	}
}

func TestAStandbyOfTheSameRegionReplacesAVoterThatIsGone(t *testing.T) {
	s := situation(3, 3, 3)
	s.Absent, s.Gone = 1, func(id raft.ServerID) bool { return id == "n2" }
	s.Members[1].Region, s.Members[4].Region = "eu", "eu"
	if got := Next(s); got.Promote.ID != "n5" {
		t.Errorf("%+v", got)
	}
}

func TestTheLeaderNeverDemotesItself(t *testing.T) {
	s := situation(5, 0, 3)
	s.Self = "n5"
	if got := Next(s); got != (Plan{Demote: "n4"}) {
		t.Errorf("%+v", got)
	}
}

func TestAnInterruptedRemovalIsCompleted(t *testing.T) {
	s := situation(3, 0, 3)
	s.Removed = func(id string) bool { return id == "n2" }
	if got := Next(s); got != (Plan{Evict: "n2"}) {
		t.Errorf("%+v", got)
	}
}

func TestAnInterruptedAdmissionIsCompleted(t *testing.T) {
	s := situation(3, 0, 3)
	s.Members = append(s.Members, fsm.Member{ID: "new"})
	if got := Next(s); got != (Plan{Place: fsm.Member{ID: "new"}}) {
		t.Errorf("%+v", got)
	}
}
