package keyring

import (
	"fmt"
	"time"
)

// stalledAfter is how long a rotation may stay at one stage. Members load a new keyring within seconds of getting it.
const stalledAfter = time.Minute

// stage is what is left of a rotation of the master key; the zero value if none is in progress.
type stage struct {
	// unused is a master key of this node that the cluster does not know yet.
	unused uint32
	// keys are still sealed under older master keys.
	keys int
}

type stageSince struct {
	stage

	since time.Time
}

func (w *Watcher) stage() stage {
	view := w.Keyring.View()
	if id, ok := Next(view, w.Keyring.IDs()); ok {
		return stage{unused: id}
	}
	return stage{keys: view.SealedElsewhere()}
}

func (w *Watcher) noteStage() {
	if now, seen := w.stage(), w.seen.Load(); seen == nil || seen.stage != now {
		w.seen.Store(&stageSince{now, time.Now()})
	}
}

// Stalled says what a rotation of the master key waits for, if it makes no progress. Otherwise it returns "". Every node
// checks this, because the leader may be the one that lacks the new key.
func (w *Watcher) Stalled() string {
	switch seen := w.seen.Load(); {
	case seen == nil || seen.stage == stage{} || time.Since(seen.since) < stalledAfter || seen.stage != w.stage():
		return ""
	case seen.unused != 0:
		return fmt.Sprintf(`the new master key %d is not used until every member has it: "keyquorum keyring" shows which do not`, seen.unused)
	default:
		return fmt.Sprintf("%d keys are still encrypted with an older master key, and their number does not fall: see the leader's log", seen.keys)
	}
}
