package fsm

import (
	"cmp"
	"time"

	"github.com/keyquorum/keyquorum/internal/audit"
)

// Expire does what is due for sessions: it rotates or deletes their keys, or ends them. It needs a time.
type Expire struct {
	Items []ExpireItem
}

// ExpireItem is a session for which something is due. The candidate is for an active key that must be rotated.
type ExpireItem struct {
	User, Session string
	Candidate     *Candidate
}

func (op Expire) check() *Refusal {
	return checkItems("items", op.Items, func(item ExpireItem) *Refusal {
		return cmp.Or(checkSessionName(item.User, item.Session), item.Candidate.check("candidate"))
	})
}

func (op *Expire) fields(c *codec) { repeated(c, 1, "items", &op.Items) }

func (item *ExpireItem) fields(c *codec) {
	c.text(1, "user", &item.User)
	c.text(2, "session", &item.Session)
	optional(c, 3, "candidate", &item.Candidate)
}

// apply decides what is due, as the session can have changed since the proposal.
func (op Expire) apply(d *draft, r *Result) *Refusal {
	for i := range op.Items {
		item := &op.Items[i]
		s, ok := d.session(item.User, item.Session)
		if !ok || s.Dormant() || !d.expire(s, item.Candidate, &r.Expired) {
			r.Expired.Skipped++
		}
	}
	return nil
}

// expire returns false if nothing is due.
func (d *draft) expire(s *Session, c *Candidate, done *Expired) bool {
	switch {
	case d.settings.ends(s, d.now) && refreshable(d.details, s.name) != nil:
		d.makeDormant(s, audit.Expiry)
		done.Deleted += s.keys()
	case d.settings.ends(s, d.now):
		d.end(s, audit.Expiry)
		done.Ended++
	case c != nil && s.rotates(d.now):
		next := d.rotated(s, *c, audit.Expiry)
		d.put(s, &next)
		done.Rotated++
		done.Lag = append(done.Lag, time.Duration(d.now-s.rotateAt()*1000)*time.Millisecond)
	case s.Old != nil && !s.Old.live(d.now):
		next := *s
		next.Old = nil
		d.revision++
		d.put(s, &next)
		d.auditDeleted(s, s.Old, audit.Expiry)
		done.Deleted++
	default:
		return false
	}
	return true
}

// end ends a session, with an audit record of its own.
func (d *draft) end(s *Session, why audit.Reason) {
	d.endEarly(s, nil)
	d.dropFor(s, why)
}

// revokeFor is like end, but also revokes the keys that have expired: a verifier with a slower clock could still accept them.
func (d *draft) revokeFor(s *Session, why audit.Reason) {
	d.revoked(s)
	d.dropFor(s, why)
}

func (d *draft) dropFor(s *Session, why audit.Reason) {
	record := keyRecord(s, &s.Active, why)
	record.Kind, record.Keys = audit.SessionEnded, d.drop(s)
	d.audit(record)
}
