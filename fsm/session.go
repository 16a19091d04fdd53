package fsm

import (
	"math"
	"strings"
	"time"
)

// Session is one login of a user, with its own key. Each user can have one session without an id, the unnamed one. A Session
// is built on demand, and shares its sealed keys with the View.
type Session struct {
	// name is the user, and for a named session also a NUL and the session's id. This takes less memory than two strings, and
	// orders sessions by user and then by id, as no name has control characters.
	name string
	// Active signs new tokens. It is zero in a dormant session, as is LastExpiry.
	Active Key
	// Old is the key before Active, as long as it has live tokens; nil if there is none.
	Old *Key
	// Started is when the session began, and Renewed when its newest token was issued, in milliseconds since the Unix epoch.
	Started, Renewed int64
	// LastExpiry is when the last token of the session expires, in milliseconds since the Unix epoch.
	LastExpiry int64
}

// Key is a key of a session.
type Key struct {
	ID KeyID
	// Sealed is the key material, encrypted with a master key.
	Sealed []byte
	// Created is in milliseconds since the Unix epoch.
	Created int64
	// Earliest and Latest are the earliest and latest expiry of its tokens, in seconds since the Unix epoch; 0 if it has none.
	Earliest, Latest int64
}

// nameOf returns Session.name.
func nameOf(user, session string) string {
	if session == "" {
		return user
	}
	return user + "\x00" + session
}

func splitName(name string) SessionName {
	user, id, _ := strings.Cut(name, "\x00")
	return SessionName{user, id}
}

// User returns the user's name.
func (s *Session) User() string { return splitName(s.name).User }

// ID returns the session's id; empty for the unnamed session.
func (s *Session) ID() string { return splitName(s.name).Session }

// Dormant reports whether the session has no signing key until its next refresh.
func (s *Session) Dormant() bool { return s.Active.ID.IsZero() }

func (s *Session) named() bool { return strings.IndexByte(s.name, 0) >= 0 }

// Key returns the session's active or old key if it has the id, and nil otherwise.
func (s *Session) Key(id KeyID) *Key {
	switch {
	case s.Dormant():
	case s.Active.ID == id:
		return &s.Active
	case s.Old != nil && s.Old.ID == id:
		return s.Old
	}
	return nil
}

// keys returns the number of the session's signing keys.
func (s *Session) keys() int { return len(s.signingKeys()) }

func (s *Session) signingKeys() []*Key {
	switch {
	case s.Dormant():
		return nil
	case s.Old == nil:
		return []*Key{&s.Active}
	}
	return []*Key{&s.Active, s.Old}
}

// live reports whether a token of the key can be valid at now, in milliseconds. A key that is nil has none.
func (k *Key) live(now int64) bool { return k != nil && k.Latest*1000 > now }

// live reports whether a token of the session can be valid at now, in milliseconds.
func (s *Session) live(now int64) bool { return s.Active.live(now) || s.Old.live(now) }

// NeedsKey reports whether an Issue at now needs a candidate: the active key is due for rotation, or the session has ended.
func (s *Session) NeedsKey(now time.Time) bool {
	ms := now.UnixMilli()
	return s.rotates(ms) || s.named() && !s.live(ms)
}

func (k *Key) fields(c *codec) {
	nonzero(c, 1, "id", &k.ID)
	c.bytes(2, "sealed", &k.Sealed)
	number(c, 3, "created_ms", &k.Created, math.MaxInt64)
	number(c, 4, "earliest", &k.Earliest, math.MaxInt64)
	number(c, 5, "latest", &k.Latest, math.MaxInt64)
}

// sessionName is for fields 1 and 2 of a record in a snapshot.
func (c *codec) sessionName(name *string) {
	user, id, _ := strings.Cut(*name, "\x00")
	c.text(1, "user", &user)
	c.text(2, "session", &id)
	if c.reading {
		*name = nameOf(user, id)
		if strings.IndexByte(user, 0) >= 0 {
			c.fail("user has a control character")
		}
	}
}

func (s *Session) fields(c *codec) {
	c.sessionName(&s.name)
	c.message(3, "active", &s.Active)
	optional(c, 4, "old", &s.Old)
	number(c, 5, "started_ms", &s.Started, math.MaxInt64)
	number(c, 6, "renewed_ms", &s.Renewed, math.MaxInt64)
	number(c, 7, "last_expiry_ms", &s.LastExpiry, math.MaxInt64)
}

// MaxSessions is the highest number of sessions of a user. If there would be more, the least recently renewed one ends.
const MaxSessions = 1000

// session returns a session to change.
func (d *draft) session(user, id string) (*Session, bool) { return d.find(new(Session), user, id) }

func (d *draft) find(to *Session, user, id string) (*Session, bool) {
	return d.directory().get(to, nameOf(user, id))
}

// sessionsOf returns the sessions of a user, ordered by id.
func (d *draft) sessionsOf(user string) []*Session { return d.directory().ofUser(user) }
