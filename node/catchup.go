package node

import (
	"cmp"
	"fmt"
	"time"
)

// catchingUp says how far this node has caught up with the leader; empty if it is not known to be behind.
func (n *Node) catchingUp() string {
	if got, size, ok := n.raft.Transport.Receiving(); ok {
		return fmt.Sprintf("catching up: it has received %d of the %d bytes of a snapshot from the leader", got, size)
	}
	if behind := n.freshness.Behind(); behind > 0 {
		return fmt.Sprintf("catching up: the leader answers, and is ahead by %d or more log entries", behind)
	}
	return ""
}

// catchUpWarnings describes this node if it catches up, and on the leader the followers that do so from a snapshot.
func (n *Node) catchUpWarnings() []string {
	const advice = "; if this does not advance, check its disk and the link from the leader to its Raft port"
	var warnings []string
	if progress := n.catchingUp(); progress != "" {
		warnings = append(warnings, "this node is "+progress+advice)
	}
	for _, c := range n.raft.Transport.CatchingUp() {
		member, _ := n.fsm.View().Member(string(c.ID))
		text := cmp.Or(member.Name, string(c.ID)) + " is catching up: "
		snapshots := c.Installed
		if c.Sending {
			snapshots++
			text += fmt.Sprintf("it is being sent a snapshot of %d bytes", c.Size)
		} else {
			text += fmt.Sprintf("it has installed a snapshot, and is at log entry %d of %d", c.Index, n.raft.LastIndex())
		}
		if snapshots > 1 {
			text += fmt.Sprintf("; it has needed %d snapshots in a row: give it a faster link or disk", snapshots)
		} else {
			text += advice
		}
		warnings = append(warnings, text)
	}
	return warnings
}

// rejoinHooks connects the parts that handle a node which rejoins after an outage. It implements freshness.Restarts and
// keys.Progress.
type rejoinHooks struct{ node *Node }

func (h rejoinHooks) LastHeard(id string) (time.Duration, bool) { return h.node.ticks.LastHeard(id) }

func (h rejoinHooks) LimitEarlierRun(left time.Duration) { h.node.leases.LimitEarlierRun(left) }
func (h rejoinHooks) CatchingUp() string                 { return h.node.catchingUp() }
