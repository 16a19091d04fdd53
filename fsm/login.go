package fsm

import (
	"cmp"
	"fmt"
	"math"
	"time"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/keyquorum/keyquorum/internal/audit"
)

// Login begins a named session that can refresh, and issues its first tokens. It replaces a session with the same id,
// unless it repeats the Login that began that session. It needs a time.
type Login struct {
	User, Session string
	// TTL is as in Issue, for all access tokens of the session.
	TTL time.Duration
	// Idle is as in RefreshState. Max is the session's lifetime; zero means the longest that the caller can have.
	Idle, Max time.Duration
	Label     string
	// Request is the same in all attempts of one login; with 0, none counts as a repeat. A repeat keeps the stored
	// claims, so Request must also depend on the audience.
	Request uint64
	// Secret and Claims are for the RefreshState, and Candidate is a signing key.
	Secret    Candidate
	Claims    []byte
	Candidate Candidate
	TokenID   string
	// LegacyExpires is the expiry of the legacy token that is adopted; zero for an ordinary login.
	LegacyExpires time.Time
	// Order, if set, is from NextOrder or 0. Only a session from before it is replaced; for any other, the refusal has
	// CodeNewerSession. It needs format 3.
	Order *uint64
	// DeviceKey, if set, binds the session at once. It needs format 3.
	DeviceKey []byte
}

func (op Login) check() *Refusal {
	if op.Session == "" {
		return invalid("session", "must not be empty")
	}
	if op.adopts() && len(op.DeviceKey) != 0 {
		return invalid("key", "must be empty in an adoption")
	}
	return cmp.Or(
		checkDeviceKey(op.DeviceKey),
		Issue{User: op.User, Session: op.Session, Candidate: &op.Candidate, TokenID: op.TokenID, Label: &op.Label}.check(),
		checkOptionalDuration("idle", roundUp(op.Idle), MaxSessionLifetime),
		checkOptionalDuration("max", roundUp(op.Max), MaxSessionLifetime),
		op.Secret.check("secret"), checkClaims(op.Claims), checkTime("legacyExpiresAt", op.LegacyExpires),
	)
}

func (op *Login) fields(c *codec) {
	c.text(1, "user", &op.User)
	c.text(2, "session", &op.Session)
	c.roundedDuration(3, "ttl_ms", &op.TTL)
	c.roundedDuration(4, "idle_ms", &op.Idle)
	c.roundedDuration(5, "max_ms", &op.Max)
	c.text(6, "label", &op.Label)
	c.fixed64(7, "request", &op.Request)
	c.message(8, "secret", &op.Secret)
	c.bytes(9, "claims", &op.Claims)
	c.message(10, "candidate", &op.Candidate)
	c.text(11, "token_id", &op.TokenID)
	c.time(12, "legacy_expires_ms", &op.LegacyExpires)
	optionalField(c, 13, "order", &op.Order, func(c *codec, n protowire.Number, name string, order *uint64) {
		number(c, n, name, order, math.MaxUint64)
	})
	c.bytes(14, "device_key", &op.DeviceKey)
}

func (op Login) adopts() bool { return !op.LegacyExpires.IsZero() }

func (op Login) apply(d *draft, r *Result) *Refusal {
	t, refusal := op.detail(d)
	if refusal := cmp.Or(op.checkAdoption(d), d.checkOrder(orZero(op.Order)), refusal); refusal != nil {
		return refusal
	}
	old, exists := d.session(op.User, op.Session)
	switch stored := refreshable(d.details, t.name); {
	case op.repeats(stored) && len(stored.Device.Key) != 0: // it would issue a token without a proof
		return &Refusal{Code: CodeRegistration, Message: "this login was made before, and its session has a device's key: " +
			"log in with another request id"}
	case op.repeats(stored) && !stored.pastLimit(d.now):
		t = stored
	case exists && op.adopts():
		return logInAgain("the legacy token was already adopted, either for another audience or by a session that has ended")
	case exists && op.Order != nil && *op.Order <= orderOfSession(old, stored):
		return &Refusal{Code: CodeNewerSession, Message: "a session with this id is newer than the order number: take a new one"}
	case exists:
		d.revokeFor(old, audit.Replaced)
		r.Ended++
		t.replaced = true
		fallthrough
	default:
		d.makeRoom(op.User, r)
		t.Secret = d.newKey(op.Secret).ID
		d.audit(audit.Record{
			Kind: audit.KeyMade, Subject: op.User, Session: op.Session, KeyID: t.Secret.String(),
			Reason: op.reason(), Expires: t.Expires,
		})
		if t.Device.Bound {
			d.auditDevice(audit.SessionBound, t)
		}
	}
	r.Grant = &Grant{}
	if t.Current == 0 && !t.Received {
		r.Grant = t.offer(d.now)
	}
	r.Grant.Binds = t.replaced // also in a repeat: the first attempt may not have finished waiting
	d.grant(t, &op.Candidate, op.TokenID, r)
	return nil
}

func (op Login) repeats(t *detail) bool {
	return t != nil && op.Request != 0 && op.Request == t.request && op.adopts() == t.Adopted
}

func (op Login) reason() audit.Reason {
	if op.adopts() {
		return audit.Adoption
	}
	return audit.Login
}

// detail returns the new session, without the id of its secret.
func (op Login) detail(d *draft) (*detail, *Refusal) {
	ttl, refusal := d.settings.lifetime(cmp.Or(op.TTL, d.defaultTTL()))
	if refusal != nil {
		return nil, refusal
	}
	if op.Idle != 0 && op.Idle < 2*ttl {
		return nil, invalid("idle", "must be at least %s, twice the tokens' lifetime: raise it, or lower ttl",
			inSeconds(2*ttl))
	}
	life, refusal := d.sessionLifetime(op.Max)
	if refusal != nil {
		return nil, refusal
	}
	expires := (d.now + life.Milliseconds()) / 1000
	if op.adopts() {
		expires = min(expires, op.LegacyExpires.Unix())
	}
	return &detail{name: nameOf(op.User, op.Session), label: op.Label, RefreshState: RefreshState{
		Sealed: op.Secret.Sealed, Claims: op.Claims, Started: d.now, Expires: expires, TTL: ttl, Idle: op.Idle,
		FirstOffer: 1, Adopted: op.adopts(), request: op.Request, Order: orZero(op.Order),
		Device: Device{Key: op.DeviceKey, Bound: len(op.DeviceKey) != 0},
	}}, nil
}

// sessionLifetime refuses what the settings or the caller's API token do not allow.
func (d *draft) sessionLifetime(wanted time.Duration) (time.Duration, *Refusal) {
	limits, most := d.callerLimits(), d.settings.SessionLifetime()
	switch {
	case limits.MaxTTL != 0 && limits.MaxSession == 0:
		return 0, &Refusal{Code: CodeCallerLimit, Message: "an API token with --max-ttl cannot begin a session that " +
			"can refresh: create one that also has --max-session"}
	case limits.MaxSession != 0 && wanted > limits.MaxSession:
		return 0, &Refusal{Code: CodeCallerLimit, Field: "max", Message: fmt.Sprintf(
			"must be at most %s, the API token's max-session: ask for less, or use another API token",
			inSeconds(limits.MaxSession))}
	case wanted > most:
		return 0, invalid("max", "must be at most %s, the cluster's max-session: ask for less, or have an operator run "+
			`"keyquorum settings max-session=%s"`, inSeconds(most), inSeconds(wanted))
	}
	return min(most, cmp.Or(wanted, limits.MaxSession, most)), nil
}
