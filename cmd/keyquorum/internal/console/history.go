package console

import (
	"time"

	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// The plots reach back as far as longestSpan, and so do the samples.
const (
	longestSpan = 15 * time.Minute
	maxSamples  = int(longestSpan / pollEvery)
)

// counter is an index into counts.
type counter int

const (
	logins counter = iota
	issued
	refreshes
	valid
	invalid
	rotations
	requestedRotations
	counters
)

type counts [counters]uint64

func countsOf(a *v1.ActivityResponse) counts {
	return counts{
		logins: a.GetLogins(), issued: a.GetIssued(), refreshes: a.GetRefreshes(),
		valid: a.GetValid(), invalid: a.GetInvalid(),
		rotations: a.GetRotations(), requestedRotations: a.GetRequestedRotations(),
	}
}

// sample is what the nodes have counted between two polls.
type sample struct {
	from, to time.Time
	events   counts
}

func (s sample) rate(c counter) float64 { return float64(s.events[c]) / s.to.Sub(s.from).Seconds() }

// history turns the nodes' counters into samples.
type history struct {
	polled time.Time
	// last has only the nodes that answered the last poll. What a node counted during a gap would look like a burst.
	last    map[string]counts
	samples []sample
}

// add records a poll, and returns the samples, which it never changes later. A poll that no node has answered leaves a
// gap.
func (h *history) add(now time.Time, nodes []Node) []sample {
	next, measured := sample{from: h.polled, to: now}, false
	current := make(map[string]counts)
	for _, n := range nodes {
		if n.activity == nil {
			continue
		}
		id := n.Member.GetNodeId()
		current[id] = countsOf(n.activity)
		before, ok := h.last[id]
		if !ok {
			continue
		}
		measured = true
		for c, total := range current[id] {
			if total >= before[c] { // or else the node has restarted
				total -= before[c]
			}
			next.events[c] += total
		}
	}
	if measured && now.After(h.polled) {
		h.samples = append(h.samples[max(0, len(h.samples)+1-maxSamples):], next)
	}
	h.polled, h.last = now, current
	return h.samples
}
