package node

import (
	"context"
	"time"

	"github.com/keyquorum/keyquorum/fsm"
)

// overdueNode implements overdue.Node.
type overdueNode struct{ *Node }

func (n overdueNode) Now() (time.Time, error) { return n.logTime.Now() }
func (n overdueNode) Mono() time.Duration     { return n.cfg.Mono() }

func (n overdueNode) Commit(ctx context.Context, op fsm.Op) (fsm.Result, error) {
	return n.gate.Propose(ctx, fsm.Command{Origin: n.origin(), Op: op})
}
