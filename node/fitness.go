package node

import (
	"context"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/fault"
)

// maxLag is how many entries a voter may be behind the leader and still be fit to lead. It allows for those that are
// committed while the request is in flight.
const maxLag = 256

// unfitToLead returns why this node should not lead; nil if it can.
func (n *Node) unfitToLead() error {
	if n.draining.Load() {
		return fault.ErrShuttingDown
	}
	if n.clock.Off() {
		return fault.ErrClockOff
	}
	if n.space.Yields() {
		return fault.ErrDiskSpace
	}
	if err := n.trail.Failing(); err != nil {
		return err
	}
	return n.reach.CheckInbound()
}

// fitToLead reports whether a member could lead as well as this node does.
func (n *Node) fitToLead(ctx context.Context, m fsm.Member) bool {
	commit := n.raft.CommitIndex()
	status, err := n.peers.NodeStatus(ctx, m)
	return err == nil && status.GetUnfitToLead() == "" && status.GetAppliedIndex()+maxLag >= commit
}
