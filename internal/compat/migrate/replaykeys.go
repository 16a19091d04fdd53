package migrate

import (
	"cmp"
	"slices"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/audit"
	"github.com/keyquorum/keyquorum/internal/compat/migrate/logpb"
)

// Kinds and reasons of audit records that only 0.0.1 wrote.
const (
	userDeleted   audit.Kind = "USER_DELETED"
	userForgotten audit.Kind = "USER_FORGOTTEN"

	revoked audit.Reason = "REVOKED"
	deleted audit.Reason = "DELETED"
	idle    audit.Reason = "IDLE"
)

func kid(id *logpb.KeyID) string {
	return fsm.KeyID{Revision: id.GetRevision(), Random: id.GetRandom()}.String()
}

// keys returns all keys of u, the oldest first.
func keys(u *logpb.User) []*logpb.Key { return append(slices.Clip(u.Retiring), u.Active) }

// live reports whether a token of k can be valid at ms.
func live(k *logpb.Key, ms int64) bool { return k.Latest*1000 > ms }

// due reports whether the first token of k has expired.
func (s *state) due(k *logpb.Key) bool { return k.Earliest != 0 && k.Earliest*1000 <= s.head.TimeMs }

func (s *state) overlap() bool { return s.head.Settings.Mode == logpb.Mode_MODE_OVERLAP }

// retiringAfter returns how many live retiring keys u would have if active were rotated at ms; 0 if that adds none.
func (s *state) retiringAfter(u *logpb.User, active *logpb.Key, ms int64) (n uint32) {
	if !s.overlap() || !live(active, ms) {
		return 0
	}
	for _, k := range u.Retiring {
		if live(k, ms) {
			n++
		}
	}
	return n + 1
}

// hasRoom reports whether a token that expires at exp keeps u within the limit of retiring keys, or, if u exceeds it
// already, adds no further key.
func (s *state) hasRoom(u *logpb.User, exp int64) bool {
	after := &logpb.Key{Earliest: u.Active.Earliest, Latest: u.Active.Latest}
	addToken(after, exp)
	limit := max(s.head.Settings.MaxRetiring, s.retiringAfter(u, u.Active, u.Active.Earliest*1000))
	return s.retiringAfter(u, after, after.Earliest*1000) <= limit
}

func addToken(k *logpb.Key, exp int64) {
	k.Earliest, k.Latest = min(cmp.Or(k.Earliest, exp), exp), max(k.Latest, exp)
}

func (s *state) issue(op *logpb.Issue) {
	settings := s.head.Settings
	ttl := cmp.Or(op.TtlMs, settings.DefaultTtlMs)
	if !s.timed || ttl < settings.MinTtlMs || ttl > settings.MaxTtlMs {
		return
	}
	exp := (s.head.TimeMs + ttl + 999) / 1000
	u := s.users[op.Subject]
	switch {
	case u != nil && !s.due(u.Active):
		if !s.hasRoom(u, exp) {
			return
		}
	case op.Candidate == nil:
		return
	case u != nil:
		s.rotate(u, op.Candidate, audit.Expiry)
	default:
		u = &logpb.User{Subject: op.Subject, Active: s.newKey(op.Candidate)}
		s.users[u.Subject] = u
		s.audit(audit.Record{Kind: audit.KeyMade, Subject: u.Subject, KeyID: kid(u.Active.Id)})
	}
	addToken(u.Active, exp)
	u.IdleFromMs = max(u.IdleFromMs, exp*1000)
	if settings.AuditIssued {
		s.audit(audit.Record{
			Kind: audit.TokenIssued, Subject: u.Subject, KeyID: kid(u.Active.Id), TokenID: op.TokenId, Expires: exp,
		})
	}
}

func (s *state) newKey(c *logpb.Candidate) *logpb.Key {
	s.head.Revision++
	id := &logpb.KeyID{Revision: s.head.Revision, Random: c.Random}
	return &logpb.Key{Id: id, Sealed: c.Sealed, CreatedMs: s.head.TimeMs}
}

// user returns nil if the subject is unknown, or if another active key is expected.
func (s *state) user(subject string, expected *logpb.KeyID) *logpb.User {
	if u := s.users[subject]; u != nil && (expected == nil || kid(expected) == kid(u.Active.Id)) {
		return u
	}
	return nil
}

func (s *state) rotateOnDemand(op *logpb.Rotate) {
	u := s.user(op.Subject, op.Expected)
	if u != nil && s.retiringAfter(u, u.Active, s.head.TimeMs) <= s.head.Settings.MaxRetiring {
		s.rotate(u, op.Candidate, audit.OnDemand)
	}
}

func (s *state) revoke(op *logpb.Revoke) {
	if u := s.user(op.Subject, op.Expected); u != nil {
		s.rotate(u, op.Candidate, revoked)
	}
}

// rotate replaces the active key of u. A revocation also deletes all earlier keys.
func (s *state) rotate(u *logpb.User, c *logpb.Candidate, why audit.Reason) {
	next := s.newKey(c)
	s.audit(audit.Record{
		Kind: audit.KeyRotated, Subject: u.Subject, Reason: why, KeyID: kid(next.Id), PreviousKeyID: kid(u.Active.Id),
	})
	switch {
	case why == revoked:
		s.auditDeleted(u, why, keys(u)...)
		u.Retiring = nil
	case s.overlap() && live(u.Active, s.head.TimeMs):
		u.Retiring = keys(u)
	default:
		s.auditDeleted(u, why, u.Active)
	}
	u.Active = next
	if s.timed {
		last := s.head.TimeMs
		for _, k := range u.Retiring {
			last = max(last, k.Latest*1000)
		}
		u.IdleFromMs = min(u.IdleFromMs, last)
	}
}

func (s *state) delete(op *logpb.Delete) {
	if u := s.user(op.Subject, op.Expected); u != nil {
		s.forget(u, userDeleted, deleted)
	}
}

func (s *state) forget(u *logpb.User, kind audit.Kind, why audit.Reason) {
	delete(s.users, u.Subject)
	s.head.Revision++
	s.auditDeleted(u, why, keys(u)...)
	s.audit(audit.Record{Kind: kind, Subject: u.Subject})
}

func (s *state) expire(item *logpb.Expire_Item) {
	switch u := s.users[item.Subject]; {
	case u == nil || !s.timed:
	case item.Key == nil:
		after := s.head.Settings.ForgetAfterMs
		if u.Active.Earliest == 0 && len(u.Retiring) == 0 && after != 0 && u.IdleFromMs+after <= s.head.TimeMs {
			s.forget(u, userForgotten, idle)
		}
	case kid(item.Key) != kid(u.Active.Id):
		s.expireRetiring(u, item.Key)
	case item.Candidate != nil && s.due(u.Active):
		s.rotate(u, item.Candidate, audit.Expiry)
	}
}

// expireRetiring deletes a retiring key if its last token has expired.
func (s *state) expireRetiring(u *logpb.User, id *logpb.KeyID) {
	i := slices.IndexFunc(u.Retiring, func(k *logpb.Key) bool { return kid(k.Id) == kid(id) })
	if i >= 0 && !live(u.Retiring[i], s.head.TimeMs) {
		s.head.Revision++
		s.auditDeleted(u, audit.Expiry, u.Retiring[i])
		u.Retiring = slices.Delete(u.Retiring, i, i+1)
	}
}

func (s *state) rewrap(item *logpb.Rewrap_Item) {
	u := s.users[item.Subject]
	if u == nil || fsm.SealedBy(item.Sealed) != s.primary() {
		return
	}
	for _, k := range keys(u) {
		if kid(k.Id) == kid(item.Key) && fsm.SealedBy(k.Sealed) != s.primary() {
			k.Sealed = item.Sealed
			s.audit(audit.Record{Kind: audit.KeyRewrapped, Subject: u.Subject, KeyID: kid(k.Id)})
		}
	}
}

func (s *state) auditDeleted(u *logpb.User, why audit.Reason, gone ...*logpb.Key) {
	for _, k := range gone {
		s.audit(audit.Record{Kind: audit.KeyDeleted, Subject: u.Subject, KeyID: kid(k.Id), Reason: why})
	}
}
