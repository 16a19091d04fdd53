package members

import (
	"cmp"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/keyquorum/keyquorum/fsm"
)

// Plan is the next change of Raft's configuration that the leader should make: at most one of these is set.
type Plan struct {
	// Promote makes a caught-up non-voter a voter.
	Promote raft.Server
	// Demote makes a voter that is not needed a non-voter.
	Demote raft.ServerID
	// Place adds a member to the configuration whose admission was interrupted.
	Place fsm.Member
	// Evict removes a server from the configuration whose removal was interrupted.
	Evict raft.ServerID
}

// Situation is what Next decides by.
type Situation struct {
	Self    raft.ServerID
	Servers []raft.Server
	Members []fsm.Member
	// Removed reports whether a member was removed, by the state.
	Removed func(id string) bool
	// Wanted is the number of voters to grow to.
	Wanted int
	// Absent is the number of voters that do not answer, or are behind. If it is not 0, no voter is demoted: the others may all
	// be needed for the quorum.
	Absent int
	// Gone reports whether a voter has not answered for long. It is one of the Absent.
	Gone func(raft.ServerID) bool
	// Ready reports whether a non-voter has kept up for long enough.
	Ready func(raft.ServerID) bool
}

// Next returns the next change towards the wanted number of voters.
//
// The number of voters is kept odd: an even number needs a larger quorum and survives no more failures. Servers are considered in
// order of their ids, so every leader decides alike.
//
// A voter that is gone is replaced in two steps: a standby is promoted, and then the lost voter is demoted. Raft needs a majority
// of the new voters as soon as the change is in its log, so a change is made only if such a majority answers and has caught up.
// Two voters become one only if one is wanted: a single disk would hold acknowledged writes, and a single clock would
// set the time.
func Next(s Situation) Plan {
	for _, server := range s.Servers {
		if s.Removed(string(server.ID)) {
			return Plan{Evict: server.ID}
		}
	}
	voters, candidates := s.split()
	target := Target(len(voters), len(candidates), s.Wanted)
	present := len(voters) - s.Absent
	canPromote, canDemote := majority(present+1, len(voters)+1), majority(present, len(voters)-1)
	gone := slices.IndexFunc(voters, func(v raft.Server) bool { return s.Gone(v.ID) })
	switch {
	case len(voters) < target && canPromote:
		return Plan{Promote: candidates[0]}
	case len(voters) > s.Wanted && s.Absent == 0:
		return Plan{Demote: s.surplus(voters)}
	case gone >= 0 && canDemote && (len(voters)%2 == 0 && len(voters) > 2 || len(voters) > s.Wanted):
		return Plan{Demote: voters[gone].ID}
	case gone >= 0 && canPromote && len(voters)%2 == 1 && len(candidates) > 0:
		return Plan{Promote: s.successor(voters[gone], candidates)}
	}
	return Plan{Place: s.unplaced()}
}

func majority(n, of int) bool { return n > of/2 }

// successor picks the candidate that is to vote in the place of a voter: one of the same region if there is any.
func (s Situation) successor(of raft.Server, candidates []raft.Server) raft.Server {
	regions := make(map[string]string, len(s.Members))
	for _, m := range s.Members {
		regions[m.ID] = m.Region
	}
	near := slices.IndexFunc(candidates, func(c raft.Server) bool { return regions[string(c.ID)] == regions[string(of.ID)] })
	return candidates[max(near, 0)]
}

// unplaced returns a member that is not in the configuration yet.
func (s Situation) unplaced() fsm.Member {
	for _, m := range s.Members {
		in := slices.ContainsFunc(s.Servers, func(server raft.Server) bool { return string(server.ID) == m.ID })
		if !in {
			return m
		}
	}
	return fsm.Member{}
}

// split returns the voters, and the non-voters that could become voters, in order of their ids.
func (s Situation) split() (voters, candidates []raft.Server) {
	replicas := make(map[string]bool, len(s.Members))
	for _, m := range s.Members {
		replicas[m.ID] = m.Replica
	}
	for _, server := range s.Servers {
		replica, known := replicas[string(server.ID)]
		switch {
		case server.Suffrage == raft.Voter:
			voters = append(voters, server)
		case known && !replica && s.Ready(server.ID):
			candidates = append(candidates, server)
		}
	}
	byID := func(a, b raft.Server) int { return cmp.Compare(a.ID, b.ID) }
	slices.SortFunc(voters, byID)
	slices.SortFunc(candidates, byID)
	return voters, candidates
}

// surplus picks the voter to demote: the last by id that is not the leader itself.
func (s Situation) surplus(voters []raft.Server) raft.ServerID {
	for _, v := range slices.Backward(voters) {
		if v.ID != s.Self {
			return v.ID
		}
	}
	return ""
}

// Target returns how many voters a cluster should have, from the number of voters that it has and of members that could vote.
func Target(voters, candidates, wanted int) int { return oddUpTo(min(wanted, voters+candidates)) }

// oddUpTo returns the largest odd number that is at most n, and 0 for 0.
func oddUpTo(n int) int {
	if n > 0 && n%2 == 0 {
		return n - 1
	}
	return n
}
