package node

import (
	"context"
	"fmt"
	"time"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/fault"
)

// backupSource implements backups.Node.
type backupSource struct{ *Node }

// Now implements backups.Node.
func (n backupSource) Now() time.Time { return n.cfg.Wall() }

// Current implements backups.Node.
func (n backupSource) Current(ctx context.Context) (*fsm.View, error) {
	if err := n.checkReadable(); err != nil {
		return nil, err
	}
	state := n.fsm.State()
	if err := n.freshness.Round(ctx, true); err != nil {
		return nil, err
	}
	if n.fsm.State() != state {
		return nil, fmt.Errorf("%w: its state was replaced by an older one", fault.ErrBehind)
	}
	return state.View(), nil
}
