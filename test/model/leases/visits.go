package leases

import (
	"fmt"

	"github.com/keyquorum/keyquorum/test/model/explore"
)

// The main model lets a caller stop asking at any time, and has no expiry, so it cannot say that a user is served. This one can. It
// follows one browser at a front with grace, up to an outage and through it. Until then the cluster answers every call within a step of
// time, and a logout drops the verdicts of a front that has a lease, as the main model shows.

// Times of a visit, in steps. One grace is shorter than half of a token's life, and one is longer.
const (
	tokenLife             = 8
	shortGrace, longGrace = 3, 6
	idleLimit             = 2
)

// visit is the state of a browser and its front. Times are what is left, in steps.
type visit struct {
	grace  uint8 // as configured; zero before the login
	down   bool  // the outage has begun
	ended  bool  // a logout has returned before it
	busy   uint8 // until the front counts as idle
	leased bool
	basis  uint8 // of the front's grace
	token  uint8 // of the life of the browser's token
	former uint8 // of the life of the token that it has replaced
	cached uint8 // of the front's verdict on the browser's token
	queued bool  // that token waits to be verified into the cache

	// The promise is judged by the other fields, which no rule changes. A read in the outage must pass while both owed and window
	// are left. A request is owed the life of its token, unless that is from this step. If the cluster lasts for one more step, it is
	// owed the life of the browser's token then, and at least the grace or half of a new token's life, whichever is less.
	owed, window uint8
	visited      bool // in this step
}

type visits struct {
	explore.Search[visit, Action]

	off  Rule
	seen Event
}

func exploreVisits(limit int, off Rule) (Result, error) {
	m := &visits{off: off}
	m.Successors = m.successors
	r, err := m.Run(visit{}, limit)
	if err != nil {
		return Result{}, fmt.Errorf("visits: %w", err)
	}
	return Result{r, m.seen}, nil
}

func (m *visits) step(next visit, words string) { m.Step(Action{words: words}, &next) }

func (m *visits) successors(s *visit) {
	switch {
	case s.grace == 0:
		m.logIn(shortGrace, "the user logs in at a front with a short grace")
		m.logIn(longGrace, "the user logs in at a front with a long grace")
	case s.down:
		m.read(s)
		m.pass(*s)
	default:
		m.request(*s)
		m.logOut(*s)
		if s.queued {
			m.cache(*s)
		} else {
			m.pass(*s)
		}
		next := *s
		next.down, next.window = true, s.grace
		m.step(next, "the outage begins")
	}
}

func (m *visits) logIn(grace uint8, words string) {
	s := visit{grace: grace, busy: idleLimit, leased: true, basis: grace, visited: true}
	m.issue(&s)
	m.step(s, words)
}

// issue gives the browser a new token.
func (m *visits) issue(s *visit) {
	s.former, s.token, s.cached, s.queued = s.token, tokenLife, 0, m.off&GraceCachesNewTokens == 0
}

// cache verifies the browser's token in the background.
func (m *visits) cache(s visit) {
	behind := s
	s.cached, s.queued = s.token, false
	m.step(s, "the front verifies the new token into its cache")
	if s.former != 0 {
		behind.cached, behind.queued = s.former, m.off&GraceCoversWholeLife == 0
		m.step(behind, "a node that lacks the refresh finds the new token valid, for the life of the old one")
	}
}

// request serves the browser before the outage.
func (m *visits) request(s visit) {
	if s.ended {
		return
	}
	s.busy, s.leased, s.basis = idleLimit, true, s.grace
	if s.visited = true; s.token < tokenLife {
		s.owed = max(s.owed, s.token)
	}
	if s.cached == 0 {
		s.cached = s.token
	}
	due, parent := min(s.grace, tokenLife/2), s.cached
	if m.off&GraceRefreshesLate != 0 {
		due = s.grace
	}
	switch {
	case s.token == 0:
		m.issue(&s)
		m.step(s, "a request has an expired token, which the front refreshes")
	case s.token >= due, m.off&GraceRefreshesEarly != 0:
		m.step(s, "a request passes")
	case s.token > tokenLife/2:
		m.Broken(Action{words: "a request makes the front refresh early"}, "a session writes more than twice in the life of a token")
	default:
		if m.issue(&s); m.off&GraceInherits == 0 {
			s.cached = parent
		}
		m.step(s, "a request makes the front refresh early")
	}
}

func (m *visits) logOut(s visit) {
	if s.ended, s.queued = true, false; s.leased {
		s.cached = 0
	}
	m.step(s, "a logout returns")
}

func (m *visits) pass(s visit) {
	words := "time passes"
	if s.visited && !s.down {
		s.owed = max(s.owed, s.token, min(s.grace, tokenLife/2))
	}
	s.visited = false
	for _, left := range []*uint8{&s.busy, &s.token, &s.former, &s.cached, &s.owed, &s.window} {
		less(left, 1)
	}
	switch {
	case s.down, !s.leased:
		less(&s.basis, 1)
	case s.busy == 0 && m.off&GraceKeepsLease != 0:
		s.leased, words = false, "time passes, and the idle front returns its lease"
	}
	m.step(s, words)
}

// read judges a request in the outage.
func (m *visits) read(s *visit) {
	switch passes := s.cached != 0 && s.basis != 0; {
	case passes && s.ended:
		m.Broken(Action{words: "a read passes in grace"}, "accepted although the logout had returned before the outage")
	case !passes && !s.ended && s.owed != 0 && s.window != 0:
		m.Broken(Action{words: "a read fails"}, "a user who has made a request before the outage gets no grace")
	case passes && s.window == s.grace && s.busy == 0:
		m.seen |= IdleBeforeGrace
	case passes && s.former != 0 && s.queued:
		m.seen |= InheritedInGrace
	}
}
