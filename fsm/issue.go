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
	// Label replaces the session's label, unless it is nil. It needs format 2.
	Label *string
}

func (op Issue) check() *Refusal {
	return cmp.Or(
		checkOptionalName("label", orZero(op.Label)), checkSessionName(op.User, op.Session),
		op.Candidate.check("candidate"), checkText("tokenId", op.TokenID, false),
	)
}

func (op *Issue) fields(c *codec) {
	c.text(1, "user", &op.User)
	c.roundedDuration(2, "ttl_ms", &op.TTL)
	optional(c, 3, "candidate", &op.Candidate)
	c.text(4, "token_id", &op.TokenID)
	c.text(5, "session", &op.Session)
	nonzero(c, 6, "renews", &op.Renews)
	optionalField(c, 7, "label", &op.Label, (*codec).text)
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
	if refusal := op.checkSession(d, old); refusal != nil {
		return refusal
	}
	var s Session
	switch {
	case known && !ended && !old.rotates(d.now):
		s = *old
	case op.Candidate == nil:
		return needCandidate()
	case known && !ended:
		s = d.rotated(old, *op.Candidate, audit.Expiry)
	default:
		if ended {
			d.displace(old, audit.Expiry)
			old = nil
		}
		d.makeRoom(op.User, r)
		s = d.firstKey(SessionName{op.User, op.Session}, *op.Candidate)
	}
	d.issue(old, &s, d.expiry(ttl), op.TokenID, r)
	if op.Label != nil {
		d.setLabel(s.name, *op.Label)
	}
	return nil
}

// checkSession refuses a session that can refresh, because a stolen access token could otherwise be renewed without
// detection. s is nil if there is no session.
func (op Issue) checkSession(d *draft, s *Session) *Refusal {
	if !op.Renews.IsZero() && (s == nil || !d.renewable(s, op.Renews)) {
		r := logInAgain("the session has ended")
		r.Field = "renewsKeyId"
		return r
	}
	if s == nil {
		return nil
	}
	if t := refreshable(d.details, s.name); t != nil && !t.pastLimit(d.now) {
		return &Refusal{Code: CodeRefreshOnly, Field: "session", Message: "has a refresh token, and gets new tokens only by a refresh: " +
			"refresh it, revoke it first, or name another session"}
	}
	return nil
}

func needCandidate() *Refusal {
	return &Refusal{Code: CodeNeedCandidate, Message: "the session needs a new key"}
}

// expiry returns when a token expires that is issued now, rounded up to seconds since the Unix epoch.
func (d *draft) expiry(ttl time.Duration) int64 { return (d.now + ttl.Milliseconds() + 999) / 1000 }

// issue records a token on the active key of s, which takes the place of old.
func (d *draft) issue(old, s *Session, exp int64, tokenID string, r *Result) {
	s.Active.record(exp)
	s.Renewed = d.now
	s.LastExpiry = max(s.LastExpiry, exp*1000)
	d.put(old, s)
	r.Key, r.Issuer = s.Active, d.settings.Issuer
	r.IssuedAt, r.ExpiresAt = time.Unix(d.now/1000, 0), time.Unix(exp, 0)
	if d.settings.AuditIssued {
		record := keyRecord(s, &s.Active, "")
		record.Kind, record.TokenID, record.Expires = audit.TokenIssued, tokenID, exp
		d.audit(record)
	}
}

// renewable reports whether a token of the key can be valid. A key that is due in strict mode has ended, even if it is still there.
func (d *draft) renewable(s *Session, id KeyID) bool {
	k := s.Key(id)
	return k.live(d.now) && !(d.settings.Mode == Strict && k == &s.Active && s.rotates(d.now))
}

// makeRoom ends sessions until the user can have another one: first those that are past their limit, then the least
// recently renewed ones.
func (d *draft) makeRoom(user string, r *Result) {
	if countOf(d.sessions, user)+countOf(d.details, user) < d.settings.SessionLimit() {
		return // without unpacking any
	}
	all := d.sessionsOf(user)
	if len(all) < d.settings.SessionLimit() {
		return
	}
	renewed := make([]int64, len(all))
	for i, s := range all {
		renewed[i] = s.Renewed
		if p, ok := d.details.Get(s.name); ok {
			if t := p.times(); t.Expires != 0 && t.pastLimit(d.now) {
				renewed[i] = 0
			}
		}
	}
	for range len(all) - d.settings.SessionLimit() + 1 {
		oldest := slices.Index(renewed, slices.Min(renewed))
		renewed[oldest] = never
		d.displace(all[oldest], audit.TooMany)
		r.Ended++
	}
}

// displace ends a session whose place is needed.
func (d *draft) displace(s *Session, why audit.Reason) {
	switch t := refreshable(d.details, s.name); {
	case t == nil:
		d.end(s, why)
	case t.pastLimit(d.now):
		d.revokeFor(s, t.limitReason())
	default:
		d.revokeFor(s, why)
	}
}

// firstKey returns a session that begins now, with a new key.
func (d *draft) firstKey(name SessionName, c Candidate) Session {
	s := Session{name: nameOf(name.User, name.Session), Active: d.newKey(c), Started: d.now}
	d.audit(audit.Record{Kind: audit.KeyMade, Subject: name.User, Session: name.Session, KeyID: s.Active.ID.String()})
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
