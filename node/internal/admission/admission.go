// Package admission decides whether the leader may put a command into the log now. The commands of callers and of the
// leader's own work pass through it. Only the ticks of freshness rounds and the forgetting of former members do not.
package admission

import (
	"context"
	"fmt"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/fault"
)

// Gate stands before the log. All fields are required.
type Gate struct {
	Log interface {
		Propose(ctx context.Context, cmd fsm.Command) (fsm.Result, error)
	}
	State interface{ View() *fsm.View }
	Disk  interface{ CheckIssue() error }
	Audit interface{ Failing() error }
	// Origin is recorded with the Gate's own ticks.
	Origin fsm.Origin
}

// Propose commits a command. It refuses new tokens while the disks are at their reserve, and any command whose audit
// record cannot be written. Ticks have no record, so verification continues.
func (g *Gate) Propose(ctx context.Context, cmd fsm.Command) (fsm.Result, error) {
	switch cmd.Op.(type) {
	case fsm.Issue, fsm.Login, fsm.Refresh, fsm.RegisterDevice, fsm.RefreshBound:
		if err := g.Disk.CheckIssue(); err != nil {
			return fsm.Result{}, err
		}
	}
	if fsm.Audited(cmd.Op) {
		if err := g.Audit.Failing(); err != nil {
			return fsm.Result{}, err
		}
	}
	// The log refuses a command that needs a newer format. A restarted or deposed leader may only have missed the
	// upgrade, so it first brings its state up to date with a tick.
	if fsm.RequiredFormat(cmd.Op) > g.State.View().Format() {
		if _, err := g.Log.Propose(ctx, fsm.Command{Origin: g.Origin, Op: fsm.Tick{}}); err != nil {
			return fsm.Result{}, fmt.Errorf("%w that can confirm the cluster's format", fault.ErrNoLeader)
		}
	}
	return g.Log.Propose(ctx, cmd)
}
