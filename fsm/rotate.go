package fsm

import (
	"cmp"
	"time"

	"github.com/keyquorum/keyquorum/internal/audit"
)

// Rotate makes the candidate the session's active key. It needs a time, as keys without live tokens are deleted.
type Rotate struct {
	User, Session string
	Candidate     Candidate
}

func (op Rotate) check() *Refusal {
	return cmp.Or(checkSessionName(op.User, op.Session), op.Candidate.check("candidate"))
}

func (op *Rotate) fields(c *codec) {
	c.text(1, "user", &op.User)
	c.text(2, "session", &op.Session)
	c.message(3, "candidate", &op.Candidate)
}

func (op Rotate) apply(d *draft, r *Result) *Refusal {
	s, ok := d.session(op.User, op.Session)
	if !ok {
		return &Refusal{Code: CodeUnknownSession, Message: "the user has no such session"}
	}
	if s.Dormant() {
		return &Refusal{Code: CodeUnknownSession, Message: "the session is dormant: its next refresh brings a new key"}
	}
	if d.settings.Mode == Overlap && s.Active.live(d.now) && s.Old.live(d.now) {
		return &Refusal{
			Code:    CodeTooManyKeys,
			Message: "the session has two keys with valid tokens, and cannot have a third",
			RetryAt: time.Unix(min(s.Active.Latest, s.Old.Latest), 0),
		}
	}
	next := d.rotated(s, op.Candidate, audit.OnDemand)
	d.put(s, &next)
	r.Key = next.Active
	return nil
}

// rotated returns s with the candidate as its active key. In overlap mode, the active key becomes the old one if it is live.
// Otherwise it is deleted. The old key stays as long as it is live, in both modes.
func (d *draft) rotated(s *Session, c Candidate, why audit.Reason) Session {
	next := *s
	next.Active = d.newKey(c)
	record := keyRecord(s, &next.Active, why)
	record.Kind, record.PreviousKeyID = audit.KeyRotated, s.Active.ID.String()
	d.audit(record)
	if s.Old != nil && !s.Old.live(d.now) {
		next.Old = nil
		d.auditDeleted(s, s.Old, audit.Expiry)
	}
	if d.settings.Mode == Overlap && s.Active.live(d.now) {
		old := s.Active
		next.Old = &old
	} else {
		d.auditDeleted(s, &s.Active, why)
	}
	d.lowerLastExpiry(&next)
	return next
}

// lowerLastExpiry lowers LastExpiry if keys were deleted together with their tokens.
func (d *draft) lowerLastExpiry(s *Session) {
	last := max(d.now, s.Active.Latest*1000)
	if s.Old != nil {
		last = max(last, s.Old.Latest*1000)
	}
	s.LastExpiry = min(s.LastExpiry, last)
}
