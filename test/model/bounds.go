package model

// Bounds limit what can happen in the explored runs, and how often.
type Bounds struct {
	Name     string
	Nodes    uint8
	Leaders  set // nodes that can be elected; node 0 leads at the start
	Askers   set // nodes that run freshness rounds
	Verifies set // nodes at which tokens are verified
	Fast     set // nodes with a fast clock; the others have a slow one
	Replicas set // nodes that do not vote
	Fresh    set // nodes whose state is fresh at the start

	Time, Log                                    uint8
	Asks, Elections, Restarts, Restores, Revokes uint8
	Goodbyes                                     uint8

	// Issue creates the key during the run; otherwise it exists at the start.
	Issue bool
	// Uncommitted lets entries stay in the log for some time before they are committed.
	Uncommitted bool
	// Split publishes the key and the revision in two steps.
	Split bool
	// Linearizable makes each verification run a round first.
	Linearizable bool
	// EveryStep also separates those steps of a verification between which no other step can have an effect.
	EveryStep bool
	// Age checks that no answer comes from a state that is too old.
	Age bool
	// Silences checks what a restarted node concludes from the leader's report of its silence. It needs Revokes to be 0.
	Silences bool
	// Joiner is one more than the node that can be added, Leaver one more than the node that can be removed and forgotten; zero
	// means none.
	Joiner, Leaver uint8
	// Snapshots lets nodes install snapshots that are older than their state, which the product refuses.
	Snapshots bool
}

func (b *Bounds) joiner() uint8 { return b.Joiner - 1 }
func (b *Bounds) leaver() uint8 { return b.Leaver - 1 }

// set is a set of nodes, as a bit mask.
type set uint8

func (s set) has(n uint8) bool { return s>>n&1 == 1 }

func nodes(ns ...uint8) (s set) {
	for _, n := range ns {
		s |= 1 << n
	}
	return s
}
