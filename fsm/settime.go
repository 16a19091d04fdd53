package fsm

import (
	"slices"
	"time"

	"github.com/keyquorum/keyquorum/internal/audit"
)

// The log's time only moves forward by itself. If the clocks of a majority run ahead for a moment, it stays ahead of them. SetTime
// then sets it back.

// MaxAhead is how far the log's time may be ahead of an entry's. Beyond that, the entry counts as one without a time.
const MaxAhead = 2 * time.Second

// SetTime sets the log's time back. It is refused if the log's time is no longer From, or if EndAhead has not yet finished
// an earlier SetTime.
//
// Tokens that were issued after To, by the log's time, are dated ahead. No token is issued until EndAhead has ended them all. API
// tokens that were made after To count as made at To.
type SetTime struct{ From, To time.Time }

func (op SetTime) check() *Refusal {
	if op.To.UnixMilli() <= 0 || !op.To.Before(op.From) || op.From.UnixMilli() > maxTime {
		return invalid("to", "must be earlier than the log's time")
	}
	return nil
}

func (op *SetTime) fields(c *codec) {
	c.time(1, "from_ms", &op.From)
	c.time(2, "to_ms", &op.To)
}

func (op SetTime) apply(d *draft, _ *Result) *Refusal {
	if d.now != op.From.UnixMilli() || d.endAfter != 0 {
		return &Refusal{Code: CodeTimeMoved, Message: "the log's time has changed in the meantime, or is already being set back"}
	}
	d.now = op.To.UnixMilli()
	d.endAfter = d.now
	d.endAll()
	tokens := slices.Clone(d.apiTokens)
	for i := range tokens {
		tokens[i].capCreated(millis(d.now))
	}
	d.replaceAPITokens(tokens)
	d.audit(audit.Record{Kind: audit.TimeSet, Changes: []audit.Change{{
		Name: "time", From: op.From.UTC().Format(time.RFC3339), To: op.To.UTC().Format(time.RFC3339),
	}}})
	return nil
}

// capCreated sets Created to latest if it is later, and keeps the lifetime.
func (t *APIToken) capCreated(latest time.Time) {
	if ahead := t.Created.Sub(latest); ahead > 0 {
		if t.Expires.After(t.Created) {
			t.Expires = t.Expires.Add(-ahead)
		}
		t.Created = latest
	}
}

// EndAhead ends sessions that were renewed after the time that a SetTime has set. The last one lets tokens be issued again: the
// leader proposes it once there are no such sessions, and no node verifies without the SetTime.
// A session that can refresh only loses its keys, and its times are lowered.
type EndAhead struct {
	Sessions []SessionName
	Last     bool
}

// SessionName names a session of a user; an empty Session means the unnamed one.
type SessionName struct{ User, Session string }

func (op EndAhead) check() *Refusal {
	return checkItems("sessions", op.Sessions, func(s SessionName) *Refusal { return checkSessionName(s.User, s.Session) })
}

func (op *EndAhead) fields(c *codec) {
	repeated(c, 1, "sessions", &op.Sessions)
	c.bool(2, "last", &op.Last)
}

func (s *SessionName) fields(c *codec) {
	c.text(1, "user", &s.User)
	c.text(2, "session", &s.Session)
}

// apply checks each session again. It may have ended since the proposal, but it cannot have been renewed: no token is issued now.
func (op EndAhead) apply(d *draft, r *Result) *Refusal {
	for _, name := range op.Sessions {
		if s, ok := d.session(name.User, name.Session); ok && d.endAfter != 0 && s.Renewed > d.endAfter {
			if t := refreshable(d.details, s.name); t != nil {
				d.setBack(s, t)
				continue
			}
			d.end(s, audit.DatedAhead)
			r.Ended++
		}
	}
	if op.Last {
		d.endAfter = 0
	}
	return nil
}

// setBack dates the last refresh of a session to the time that was set, and also its login if that is later.
func (d *draft) setBack(s *Session, t *detail) {
	d.makeDormant(s, audit.DatedAhead)
	if t.Started > d.endAfter {
		t.Expires -= t.Started/1000 - d.endAfter/1000
		t.Started = d.endAfter
	}
	t.Renewed, t.Offered = d.endAfter, min(t.Offered, d.endAfter)
	d.putDetail(t)
	d.endAll() // the lasting id stays, but can end sooner than callers were told
}

// EndAfter returns the time to which a SetTime has set the log's time back, until EndAhead has ended all sessions that were renewed
// after it; the zero time otherwise.
func (v *View) EndAfter() time.Time { return millis(v.endAfter) }
