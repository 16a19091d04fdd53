package fsm

import (
	"cmp"
	"math"
	"time"

	"github.com/keyquorum/keyquorum/internal/audit"
)

// QuietAfter is how long after an offer all responses are assumed to have arrived. From then on, a browser has only one
// refresh token.
const QuietAfter = 5 * time.Minute

// RefreshState is the state of a session that can refresh. docs/reference/refresh-tokens.md explains its terms.
type RefreshState struct {
	// Secret identifies the secret that authenticates refresh tokens. Sealed is the secret, encrypted like a key.
	Secret KeyID
	Sealed []byte
	// Claims has audience and claims, which the proposer has encrypted under the secret.
	Claims []byte
	// Started and Renewed are as in Session.
	Started, Renewed int64
	// Expires is the absolute limit, in seconds since the Unix epoch.
	Expires int64
	// TTL is the lifetime of access tokens. Idle is how long the session lasts without a refresh; zero for no limit.
	TTL, Idle time.Duration
	// Current is the number of the current refresh token; 0 at first. FirstOffer to LastOffer were offered since.
	Current, FirstOffer, LastOffer uint64
	// Offered is the time of the newest offer, in milliseconds since the Unix epoch.
	Offered int64
	// Received is set once one of the offers has been shown.
	Received bool
	// Adopted is set if the session began with a legacy token.
	Adopted bool
	// Order is the order number of the last Login or SetClaims that had one.
	Order uint64
	// Device is zero unless the session has a device's key.
	Device Device

	// request is Login.Request, and replaced is set if that login replaced another session.
	request  uint64
	replaced bool
	// claimsRevision is the revision of the last SetClaims; 0 before any.
	claimsRevision uint64
}

// Until returns when the session ends without another refresh, in seconds since the Unix epoch.
func (s RefreshState) Until() int64 {
	if s.Idle == 0 {
		return s.Expires
	}
	return min(s.Expires, (s.Renewed+s.Idle.Milliseconds())/1000)
}

// LastingID identifies the session with its present claims, whichever keys it has. If it ends before Until,
// FSM.EndedAfter names it like a key.
func (s RefreshState) LastingID() KeyID {
	return KeyID{Revision: max(s.Secret.Revision, s.claimsRevision), Random: s.Secret.Random}
}

// RefreshState returns false unless the session exists and can refresh. The session can be past its limit.
func (v *View) RefreshState(user, id string) (RefreshState, bool) {
	if t := refreshable(&v.details, nameOf(user, id)); t != nil {
		return t.RefreshState, true
	}
	return RefreshState{}, false
}

// Grant is the result of Login and Refresh, besides the fields that Issue sets too.
type Grant struct {
	// State is that after the command. Tokens must be made with its secret and its claims.
	State RefreshState
	// Offer is the number of the refresh token for the response; 0 if the response has none.
	Offer uint64
	// Repeated is set if an earlier offer has not been shown.
	Repeated bool
	// Reused is set if the refresh token was spent. The session has ended, and no token is issued.
	Reused bool
	// Binds is set if the caller must wait as for a Revoke.
	Binds bool
}

// Refresh issues an access token for a refresh token, whose MAC the proposer has checked. If that token is spent, the
// session ends: this is a change, so the result has Grant.Reused, and no error. It needs a time.
type Refresh struct {
	User, Session string
	Secret        KeyID
	Number        uint64
	// Candidate and TokenID are as in Issue.
	Candidate *Candidate
	TokenID   string
}

func (op Refresh) check() *Refusal {
	if op.Number == 0 {
		return invalid("number", "must not be 0")
	}
	return Issue{User: op.User, Session: op.Session, Candidate: op.Candidate, TokenID: op.TokenID}.check()
}

func (op *Refresh) fields(c *codec) {
	c.text(1, "user", &op.User)
	c.text(2, "session", &op.Session)
	nonzero(c, 3, "secret", &op.Secret)
	number(c, 4, "number", &op.Number, math.MaxUint64)
	optional(c, 5, "candidate", &op.Candidate)
	c.text(6, "token_id", &op.TokenID)
}

func (op Refresh) apply(d *draft, r *Result) *Refusal {
	t, refusal := d.liveDetail(op.User, op.Session, op.Secret)
	if refusal != nil {
		return refusal
	}
	if t.Device.Bound {
		return &Refusal{Code: CodeNoProof, Message: "the session is bound to a device, and refreshes only with a proof"}
	}
	s, _ := d.session(op.User, op.Session)
	r.Grant = t.show(op.Number, d.now)
	switch {
	case r.Grant.Reused:
		d.revokeFor(s, audit.RefreshReused)
		r.Ended = 1
	case op.Candidate == nil && s.NeedsKey(millis(d.now)):
		return needCandidate()
	default:
		d.grant(t, op.Candidate, op.TokenID, r)
	}
	return nil
}

// liveDetail returns the session with a secret, unless it has ended.
func (d *draft) liveDetail(user, session string, secret KeyID) (*detail, *Refusal) {
	switch t := refreshable(d.details, nameOf(user, session)); {
	case t == nil || t.Secret != secret:
		return nil, logInAgain("the session has ended")
	case t.pastLimit(d.now) && t.limitReason() == audit.Idle:
		return nil, logInAgain("the session was idle for too long")
	case t.pastLimit(d.now):
		return nil, logInAgain("the session has reached its maximum age")
	default:
		return t, nil
	}
}

// show decides about the refresh token with a number.
func (s *RefreshState) show(number uint64, now int64) *Grant {
	s.Offered = min(s.Offered, now) // a recovery can have dated it ahead
	quiet := now-s.Offered > QuietAfter.Milliseconds()
	current, offered := number == s.Current, s.FirstOffer <= number && number <= s.LastOffer
	switch {
	case current && !s.Received:
		return s.offer(now)
	case offered && quiet:
		s.Current, s.FirstOffer, s.Received = number, s.LastOffer+1, false
		return s.offer(now)
	case offered:
		s.Received = true
		return &Grant{}
	case current && !quiet:
		return &Grant{}
	}
	return &Grant{Reused: true, Binds: true}
}

// offer never gives out a number twice. If a thief and the owner got the same number, neither would ever present a spent token.
func (s *RefreshState) offer(now int64) *Grant {
	s.LastOffer++
	s.Offered = now
	return &Grant{Offer: s.LastOffer, Repeated: s.LastOffer > s.FirstOffer}
}

// grant stores t, and issues an access token that expires within the session's limits.
func (d *draft) grant(t *detail, c *Candidate, tokenID string, r *Result) {
	t.Renewed = d.now
	d.putDetail(t)
	r.Grant.State = t.RefreshState
	var old *Session
	if stored, ok := d.sessions.Get(t.name); ok {
		old = stored.unpack()
	}
	if old != nil && !old.live(d.now) {
		d.makeDormant(old, audit.Expiry)
		old = nil
	}
	var s Session
	switch {
	case old == nil:
		s = d.firstKey(splitName(t.name), *c)
		s.Started = t.Started
	case old.rotates(d.now):
		s = d.rotated(old, *c, audit.Expiry)
	default:
		s = *old
	}
	ttl := min(t.TTL, d.settings.MaxTTL, cmp.Or(d.callerLimits().MaxTTL, t.TTL))
	d.issue(old, &s, min(d.expiry(ttl), t.Until()), tokenID, r)
}

// makeDormant deletes the keys of a session that can refresh, which is dormant afterwards.
func (d *draft) makeDormant(s *Session, why audit.Reason) {
	d.dropKeys(s)
	d.endEarly(s, nil)
	for _, k := range s.signingKeys() {
		d.auditDeleted(s, k, why)
	}
}

func logInAgain(why string) *Refusal {
	return &Refusal{Code: CodeSessionEnded, Message: why + ": the user has to log in again"}
}
