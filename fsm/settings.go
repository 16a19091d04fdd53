package fsm

import (
	"cmp"
	"time"

	"github.com/keyquorum/keyquorum/internal/audit"
	"github.com/keyquorum/keyquorum/internal/identity"
)

// Mode says what happens to a key when it is rotated.
type Mode uint8

const (
	// Overlap keeps a rotated key for verification until its last token has expired.
	Overlap Mode = iota + 1
	// Strict deletes a rotated key immediately, which makes its tokens invalid.
	Strict
)

func (m Mode) String() string {
	switch m {
	case Overlap:
		return "overlap"
	case Strict:
		return "strict"
	}
	return "unknown"
}

// DefaultSettings returns the settings of a cluster that is founded without any.
func DefaultSettings() Settings {
	return Settings{
		Mode:         Overlap,
		Issuer:       "keyquorum",
		MinTTL:       time.Second,
		DefaultTTL:   900 * time.Second,
		MaxTTL:       24 * time.Hour,
		WantedVoters: 5,
		MaxStaleness: 5 * time.Second,
		AuditIssued:  true,
		Leases:       true,
	}
}

// Settings are the settings of the cluster. They are the same on every node.
type Settings struct {
	Mode Mode
	// ForgetAfter is how long an unnamed session without valid tokens is kept; zero means for ever.
	ForgetAfter time.Duration
	// Issuer is the iss of tokens: 1 to 256 bytes.
	Issuer string
	// MinTTL, DefaultTTL and MaxTTL are the limits and the default of a token's lifetime, in whole milliseconds.
	MinTTL, DefaultTTL, MaxTTL time.Duration
	// WantedVoters is the number of voters that the cluster grows to. It is odd.
	WantedVoters int
	// LeaderRegion is the preferred region of the leader; empty for none.
	LeaderRegion string
	// MaxStaleness is how old the state of a node can be for it to verify tokens. It cannot be changed after the founding.
	MaxStaleness time.Duration
	// AuditIssued makes an audit record for each issued token.
	AuditIssued bool
	// Leases lets callers verify tokens from their own memory.
	Leases bool
	// MaxSession limits the lifetime of new sessions that can refresh; zero means DefaultMaxSession. This setting and
	// the following ones are zero in format 1.
	MaxSession time.Duration
	// SessionsPerUser limits the sessions of one user; zero means MaxSessions.
	SessionsPerUser int
	// AdoptUntil is the deadline for adopting legacy tokens; zero if adoption was never opened.
	AdoptUntil time.Time
}

// DefaultMaxSession is the default of Settings.MaxSession.
const DefaultMaxSession = 30 * 24 * time.Hour

// SessionLifetime returns MaxSession, or its default.
func (s Settings) SessionLifetime() time.Duration { return cmp.Or(s.MaxSession, DefaultMaxSession) }

// SessionLimit returns SessionsPerUser, or its default.
func (s Settings) SessionLimit() int { return cmp.Or(s.SessionsPerUser, MaxSessions) }

func (s *Settings) check() *Refusal {
	if s.Mode != Overlap && s.Mode != Strict {
		return invalid("mode", "must be OVERLAP or STRICT")
	}
	if r := cmp.Or(
		checkOptionalDuration("forgetAfter", s.ForgetAfter, MaxForgetAfter),
		checkOptionalDuration("maxSession", s.MaxSession, MaxSessionLifetime),
		checkSessionLimit(s.SessionLimit()), checkTime("adoptUntil", s.AdoptUntil),
	); r != nil {
		return r
	}
	if err := identity.CheckName(s.Issuer); err != nil {
		return invalid("issuer", "%v", err)
	}
	if r := s.checkLifetimes(); r != nil {
		return r
	}
	if s.WantedVoters < 1 || s.WantedVoters > MaxWantedVoters || s.WantedVoters%2 == 0 {
		return invalid("wantedVoters", "must be odd, from 1 to %d", MaxWantedVoters)
	}
	return cmp.Or(checkText("leaderRegion", s.LeaderRegion, false), checkDuration("maxStaleness", s.MaxStaleness, MaxStalenessLimit))
}

func (s *Settings) fields(c *codec) {
	c.mode(1, "mode", &s.Mode)
	c.duration(2, "forget_after_ms", &s.ForgetAfter)
	c.text(3, "issuer", &s.Issuer)
	c.duration(4, "min_ttl_ms", &s.MinTTL)
	c.duration(5, "default_ttl_ms", &s.DefaultTTL)
	c.duration(6, "max_ttl_ms", &s.MaxTTL)
	c.count(8, "wanted_voters", &s.WantedVoters)
	c.text(9, "leader_region", &s.LeaderRegion)
	c.duration(10, "max_staleness_ms", &s.MaxStaleness)
	c.bool(30, "audit_issued", &s.AuditIssued)
	c.bool(31, "leases", &s.Leases)
	c.duration(32, "max_session_ms", &s.MaxSession)
	c.count(33, "sessions_per_user", &s.SessionsPerUser)
	c.time(34, "adopt_until_ms", &s.AdoptUntil)
}

// UpdateSettings changes the settings that are not nil: all of them, or none.
type UpdateSettings struct {
	Mode         *Mode
	ForgetAfter  *time.Duration
	Issuer       *string
	MinTTL       *time.Duration
	DefaultTTL   *time.Duration
	MaxTTL       *time.Duration
	WantedVoters *int
	LeaderRegion *string
	AuditIssued  *bool
	Leases       *bool
	// These need format 2, and cannot be set to zero.
	MaxSession      *time.Duration
	SessionsPerUser *int
	AdoptUntil      *time.Time
}

// check checks each field by itself. It takes missing fields from valid settings.
func (op UpdateSettings) check() *Refusal {
	switch {
	case op.MaxSession != nil && *op.MaxSession == 0:
		return checkDuration("maxSession", 0, MaxSessionLifetime)
	case op.SessionsPerUser != nil && *op.SessionsPerUser == 0:
		return checkSessionLimit(0)
	case op.AdoptUntil != nil && op.AdoptUntil.IsZero():
		return invalid("adoptUntil", "cannot be removed: to end adoption, set it to the present time")
	}
	s := DefaultSettings().With(op)
	if op.MinTTL == nil {
		s.MinTTL = MinLifetime
	}
	if op.MaxTTL == nil {
		s.MaxTTL = MaxLifetime
	}
	if op.DefaultTTL == nil {
		s.DefaultTTL = s.MinTTL
	}
	return s.check()
}

func (op *UpdateSettings) fields(c *codec) {
	optionalField(c, 1, "mode", &op.Mode, (*codec).mode)
	optionalField(c, 2, "forget_after_ms", &op.ForgetAfter, (*codec).duration)
	optionalField(c, 3, "issuer", &op.Issuer, (*codec).text)
	optionalField(c, 4, "min_ttl_ms", &op.MinTTL, (*codec).duration)
	optionalField(c, 5, "default_ttl_ms", &op.DefaultTTL, (*codec).duration)
	optionalField(c, 6, "max_ttl_ms", &op.MaxTTL, (*codec).duration)
	optionalField(c, 8, "wanted_voters", &op.WantedVoters, (*codec).count)
	optionalField(c, 9, "leader_region", &op.LeaderRegion, (*codec).text)
	optionalField(c, 30, "audit_issued", &op.AuditIssued, (*codec).bool)
	optionalField(c, 31, "leases", &op.Leases, (*codec).bool)
	optionalField(c, 32, "max_session_ms", &op.MaxSession, (*codec).duration)
	optionalField(c, 33, "sessions_per_user", &op.SessionsPerUser, (*codec).count)
	optionalField(c, 34, "adopt_until_ms", &op.AdoptUntil, (*codec).time)
	if op.AdoptUntil != nil && op.AdoptUntil.IsZero() {
		c.fail("adopt_until_ms is 0")
	}
}

func (op UpdateSettings) apply(d *draft, r *Result) *Refusal {
	next := d.settings.With(op)
	if refusal := cmp.Or(next.check(), d.checkDeadline(next.AdoptUntil)); refusal != nil {
		return refusal
	}
	if changes := settingsChanges(&d.settings, &next); len(changes) > 0 {
		d.audit(audit.Record{Kind: audit.SettingsChanged, Changes: changes})
	}
	if next.Mode != d.settings.Mode || next.Issuer != d.settings.Issuer {
		d.endAll()
	}
	d.settings = next
	r.Settings = next
	return nil
}

// Limits of the settings. Durations are in whole milliseconds.
const (
	// MinLifetime and MaxLifetime limit the lifetimes of tokens. Expiries are in whole seconds.
	MinLifetime = time.Second
	MaxLifetime = 366 * 24 * time.Hour
	// MaxForgetAfter is the highest Settings.ForgetAfter.
	MaxForgetAfter = 10 * MaxLifetime
	// MaxSessionLifetime is the highest Settings.MaxSession.
	MaxSessionLifetime = 10 * MaxLifetime
	// MaxWantedVoters is the highest Settings.WantedVoters. More voters make commits slower.
	MaxWantedVoters = 9
	// MaxStalenessLimit is the highest Settings.MaxStaleness. A revocation during a partition takes up to 5/4 of it.
	MaxStalenessLimit = 20 * time.Second
)

// Validate returns a *Refusal if a cluster cannot have these settings.
func (s Settings) Validate() error {
	if r := s.check(); r != nil {
		return r
	}
	return nil
}

func (s *Settings) checkLifetimes() *Refusal {
	if r := checkDuration("minTtl", s.MinTTL, MaxLifetime); r != nil {
		return r
	}
	if r := checkDuration("maxTtl", s.MaxTTL, MaxLifetime); r != nil {
		return r
	}
	if s.MinTTL > s.MaxTTL {
		return invalid("maxTtl", "must not be below minTtl, which is %s", inSeconds(s.MinTTL))
	}
	if s.DefaultTTL < s.MinTTL || s.DefaultTTL > s.MaxTTL {
		return invalid("defaultTtl", "must be from minTtl to maxTtl, %s to %s", inSeconds(s.MinTTL), inSeconds(s.MaxTTL))
	}
	return checkDuration("defaultTtl", s.DefaultTTL, MaxLifetime)
}

func checkSessionLimit(n int) *Refusal {
	if n < 1 || n > MaxSessions {
		return invalid("sessionsPerUser", "must be from 1 to %d", MaxSessions)
	}
	return nil
}

// checkOptionalDuration also accepts zero.
func checkOptionalDuration(field string, d, most time.Duration) *Refusal {
	if d == 0 {
		return nil
	}
	return checkDuration(field, d, most)
}

// checkDuration checks that d is from 1 s to most, and in whole milliseconds.
func checkDuration(field string, d, most time.Duration) *Refusal {
	if d < MinLifetime || d > most {
		return invalid(field, "must be from %s to %s", inSeconds(MinLifetime), inSeconds(most))
	}
	if d%time.Millisecond != 0 {
		return invalid(field, "must be in whole milliseconds")
	}
	return nil
}

// With returns the settings after op, without checking them.
func (s Settings) With(op UpdateSettings) Settings {
	set(&s.Mode, op.Mode)
	set(&s.ForgetAfter, op.ForgetAfter)
	set(&s.Issuer, op.Issuer)
	set(&s.MinTTL, op.MinTTL)
	set(&s.DefaultTTL, op.DefaultTTL)
	set(&s.MaxTTL, op.MaxTTL)
	set(&s.WantedVoters, op.WantedVoters)
	set(&s.LeaderRegion, op.LeaderRegion)
	set(&s.AuditIssued, op.AuditIssued)
	set(&s.Leases, op.Leases)
	set(&s.MaxSession, op.MaxSession)
	set(&s.SessionsPerUser, op.SessionsPerUser)
	set(&s.AdoptUntil, op.AdoptUntil)
	return s
}

func set[T any](field *T, to *T) {
	if to != nil {
		*field = *to
	}
}
