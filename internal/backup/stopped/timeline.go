package stopped

import (
	"cmp"
	"time"

	"github.com/keyquorum/keyquorum/fsm"
)

// stamp is when an entry was proposed, by the cluster's time and by the leader's own clock. Either can be zero.
type stamp struct{ cluster, leader time.Time }

// timeline finds a time before which every confirmed revocation is in the committed entries.
//
// An entry gets its time before it is appended, so whatever was confirmed by then precedes it in the log. So the time
// of any committed entry will do, unless the clocks were ahead.
type timeline struct {
	// complete is that time for the last committed entry.
	complete time.Time
	// limit is the earliest clock reading taken after the last committed entry.
	limit time.Time
	// jump is the longest step of complete since it last went back, and beforeJump its value before that step.
	jump       time.Duration
	beforeJump time.Time
}

// newTimeline starts at a snapshot's time, which is a maximum and so can be ahead of its last entry's.
func newTimeline(snapshot, now time.Time) timeline {
	if snapshot.IsZero() {
		return timeline{limit: now}
	}
	return timeline{complete: snapshot.Add(-fsm.MaxAhead), limit: now}
}

// committed records a committed entry. The leader's own clock can only lower the result. It is needed because entries
// lack the cluster's time when the clocks disagree, or were corrected after running ahead.
func (t *timeline) committed(s stamp) {
	next := earlier(cmp.Or(s.cluster, t.complete), s.leader)
	switch step := next.Sub(t.complete); {
	case step < -fsm.MaxAhead:
		t.jump = 0
	case step > t.jump && !t.complete.IsZero():
		t.jump, t.beforeJump = step, t.complete
	}
	t.complete = next
}

// uncertain notes a later entry. It may be from a deposed leader that missed revocations, so it only sets a limit.
func (t *timeline) uncertain(s stamp) { t.limit = earlier(earlier(t.limit, s.cluster), s.leader) }

// completeBefore returns the result; zero if unknown. If the clocks were ahead at the last committed entry, it is
// the time before they jumped. The limit would not do: the node may have been cut off long before it.
func (t *timeline) completeBefore() time.Time {
	switch ahead := t.complete.Sub(t.limit); {
	case ahead <= fsm.MaxAhead:
		return earlier(t.complete, t.limit)
	case t.jump >= ahead && t.beforeJump.Before(t.limit):
		return t.beforeJump
	}
	return time.Time{}
}

// earlier returns t, or reading if that is set and earlier.
func earlier(t, reading time.Time) time.Time {
	if !reading.IsZero() && reading.Before(t) {
		return reading
	}
	return t
}
