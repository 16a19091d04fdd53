package fsm

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/keyquorum/keyquorum/internal/audit"
)

// Issue records a token's expiry on the session's active key. If there is no such session, it begins. It needs a time.
//
// The candidate is used only if the session has no active key, or one that is due for rotation, when the entry is applied. If it is
// missing then, the refusal has CodeNeedCandidate.
type Issue struct {
	User string
	// Session is the session's id; empty for the unnamed session.
	Session string
	// TTL is the token's lifetime; zero means Settings.DefaultTTL, or the limit of the caller's API token if that is shorter.
	TTL time.Duration
	// Renews is a key that the session must have; zero for any. So a renewal cannot begin a session again that has ended.
	Renews    KeyID
	Candidate *Candidate
	// TokenID is the token's jti, for the audit record.
	TokenID string
}

func (op Issue) check() *Refusal {
	return cmp.Or(checkUserName(op.User), checkSession(op.Session), op.Candidate.check("candidate"), checkText("tokenId", op.TokenID, false))
}

func (op *Issue) fields(c *codec) {
	c.text(1, "user", &op.User)
	ttl := roundUp(op.TTL)
	if c.duration(2, "ttl_ms", &ttl); c.reading {
		op.TTL = ttl
	}
	optional(c, 3, "candidate", &op.Candidate)
	c.text(4, "token_id", &op.TokenID)
	c.text(5, "session", &op.Session)
	nonzero(c, 6, "renews", &op.Renews)
}

// apply records the token's expiry before the token is signed. A key that is due is rotated first: otherwise its rotation would end
// the new token in strict mode.
func (op Issue) apply(d *draft, r *Result) *Refusal {
	ttl, refusal := d.settings.lifetime(cmp.Or(op.TTL, d.defaultTTL()))
	if refusal != nil {
		return refusal
	}
	old, known := d.session(op.User, op.Session)
	ended := known && old.named() && !old.live(d.now) // and only waits for its removal
	if !op.Renews.IsZero() && (!known || !d.renewable(old, op.Renews)) {
		return &Refusal{Code: CodeSessionEnded, Field: "renewsKeyId", Message: "the session has ended: the user has to log in again"}
	}
	var s Session
	switch {
	case known && !ended && !old.rotates(d.now):
		s = *old
	case op.Candidate == nil:
		return &Refusal{Code: CodeNeedCandidate, Message: "the session needs a new key"}
	case known && !ended:
		s = d.rotated(old, *op.Candidate, audit.Expiry)
	default:
		if ended {
			d.end(old, audit.Expiry)
			old = nil
		}
		s = d.begin(op.User, op.Session, *op.Candidate, r)
	}
	exp := (d.now + ttl.Milliseconds() + 999) / 1000 // rounded up
	s.Active.record(exp)
	s.Renewed = d.now
	s.LastExpiry = max(s.LastExpiry, exp*1000)
	d.put(old, &s)
	r.Key, r.Issuer = s.Active, d.settings.Issuer
	r.IssuedAt, r.ExpiresAt = time.Unix(d.now/1000, 0), time.Unix(exp, 0)
	if d.settings.AuditIssued {
		d.audit(audit.Record{
			Kind: audit.TokenIssued, Subject: op.User, Session: op.Session, KeyID: s.Active.ID.String(), TokenID: op.TokenID, Expires: exp,
		})
	}
	return nil
}

// renewable reports whether a token of the key can be valid. A key that is due in strict mode has ended, even if it is still there.
func (d *draft) renewable(s *Session, id KeyID) bool {
	k := s.Key(id)
	return k.live(d.now) && !(d.settings.Mode == Strict && k == &s.Active && s.rotates(d.now))
}

// begin makes a session with a new key. If the user has too many sessions, the one that was not renewed for longest ends.
func (d *draft) begin(user, id string, c Candidate, r *Result) Session {
	if all := d.sessionsOf(user); len(all) >= MaxSessions {
		d.end(slices.MinFunc(all, func(a, b *Session) int { return cmp.Compare(a.Renewed, b.Renewed) }), audit.TooMany)
		r.Ended++
	}
	s := Session{name: nameOf(user, id), Active: d.newKey(c), Started: d.now}
	d.audit(audit.Record{Kind: audit.KeyMade, Subject: user, Session: id, KeyID: s.Active.ID.String()})
	return s
}

// lifetime refuses a ttl that the settings do not allow.
func (s *Settings) lifetime(ttl time.Duration) (time.Duration, *Refusal) {
	if s.MinTTL <= ttl && ttl <= s.MaxTTL {
		return ttl, nil
	}
	setting := "max-ttl"
	if ttl < s.MinTTL {
		setting = "min-ttl"
	}
	next := "ask for a lifetime in that range"
	if MinLifetime <= ttl && ttl <= MaxLifetime {
		next += fmt.Sprintf(`, or have an operator run "keyquorum settings %s=%s"`, setting, inSeconds(ttl))
	}
	return 0, invalid("ttl", "must be from %s to %s, the cluster's min-ttl and max-ttl: %s",
		inSeconds(s.MinTTL), inSeconds(s.MaxTTL), next)
}

// inSeconds writes a duration as in JSON requests.
func inSeconds(d time.Duration) string {
	if d%time.Second != 0 {
		return fmt.Sprintf("%d.%03ds", d/time.Second, d%time.Second/time.Millisecond)
	}
	return fmt.Sprintf("%ds", d/time.Second)
}

// record adds a token that expires at exp.
func (k *Key) record(exp int64) {
	if k.Earliest == 0 || exp < k.Earliest {
		k.Earliest = exp
	}
	k.Latest = max(k.Latest, exp)
}
