package fsm

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/keyquorum/keyquorum/internal/audit"
	"github.com/keyquorum/keyquorum/internal/identity"
)

// APIToken describes a token that identifies a caller. The token itself is not in the state.
type APIToken struct {
	ID string
	// Name tells people what the token is for. It can be empty.
	Name string
	// Roles are sorted, without duplicates. The package rpc defines what they allow.
	Roles []string
	// Hash is the SHA-256 of the token. It is empty once the token was revoked. The record stays, so that the
	// tokens that it created can still be found.
	Hash []byte
	// Expires is in whole milliseconds; zero means never.
	Expires time.Time
	// Created is the log's time at the creation; zero if it was not known.
	Created time.Time
	// Creator is the actor that created the token.
	Creator string
	Limits  Limits
}

// keepExpired is the longest that an expired API token is protected from removal when the table is full.
const keepExpired = 30 * 24 * time.Hour

// Limits say what an API token can be used for. A limit that is not set restricts nothing. The package rpc enforces them, except for
// the lifetime of tokens that are issued without one.
type Limits struct {
	// Users and UserPrefixes restrict it to users with one of these names, or whose names begin with one of these prefixes.
	Users, UserPrefixes []string
	// Audiences restricts the audiences of issued tokens. If it is set, each issued token must name an audience.
	Audiences []string
	// MaxTTL is the longest lifetime of an issued token, in whole milliseconds.
	MaxTTL time.Duration
	// MaxSession is the longest lifetime of a session that can refresh. With MaxTTL and without MaxSession, no such
	// session can begin. It needs format 2, and Login enforces it.
	MaxSession time.Duration
}

// IsZero reports whether there is no limit.
func (l *Limits) IsZero() bool {
	return len(l.Users)+len(l.UserPrefixes)+len(l.Audiences) == 0 && l.MaxTTL == 0 && l.MaxSession == 0
}

func (l *Limits) check() *Refusal {
	size := 0
	for _, list := range []struct {
		field string
		names []string
	}{{"limits.users", l.Users}, {"limits.userPrefixes", l.UserPrefixes}, {"limits.audiences", l.Audiences}} {
		if len(list.names) > maxLimitNames {
			return invalid(list.field, "must not have more than %d entries", maxLimitNames)
		}
		for i, name := range list.names {
			if r := checkName(fmt.Sprintf("%s[%d]", list.field, i), name); r != nil {
				return r
			}
			if size += len(name); size > maxLimitBytes {
				return invalid("limits", "must not have more than %d bytes of names in total", maxLimitBytes)
			}
		}
	}
	return cmp.Or(
		checkOptionalDuration("limits.maxTtl", l.MaxTTL, MaxLifetime),
		checkOptionalDuration("limits.maxSession", l.MaxSession, MaxSessionLifetime),
	)
}

// check returns a refusal if no state would accept the token.
func (t *APIToken) check() *Refusal {
	switch {
	case len(t.Hash) != hashLen && !t.revoked():
		return invalid("hash", "must have %d bytes", hashLen)
	case len(t.Roles) == 0 || len(t.Roles) > maxRoles:
		return invalid("roles", "must have 1 to %d entries", maxRoles)
	case !t.Expires.IsZero() && (t.Expires.UnixMilli() <= 0 || t.Expires.UnixMilli() > maxTime):
		return invalid("expires", "is out of range")
	case t.Expires.Nanosecond()%int(time.Millisecond) != 0:
		return invalid("expires", "must be in whole milliseconds")
	}
	for i, role := range t.Roles {
		if role == "" || len(role) > maxRole {
			return invalid("roles", "must have 1 to %d bytes each", maxRole)
		}
		if i > 0 && role <= t.Roles[i-1] {
			return invalid("roles", "must be sorted, without duplicates")
		}
		if r := checkText("roles", role, true); r != nil {
			return r
		}
	}
	for _, role := range []identity.Role{identity.Operator, identity.Auditor, identity.Node} {
		if slices.Contains(t.Roles, string(role)) && !t.Limits.IsZero() {
			return invalid("limits", "cannot be set for an API token with the role %s: it could get around them", role)
		}
	}
	return cmp.Or(checkText("id", t.ID, true), checkText("name", t.Name, false), checkText("creator", t.Creator, false), t.Limits.check())
}

func (t *APIToken) fields(c *codec) {
	c.text(1, "id", &t.ID)
	c.text(2, "name", &t.Name)
	c.texts(3, "roles", &t.Roles)
	c.bytes(4, "hash", &t.Hash)
	c.time(5, "expires_ms", &t.Expires)
	c.time(6, "created_ms", &t.Created)
	c.text(7, "creator", &t.Creator)
	c.texts(8, "users", &t.Limits.Users)
	c.texts(9, "user_prefixes", &t.Limits.UserPrefixes)
	c.texts(10, "audiences", &t.Limits.Audiences)
	c.duration(11, "max_ttl_ms", &t.Limits.MaxTTL)
	c.duration(12, "max_session_ms", &t.Limits.MaxSession)
}

// PutAPIToken adds a token. The entry determines Created and Creator. If there are MaxAPITokens already, it removes the
// token that ended first, among those that created no others. If there is no such token, the operation is refused.
type PutAPIToken struct{ Token APIToken }

func (op PutAPIToken) check() *Refusal {
	if op.Token.revoked() {
		return invalid("hash", "must have %d bytes", hashLen)
	}
	return op.Token.check()
}

func (op *PutAPIToken) fields(c *codec) { c.message(1, "token", &op.Token) }

// apply is stricter than checkCaller. In an entry without a time, checkCaller accepts a caller that has expired by the log's time,
// because that time can be ahead. But the clocks may be behind instead, and an expired API token must never create a new one.
func (op PutAPIToken) apply(d *draft, _ *Result) *Refusal {
	if i, _, found := d.caller(); found && d.apiTokens[i].expiredAt(d.now) {
		return &Refusal{Code: CodeUnknownCaller, Message: "the API token has expired, by the log's time: use another one, or a client certificate"}
	}
	t := op.Token
	if _, found := findAPIToken(d.apiTokens, t.ID); found {
		return &Refusal{Code: CodeAPITokenExists, Field: "id", Message: "there is an API token with this id already"}
	}
	if len(d.apiTokens) >= MaxAPITokens && !d.forgetAPIToken() {
		return &Refusal{Code: CodeTooManyAPITokens, Message: "the cluster has reached its limit of API tokens: revoke those that are not needed"}
	}
	t.Created, t.Creator = millis(d.now), d.trail.origin.Actor
	i, _ := findAPIToken(d.apiTokens, t.ID)
	d.replaceAPITokens(slices.Insert(slices.Clone(d.apiTokens), i, t))
	d.audit(audit.Record{Kind: audit.APITokenMade, Subject: t.ID, Changes: differing(nil, t.values())})
	return nil
}

// RevokeAPIToken revokes a token. AndMade also revokes those that it made, and all that they made in turn. A revoked token is still known
// as their creator.
type RevokeAPIToken struct {
	ID      string
	AndMade bool
}

func (op RevokeAPIToken) check() *Refusal { return checkText("id", op.ID, true) }

func (op *RevokeAPIToken) fields(c *codec) {
	c.text(1, "id", &op.ID)
	c.bool(2, "and_made", &op.AndMade)
}

func (op RevokeAPIToken) apply(d *draft, r *Result) *Refusal {
	i, found := findAPIToken(d.apiTokens, op.ID)
	if !found {
		return &Refusal{Code: CodeUnknownAPIToken, Field: "id", Message: "there is no API token with this id"}
	}
	r.Made = d.madeBy(op.ID)
	ended := d.apiTokens[i : i+1 : i+1]
	if op.AndMade {
		ended = append(ended, r.Made...)
	}
	all := slices.Clone(d.apiTokens)
	for _, t := range ended {
		if i, _ := findAPIToken(all, t.ID); !t.revoked() {
			all[i].Hash, all[i].Expires = nil, millis(d.now)
			d.audit(audit.Record{Kind: audit.APITokenRevoked, Subject: t.ID})
		}
	}
	d.replaceAPITokens(all)
	r.Made = slices.DeleteFunc(r.Made, func(t APIToken) bool { return t.revoked() })
	return nil
}

// MaxAPITokens is the highest number of API tokens in a cluster.
const MaxAPITokens = 1024

// Limits of an API token.
const (
	hashLen  = 32
	maxRoles = 8
	maxRole  = 32
	// maxLimitNames limits the names in each list of Limits, and maxLimitBytes their total length. Both are low because
	// all tokens are hashed after each change of one, while other writes wait.
	maxLimitNames = 16
	maxLimitBytes = 2048
)

// APIToken returns the token with the id.
func (v *View) APIToken(id string) (APIToken, bool) {
	i, ok := findAPIToken(v.apiTokens, id)
	if !ok || v.apiTokens[i].revoked() {
		return APIToken{}, false
	}
	return v.apiTokens[i], true
}

// APITokens returns all tokens, ordered by ID.
func (v *View) APITokens() []APIToken {
	return slices.DeleteFunc(slices.Clone(v.apiTokens), func(t APIToken) bool { return t.revoked() })
}

func findAPIToken(tokens []APIToken, id string) (int, bool) {
	return slices.BinarySearchFunc(tokens, id, func(t APIToken, id string) int { return cmp.Compare(t.ID, id) })
}

// apiTokenActor is the prefix of Origin.Actor if the caller authenticated with an API token. The token's id follows.
const apiTokenActor = "token:"

// APITokenActor returns the Origin.Actor of a caller that authenticated with an API token.
func APITokenActor(id string) string { return apiTokenActor + id }

// caller returns the index of the API token that the present command comes from. used reports whether the caller
// used an API token, and found whether the state has that token.
func (d *draft) caller() (i int, used, found bool) {
	id, used := strings.CutPrefix(d.trail.origin.Actor, apiTokenActor)
	if used {
		i, found = findAPIToken(d.apiTokens, id)
	}
	return i, used, found
}

// defaultTTL returns the lifetime of a token that is issued without one.
func (d *draft) defaultTTL() time.Duration {
	return min(d.settings.DefaultTTL, cmp.Or(d.callerLimits().MaxTTL, MaxLifetime))
}

// callerLimits returns the limits of the API token that the present command comes from, if any.
func (d *draft) callerLimits() Limits {
	if i, _, found := d.caller(); found {
		return d.apiTokens[i].Limits
	}
	return Limits{}
}

// checkCaller refuses a command if it comes from an API token that was revoked or has expired. The order of the log
// decides this, no matter which node forwarded the command, or how late.
func (d *draft) checkCaller() *Refusal {
	i, used, found := d.caller()
	switch {
	case !used:
		return nil
	case !found || d.apiTokens[i].revoked():
		return &Refusal{Code: CodeUnknownCaller, Message: "the API token does not exist, or was revoked: use another one, or a client certificate"}
	case d.expired(&d.apiTokens[i]):
		return &Refusal{Code: CodeUnknownCaller, Message: "the API token has expired: use another one, or a client certificate"}
	}
	return nil
}

func (t *APIToken) revoked() bool { return len(t.Hash) == 0 }

// expired reports whether the token has expired. In an entry without a time none has, because the log's time can be ahead: an operator may
// need an API token to set it back.
func (d *draft) expired(t *APIToken) bool { return d.timed && t.expiredAt(d.now) }

func (t *APIToken) expiredAt(now int64) bool {
	return !t.Expires.IsZero() && t.Expires.UnixMilli() <= now
}

// forgetAPIToken removes the token that ended first, and returns false if none can be removed. It keeps tokens that created
// others, so that the tokens that a thief created with a stolen one can always be found.
//
// The log's time can be ahead. So after its expiry, a token is kept for the length of its lifetime, but at most for keepExpired.
func (d *draft) forgetAPIToken() bool {
	made := make(map[string]bool) // by the actor that made a token
	for i := range d.apiTokens {
		made[d.apiTokens[i].Creator] = true
	}
	ended := slices.DeleteFunc(slices.Clone(d.apiTokens), func(t APIToken) bool {
		expiredLongAgo := d.expired(&t) && d.now-t.Expires.UnixMilli() >= min(t.Expires.Sub(t.Created), keepExpired).Milliseconds()
		return !expiredLongAgo && !t.revoked() || made[APITokenActor(t.ID)]
	})
	if len(ended) == 0 {
		return false
	}
	first := slices.MinFunc(ended, func(a, b APIToken) int { return a.Expires.Compare(b.Expires) })
	d.replaceAPITokens(slices.DeleteFunc(slices.Clone(d.apiTokens), func(t APIToken) bool { return t.ID == first.ID }))
	d.audit(audit.Record{Kind: audit.APITokenForgotten, Subject: first.ID})
	return true
}

// madeBy returns the tokens that an API token made, and all that they made in turn.
func (d *draft) madeBy(id string) (made []APIToken) {
	for next := 0; ; next++ {
		actor := APITokenActor(id)
		for i := range d.apiTokens {
			if d.apiTokens[i].Creator == actor {
				made = append(made, d.apiTokens[i])
			}
		}
		if next == len(made) {
			return made
		}
		id = made[next].ID
	}
}

func (d *draft) replaceAPITokens(all []APIToken) { d.apiTokens, d.tokensHash = all, 0 }

// values returns the token's fields for its audit record.
func (t *APIToken) values() []audit.Change {
	return []audit.Change{
		{Name: "name", To: t.Name},
		{Name: "roles", To: strings.Join(t.Roles, ",")},
		{Name: "expires", To: timeText(t.Expires, time.RFC3339)},
		{Name: "users", To: quoted(t.Limits.Users)},
		{Name: "userPrefixes", To: quoted(t.Limits.UserPrefixes)},
		{Name: "audiences", To: quoted(t.Limits.Audiences)},
		{Name: "maxTtl", To: limitText(t.Limits.MaxTTL)},
		{Name: "maxSession", To: limitText(t.Limits.MaxSession)},
	}
}

func limitText(d time.Duration) string {
	if d == 0 {
		return ""
	}
	return inSeconds(d)
}

// quoted returns the names in quotation marks, since they can have commas. strconv.Quote would depend on the version of Go, and audit
// records must be the same on all nodes.
func quoted(names []string) string {
	var all []string
	for _, name := range names {
		all = append(all, `"`+strings.NewReplacer(`\`, `\\`, `"`, `\"`).Replace(name)+`"`)
	}
	return strings.Join(all, ",")
}

// checkAPITokens checks the tokens of a snapshot.
func (h *head) checkAPITokens() error {
	if len(h.apiTokens) > MaxAPITokens {
		return invalid("apiTokens", "there are more than %d", MaxAPITokens)
	}
	for i := range h.apiTokens {
		if r := h.apiTokens[i].check(); r != nil {
			return r
		}
		if i > 0 && h.apiTokens[i].ID <= h.apiTokens[i-1].ID {
			return invalid("apiTokens", "are out of order")
		}
	}
	return nil
}
