package fsm

import (
	"slices"
	"time"

	"github.com/keyquorum/keyquorum/fsm/internal/cowtree"
)

// Due is a session for which something is due.
type Due struct {
	At            time.Time
	User, Session string
	// NeedsKey reports whether the active key must be rotated, which needs a candidate.
	NeedsKey bool
}

// idleOffset is later than any time. Added to a due time, it marks a session that only waits to be forgotten.
const idleOffset = 1 << 60

// never is after any event.
const never = cowtree.Unranked

// nextEvent returns when something is due next for a key of the session, in seconds since the Unix epoch, or never.
func (s *Session) nextEvent() int64 {
	next := s.rotateAt()
	if s.Old != nil {
		next = min(next, s.Old.Latest)
	}
	return next
}

// dueAt returns when something is due for the session, in milliseconds since the Unix epoch. If an unnamed session has
// no key that waits for the expiry of a token, it is idleOffset + LastExpiry: Settings.ForgetAfter can still change.
func (s *Session) dueAt() int64 {
	switch at := s.nextEvent(); {
	case at != never:
		return at * 1000
	case s.named():
		return s.LastExpiry
	}
	return idleOffset + s.LastExpiry
}

// forgetAt returns when an idle session is forgotten, in milliseconds, or never.
func (s *Settings) forgetAt(lastExpiry int64) int64 {
	if s.ForgetAfter == 0 || lastExpiry == never {
		return never
	}
	return lastExpiry + s.ForgetAfter.Milliseconds()
}

// NextDue returns when something is due next, which can be in the past. It returns false if nothing will be due.
func (v *View) NextDue() (time.Time, bool) {
	next := min(v.sessions.Least(timedQueue), v.settings.forgetAt(v.sessions.Least(idleQueue)))
	if next == never {
		return time.Time{}, false
	}
	return time.UnixMilli(next), true
}

// Due returns up to limit sessions for which something is due at now, ordered by time. To carry that out, propose an Expire
// with an item for each of them, in an entry whose time is now or later.
func (v *View) Due(now time.Time, limit int) []Due {
	ms := now.UnixMilli()
	due := v.dueIn(timedQueue, 0, ms, limit)
	if after := v.settings.ForgetAfter; after != 0 {
		due = append(due, v.dueIn(idleQueue, after.Milliseconds(), ms, limit)...)
	}
	slices.SortStableFunc(due, func(a, b Due) int { return a.At.Compare(b.At) })
	return due[:min(limit, len(due))]
}

// dueIn returns up to limit sessions of a queue whose times are at least delay before now.
func (v *View) dueIn(queue int, delay, now int64, limit int) []Due {
	var due []Due
	for at, r := range v.sessions.Ranked(queue, now-delay) {
		if len(due) >= limit {
			break
		}
		s := r.unpack()
		due = append(due, Due{
			At: time.UnixMilli(at + delay), User: s.User(), Session: s.ID(),
			NeedsKey: s.rotates(now) && !v.settings.ends(s, now),
		})
	}
	return due
}

// rotateAt returns when the active key is due for rotation, in seconds since the Unix epoch, or never if it has no tokens.
//
// That is when its first token expires. But two keys are enough for a session, and no token becomes invalid early: if the old key
// still has live tokens then, the rotation waits until one of the two keys has none.
func (s *Session) rotateAt() int64 {
	at := s.Active.Earliest
	switch {
	case at == 0:
		return never
	case s.Old.live(at * 1000):
		return min(s.Old.Latest, s.Active.Latest)
	}
	return at
}

func (s *Session) rotates(now int64) bool { return s.rotateAt() <= now/1000 }

// ends reports whether a session is due to end at now, in milliseconds. A named session ends with its last token. In strict mode,
// that is when its active key is due: no token would survive the rotation. The unnamed session is kept for ForgetAfter.
func (s *Settings) ends(one *Session, now int64) bool {
	switch {
	case !one.named():
		return one.nextEvent() == never && s.forgetAt(one.LastExpiry) <= now
	case s.Mode == Strict && one.rotates(now):
		return !one.Old.live(now)
	}
	return !one.live(now)
}
