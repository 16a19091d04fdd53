package revocation

import (
	"slices"
	"strings"
	"time"
)

const (
	// slow is the wait from which an Outcome names its cause.
	slow = 500 * time.Millisecond
	// maxNamed limits the lease holders that an Outcome names for each node.
	maxNamed = 5
)

// Outcome says how a revocation became final.
type Outcome struct {
	Finality

	// SlowNodes and SlowHolders describe the nodes and lease holders that delayed it by 500 ms or more.
	SlowNodes, SlowHolders []string
}

// WaitedFor lists all that delayed the revocation. It is empty if the revocation was quick.
func (o *Outcome) WaitedFor() string {
	return strings.Join(slices.Concat(o.SlowNodes, o.SlowHolders), ", ")
}

// add records a finished wait.
func (o *Outcome) add(w *wait) {
	if w.confirmed {
		o.Applied++
	} else {
		o.Expired++
	}
	if w.took < slow {
		return
	}
	if len(w.holders) == 0 {
		o.SlowNodes = append(o.SlowNodes, "node "+w.member.Name)
	}
	for _, h := range w.holders {
		o.SlowHolders = append(o.SlowHolders, h+" (lease from "+w.member.Name+")")
	}
}
