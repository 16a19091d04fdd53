package members

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/pace"
	"github.com/keyquorum/keyquorum/node/peers"
)

// errVoterMissing keeps a node from being ready, so that a rolling replacement does not stop the next node too early.
var errVoterMissing = errors.New("the cluster lacks a voter, and this node does not vote yet: do not stop another node before it does; " +
	"\"keyquorum status\" shows what is missing")

// Counted returns an error until AwaitVoters has seen the cluster with all its voters.
func (s *Service) Counted() error {
	if s.counted.Load() {
		return nil
	}
	return errVoterMissing
}

// countInterval is the time between two checks whether the cluster has its voters.
const countInterval = 100 * time.Millisecond

// AwaitVoters waits until the cluster has all the voters that it should have, whether or not this node is one of them.
// After that, Counted stays nil, so a standby stays ready while another node joins. A node that was already a voter when
// it started does not wait.
func (s *Service) AwaitVoters(ctx context.Context) error {
	voted := slices.Contains(s.Raft.Voters(), s.Self.ID)
	promoted := uint64(0)
	for range pace.NowAndEvery(ctx, countInterval) {
		if voted || s.Self.Replica || s.hasEnoughVoters(ctx, &promoted) {
			s.counted.Store(true)
			break
		}
	}
	return nil
}

// hasEnoughVoters reports whether the cluster tolerates the loss of another node as well as its size allows. promoted is the end of this
// node's log when it first saw that it votes; 0 while it does not.
func (s *Service) hasEnoughVoters(ctx context.Context, promoted *uint64) bool {
	view := s.FSM.View()
	if !view.Founded() || s.Fresh() != nil {
		return false
	}
	if all := s.Raft.Voters(); !slices.Contains(all, s.Self.ID) {
		*promoted = 0
		voters, candidates := countAlive(view, s.Raft.Servers(), s.alive)
		// A voter that is down still counts towards the quorum. While it is down, no other voter may stop.
		return voters == len(all) && voters >= Target(voters, candidates, view.Settings().WantedVoters)
	}
	if *promoted == 0 {
		*promoted = s.Raft.LastIndex()
	}
	return s.promotionReplicated(ctx, view, *promoted)
}

// countAlive counts the voters and the members that could become voters, of those that are alive.
func countAlive(view *fsm.View, servers []raft.Server, alive func(id string) bool) (voters, candidates int) {
	for _, s := range servers {
		member, recorded := view.Member(string(s.ID))
		switch {
		case !alive(string(s.ID)):
		case s.Suffrage == raft.Voter:
			voters++
		case recorded && !member.Replica:
			candidates++
		}
	}
	return voters, candidates
}

// alive reports whether a member seems alive; without discovery, all do.
func (s *Service) alive(id string) bool {
	_, none := s.Discovery.(NoDiscovery)
	_, ok := s.Discovery.RaftAddress(id)
	return ok || none || id == s.Self.ID
}

// promotionReplicated reports whether a majority has the entry that made this node a voter, even if any one voter is
// lost. index is at or after that entry. A hashicorp/raft node votes only for voters in its own configuration, so if the
// leader is lost before the others have the entry, they elect nobody.
func (s *Service) promotionReplicated(ctx context.Context, view *fsm.View, index uint64) bool {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	voters := s.Raft.Voters()
	others := slices.DeleteFunc(view.Members(), func(m fsm.Member) bool { return m.ID == s.Self.ID || !slices.Contains(voters, m.ID) })
	have := 1
	for _, status := range peers.All(ctx, others, s.Peers.NodeStatus) {
		if status.GetAppliedIndex() >= index {
			have++
		}
	}
	return have >= min(len(voters), len(voters)/2+2)
}
