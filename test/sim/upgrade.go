package sim

import (
	"context"
	"time"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/node"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// beginsOld reports whether the cluster is founded in an older format. That is so in every third world, unless it
// is run for the fault Greedy: that has to lower the budget, which needs the newest format.
func (w *World) beginsOld() bool { return w.seed%3 == 0 && !w.opts.asks(Greedy) }

// maxFormat returns the newest format that a process reads. In a world that begins old, the founder reads only
// format 1, or in half of them the one before the newest, until a fault restarts it.
func (w *World) maxFormat(process string) int {
	switch {
	case !w.beginsOld() || process != w.members[0].host+"#1":
		return fsm.NewestFormat
	case w.seed%2 == 0:
		return fsm.Format
	}
	return fsm.NewestFormat - 1
}

// upgrade requests the upgrade at random members, during the faults, until it succeeds or the time is up.
func (w *World) upgrade(until time.Time) {
	random := w.random("upgrade")
	request := func(ctx context.Context, n *node.Node) (*v1.UpgradeResponse, error) {
		return n.Services.Upgrade.Upgrade(as(ctx), &v1.UpgradeRequest{})
	}
	for w.beginsOld() && time.Until(until) > time.Second && w.sleep(time.Second) {
		ctx, cancel := bounded(min(3*time.Second, time.Until(until)))
		res, _, err := direct(ctx, w.members[random.IntN(len(w.members))], request)
		cancel()
		if err != nil || res.GetFormat() != fsm.NewestFormat {
			continue
		}
		w.note("the cluster is upgraded from format %d", res.GetPreviousFormat())
		if l := w.members[0].process(); l != nil && w.maxFormat(l.name) < fsm.NewestFormat && !w.removed(l.id) {
			w.violation("the cluster was upgraded although %s cannot read the format", l.name)
		}
		return
	}
}

// removed reports whether any member knows that the node with the id was removed.
func (w *World) removed(id string) bool {
	for _, m := range w.members {
		if v := m.view(); v != nil && v.Removed(id) {
			return true
		}
	}
	return false
}
