package members

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/node/internal/pace"
	"github.com/keyquorum/keyquorum/node/peers"
)

// errNotCounted keeps a node not ready, so that an operator or a tool that replaces nodes one by one does not go on too early.
var errNotCounted = errors.New("the cluster lacks a voter, and this node does not vote yet: do not stop another node before it does; " +
	"\"keyquorum status\" shows what is missing")

// Counted returns an error until the cluster has had the voters that it should, since this process was started.
func (s *Service) Counted() error {
	if s.counted.Load() {
		return nil
	}
	return errNotCounted
}

// countInterval is the time between two checks whether the cluster has its voters.
const countInterval = 100 * time.Millisecond

// AwaitVoters waits until the cluster has the voters that it should, with this node as one of them or not needed as one. After that,
// Counted stays nil: a standby that serves goes on while another node joins. A node that voted before it was started has nothing to
// wait for.
func (s *Service) AwaitVoters(ctx context.Context) error {
	voted := slices.Contains(s.Raft.Voters(), s.Self.ID)
	promoted := uint64(0)
	for range pace.NowAndEvery(ctx, countInterval) {
		if voted || s.Self.Replica || s.counts(ctx, &promoted) {
			s.counted.Store(true)
			break
		}
	}
	return nil
}

// counts reports whether the cluster tolerates the loss of another node as well as its size allows. promoted is the end of this
// node's log when it first saw that it votes; 0 while it does not.
func (s *Service) counts(ctx context.Context, promoted *uint64) bool {
	view := s.FSM.View()
	if !view.Founded() || s.Fresh() != nil {
		return false
	}
	if all := s.Raft.Voters(); !slices.Contains(all, s.Self.ID) {
		*promoted = 0
		voters, candidates := able(view, s.Raft.Servers(), s.alive)
		// One that is away for a moment counts for the quorum all the same: with it away, no other may be taken.
		return voters == len(all) && voters >= Target(voters, candidates, view.Settings().WantedVoters)
	}
	if *promoted == 0 {
		*promoted = s.Raft.LastIndex()
	}
	return s.known(ctx, view, *promoted)
}

// able counts the voters and the members that could become voters, of those that are alive.
func able(view *fsm.View, servers []raft.Server, alive func(id string) bool) (voters, candidates int) {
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

// known reports whether a majority has the entry that made this node a voter, even after the loss of any one voter; index is at or
// after that entry. hashicorp/raft gives no vote to a node that does not vote in the configuration that the voter itself
// has: if the leader is lost before the others have the new one, they elect nobody.
func (s *Service) known(ctx context.Context, view *fsm.View, index uint64) bool {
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
