package leases

// graceLength is the grace by the caller's clock, and graceSteps the longest true time that it can last.
const (
	graceLength = slowRate
	graceSteps  = graceLength / slowRate
)

// grace is what lets a caller accept the token without a lease. It stays zero unless the bounds choose grace.
type grace struct {
	left       uint8 // what is left of the last lease and the grace after it, by the caller's clock
	outage     bool  // the caller believes that there is one
	refreshing bool  // the response to an early refresh is under way
	interim    bool  // the caller has a verdict that is only for grace
	awaited    bool  // such a verdict is under way
	heard      bool  // an answer has named the token's key

	// P12 is judged by the other fields, which no rule changes.
	unleased uint8  // the steps of time since the caller last had a lease
	failing  bool   // an attempt has failed since the last fresh answer
	never    reason // why the token must never get grace again
	checked  reason // why the verification in progress must not accept
}

// reason says why a token must not be accepted in grace.
type reason uint8

const (
	_ reason = iota
	underLease
	reported
	refused
	askedToEnd
	noOutage
	tooLate
)

func (r reason) String() string {
	return [...]string{
		underLease: "the caller has had a lease since the Revoke returned",
		reported:   "a node has reported the key's end",
		refused:    "a node has refused the token",
		askedToEnd: "the caller was asked to end the session",
		noOutage:   "no attempt has failed since the last fresh answer",
		tooLate:    "the last lease ended more than the grace ago",
	}[r]
}

// setLease replaces the caller's lease with that of an answer, or with none. A lease that arrives expired counts as none.
func (m *model) setLease(s *State, lease uint8) {
	s.caller.lease = lease
	switch g := &s.grace; {
	case !m.bounds.Grace:
	case lease != 0:
		g.left, g.unleased = lease+graceLength, 0
		if m.off&GraceInterimEndsWithLease == 0 {
			g.interim, g.awaited = false, false
		}
	case s.question.first && m.off&GraceNeedsRealLease != 0:
		g.left = graceLength + 1
	case m.off&GraceFromLeaseEnd == 0:
		g.left = min(g.left, graceLength+1)
	}
}

// passGrace lets a step of time pass, after it has passed for the lease.
func (m *model) passGrace(s *State) {
	if !m.bounds.Grace {
		return
	}
	if m.off&GraceRunsOut == 0 {
		less(&s.grace.left, m.rate(theCaller))
	}
	if s.caller.lease == 0 {
		s.grace.unleased = min(s.grace.unleased, graceSteps) + 1
	}
}

// attempt has the caller ask for a verdict while it has no lease. The outcome matters only once the token must not be accepted.
func (m *model) attempt(s *State) {
	if s.caller.lease != 0 || !s.revoked && s.grace.never == 0 {
		return
	}
	next := *s
	g := &next.grace
	if !g.failing {
		g.failing, g.outage = true, true
		m.step(&next, "an attempt to get a verdict fails", 0, 0)
		return
	}
	g.failing, g.outage = false, m.off&GraceEndsWithAnswer != 0
	m.step(&next, "the caller gets a fresh verdict on another token", 0, 0)
}

// refuse has a node refuse the token. No promise is made about a valid verdict that is still under way then.
func (m *model) refuse(s *State) {
	if !s.revoked || s.caller.late != 0 || s.grace.awaited || s.grace.never != 0 {
		return
	}
	next := *s
	next.grace.never = refused
	if m.off&GraceRefusalDrops == 0 {
		next.caller.kept, next.caller.own, next.grace.interim = false, false, false
	}
	m.step(&next, "a node refuses the token", 0, 0)
}

// logOut has the caller itself try to end the session. With both rules it never looks for grace again, and so goes on as a caller without
// grace, which other bounds explore.
func (m *model) logOut(s *State) {
	if s.grace.never != 0 || m.off&(GraceLogoutEnds|GraceLogoutRemembered) == 0 {
		return
	}
	next := *s
	next.grace.never = askedToEnd
	if m.off&GraceLogoutEnds == 0 {
		next.caller.kept, next.caller.own = false, false
	}
	m.step(&next, "the caller is asked to end the session, and fails", 0, 0)
}

// useGrace takes the steps that only a caller with grace has.
func (m *model) useGrace(s *State) {
	m.verifyInGrace(s)
	if s.phase != 0 { // these steps cannot help a verification that has begun
		return
	}
	m.attempt(s)
	m.refuse(s)
	m.logOut(s)
	if m.bounds.Interim {
		m.judgeInterim(s)
	}
	if m.bounds.Refreshes {
		m.refreshEarly(s)
	}
	if s.caller.lease != 0 && s.question.phase == 0 {
		next := *s
		m.setLease(&next, 0)
		m.step(&next, "the caller stops using its lease", 0, 0)
	}
	if m.off&GraceIssuedIsVerified != 0 && s.committed < m.bounds.Ends {
		next := *s
		next.caller.kept, next.caller.own = true, true
		m.step(&next, "the caller issues the token, and keeps it without a verdict", 0, 0)
	}
}

// forbidden is P12: it returns why a verification that begins now must not accept in grace, or zero if it may.
func forbidden(s *State) reason {
	switch g := &s.grace; {
	case g.never != 0, !s.revoked:
		return g.never
	case !g.failing:
		return noOutage
	case g.unleased > graceSteps:
		return tooLate
	default:
		return 0
	}
}

// verifyInGrace is verify for a graceful route without a lease. With a lease, such a route does what a strict one does.
func (m *model) verifyInGrace(s *State) {
	g := &s.grace
	first, second := g.left != 0, s.caller.kept || g.interim
	if m.off&GraceBeforeVerdict != 0 {
		first, second = second, first
	}
	switch why := forbidden(s); {
	case s.phase == halfInGrace && second:
		m.Broken(Action{words: "the verification finds the rest, and accepts the token in grace"}, "P12: accepted although "+g.checked.String())
	case s.phase != 0, s.caller.lease != 0, !first:
	case why == 0 && second:
		m.seen |= graceEvents(s)
	case why != 0 && (g.outage || m.off&GraceAfterFailure != 0):
		next := *s
		next.phase, next.grace.checked = halfInGrace, why
		m.step(&next, "a verification on a graceful route finds one of two things: grace, and the verdict", 0, 0)
	}
}

// graceEvents returns what it shows that the token may be accepted in grace.
func graceEvents(s *State) Event {
	switch c := &s.caller; {
	case !c.kept:
		return InterimInGrace
	case s.revoked:
		return RevokedInGrace
	case !c.own && c.known != 0:
		return MovedInGrace
	default:
		return AcceptedInGrace
	}
}

func (m *model) tidyGrace(s *State) {
	switch g := &s.grace; {
	case s.phase == halfInGrace:
		*g = grace{left: g.left, interim: g.interim, checked: g.checked}
	case s.phase != 0 && m.off&GraceOnlyWhereChosen == 0:
		*g = grace{}
	case s.revoked && s.caller.lease != 0:
		g.never = underLease
	}
}
