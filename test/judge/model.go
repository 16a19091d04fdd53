package judge

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/anishathalye/porcupine"

	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// slack is how far the cluster's time may be from the true time while an operation is under way. Unless they are wrong, the wall
// clocks of a majority are off by at most 150 ms. Between measurements, the time is carried on by a monotonic clock whose rate can be
// off by a tenth, and slow links make measurements less exact.
func (o *Op) slack() time.Duration { return 1500*time.Millisecond + o.Off }

// session is the state of one session in the sequential model. The revision at which a key was made identifies it. An operation
// with an open outcome returns at the end of time: placed there, it had no effect. So the model covers only the case that it had
// one.
type session struct {
	status status
	// active is the active key, if it is known.
	active uint64
	// floor is a revision that the keys which the session has now are not older than, except for the active one.
	floor uint64
	// first is the earliest expiry of the active key's tokens, and last the latest expiry of the session's, in Unix milliseconds; 0
	// for none. They leave out tokens of open outcome, which expire from open on.
	first, last, open int64
	// old has the keys that were active before, as text: states are compared.
	old string
}

type status uint8

const (
	absent  status = iota // the session does not exist
	known                 // the active key is known
	unknown               // there is one, newer than floor, that no caller knows
)

// model is the sequential model of one session.
type model struct {
	overlap bool
	// named is set if the session has an id. It then ends with its last token.
	named bool
	// forgetAfter is how long the unnamed session is kept after its last token has expired; zero for ever.
	forgetAfter time.Duration
}

func (m model) porcupine() porcupine.Model {
	return porcupine.Model{
		Init: func() any { return session{} },
		Step: func(state, input, _ any) (bool, any) {
			next, ok := m.step(state.(session), input.(*Op))
			return ok, next
		},
		DescribeOperation: func(input, _ any) string { return input.(*Op).String() },
		DescribeState:     func(state any) string { return fmt.Sprintf("%+v", state.(session)) },
	}
}

// due reports whether the active key may be due for rotation by the time that o is over.
func (s session) due(o *Op) bool {
	by := o.Ended.Add(o.slack()).UnixMilli()
	return s.first != 0 && s.first <= by || s.open != 0 && s.open <= by
}

// overdue reports whether the active key was certainly due when o began, as all tokens of the session had expired.
func (m model) overdue(s session, o *Op) bool {
	return (m.named || s.first != 0) && s.open == 0 && s.last <= o.Began.Add(-o.slack()).UnixMilli()
}

// over reports whether the session may have ended by itself by the time that o is over.
func (m model) over(s session, o *Op) bool {
	if !m.named && m.forgetAfter == 0 {
		return false
	}
	return m.expired(s, o, m.forgetAfter)
}

// expired reports whether all tokens of the session may have expired for a time by the time that o is over.
func (m model) expired(s session, o *Op, since time.Duration) bool {
	return !m.overlap && s.due(o) || s.last+since.Milliseconds() <= o.Ended.Add(o.slack()).UnixMilli()
}

func earlier(a, b int64) int64 {
	if a == 0 {
		return b
	}
	return min(a, b)
}

// end ends the session.
func (s session) end() session { return session{floor: max(s.floor, s.active)} }

// retire replaces the active key by one that no caller knows.
func (m model) retire(s session) session {
	if s.status == known {
		s.floor = max(s.floor, s.active)
		if m.overlap {
			s.old += fmt.Sprintf("%d,", s.active)
		} else {
			s.last = 0
		}
	}
	s.status, s.active, s.first = unknown, 0, 0
	return s
}

// has reports whether the session has a key, or had it until its tokens expired.
func (s session) has(key uint64) bool {
	return s.status == known && key == s.active || slices.Contains(strings.Split(s.old, ","), fmt.Sprint(key))
}

// fresh makes key the active one.
func (s session) fresh(key uint64) session {
	s.status, s.active, s.floor, s.first = known, key, max(s.floor, key), 0
	return s
}

func (m model) step(s session, o *Op) (session, bool) {
	switch o.Kind {
	case Issue:
		return m.issue(s, o)
	case Verify:
		if o.Reason == v1.VerifyResponse_NONE {
			return s, s.has(o.Key.Revision)
		}
		return m.lacks(s, o, o.Key.Revision)
	case Rotate:
		return m.rotate(s, o)
	case Sessions:
		return m.look(s, o)
	default:
		return m.revoke(s, o)
	}
}

// lacks is an answer that the session does not have a key which has a token that lives. In strict mode, an earlier expiry of another
// token can have ended it.
func (m model) lacks(s session, o *Op, key uint64) (session, bool) {
	if s.has(key) && !m.overlap && s.due(o) {
		return m.retire(s), true
	}
	return s, !s.has(key)
}

// issue begins the session if there is none. A renewal does not.
func (m model) issue(s session, o *Op) (session, bool) {
	renewed := o.Named.Revision
	switch {
	case o.Outcome == Conflict: // a key that is due in strict mode cannot be renewed, and may still be there
		_, ok := m.lacks(s, o, renewed)
		return s, ok
	case renewed != 0 && (!s.has(renewed) || m.named && m.overdue(s, o)):
		return s, o.Outcome == Open
	case o.Outcome == Open:
		if s.status == absent {
			s.status = unknown
		}
		s.open = earlier(s.open, o.Began.Add(o.TTL-o.slack()).UnixMilli())
		return s, true
	}
	key, expires := o.Key.Revision, o.Expires.UnixMilli()
	switch {
	case s.status == known && key == s.active:
		if m.overdue(s, o) {
			return s, false
		}
	case key <= s.floor, s.status == known && !s.due(o) && !m.over(s, o):
		return s, false
	default:
		s = m.retire(s).fresh(key)
	}
	s.first, s.last = earlier(s.first, expires), max(s.last, expires)
	return s, true
}

func (m model) rotate(s session, o *Op) (session, bool) {
	switch {
	case o.Outcome == NotFound:
		return s.end(), s.status == absent || m.over(s, o)
	case s.status == absent:
		return s, o.Outcome == Open
	case o.Outcome == Open:
		return m.retire(s), true
	}
	return m.retire(s).fresh(o.Key.Revision), o.Key.Revision > max(s.floor, s.active)
}

// revoke ends the session. If the operation names a key, the session has to have it.
func (m model) revoke(s session, o *Op) (session, bool) {
	named := o.Named.Revision
	switch {
	case o.Outcome == Open && o.spares(max(s.floor, s.active)): // its effect was before this session's key
		return s, true
	case named != 0 && o.Outcome == OK && o.Sessions == 0:
		return m.lacks(s, o, named)
	case named != 0 && !s.has(named):
		return s, o.Outcome == Open
	case o.Outcome == OK && o.Sessions == 0:
		return s.end(), s.status == absent || m.over(s, o)
	case o.Outcome == OK && o.Kind == Revoke && s.status == absent:
		return s, false
	}
	s = s.end()
	s.floor = max(s.floor, o.Revision)
	return s, true
}

// look is a read of the newest state.
func (m model) look(s session, o *Op) (session, bool) {
	key := o.Key.Revision
	switch {
	case o.Outcome == NotFound && (s.status == absent || m.over(s, o)):
		return s.end(), true
	case o.Outcome == NotFound: // the unnamed session is kept, and is not listed without valid tokens
		return s, !m.named && m.expired(s, o, 0)
	case s.status == known && key == s.active:
		return s, true
	case s.status == absent || key <= s.floor || s.status == known && !s.due(o) && !m.over(s, o):
		return s, false
	}
	return m.retire(s).fresh(key), true
}
