package leases

// ask sends a question, or gives up the one that is under way. A question arrives at once: if it came later, the node would only wait
// longer for the lease.
func (m *model) ask(s *State) {
	if s.question.phase != 0 {
		next := *s
		next.fail()
		m.step(&next, "the caller gives up its question", 0, 0)
		return
	}
	for n := range uint8(maxNodes) {
		next := *s
		seen := s.caller.seen
		next.question = question{phase: asked, node: n, first: seen == 0 || s.caller.asks != n+1, seen: seen}
		if next.question.first {
			if m.off&VerdictsOfThisID == 0 { // the next id is a new one
				next.caller.late, next.caller.by = 0, 0
			}
			next.caller.known, next.caller.own = 0, false
			m.step(&next, "the caller asks %node for the first time, and has seen position %pos", n, seen)
			continue
		}
		at := &next.nodes[n]
		at.seen = max(at.seen, seen)
		at.given = m.off&MarkedWhileLent == 0
		switch c := &next.caller; {
		case c.known == 0, c.known == lost && m.off&LostIsNew != 0:
			c.known, at.noted, at.any = n+1, false, m.off&UnknownIsAny == 0
			c.kept = c.kept && (c.own || m.off&GraceKeepsVerdicts == 0)
		case c.known == lost:
			next.fail()
			m.step(&next, "%node does not know the caller any more, which takes a new id", n, 0)
			continue
		}
		if c := &next.caller; !c.kept || c.own || m.off&OthersDropped != 0 {
			at.any = false
		}
		m.step(&next, "the caller asks %node again, and has seen position %pos", n, seen)
	}
}

// fail ends the question without an answer. The next one is a first one.
func (s *State) fail() { s.question, s.caller.asks = question{}, 0 }

// take has the caller do the next thing with an answer: drop what has ended, or take the lease.
func (m *model) take(s *State) {
	next := *s
	c, q := &next.caller, &next.question
	if q.phase < answered {
		return
	}
	if c.cluster == another && m.off&NewClusterBeginsAnew == 0 {
		m.anew(&next)
		m.step(&next, "the caller sees another cluster's id, drops everything, and begins anew", 0, 0)
		return
	}
	if m.off&DropBeforeSeen != 0 && !q.first {
		early := *s
		early.nodes[q.node].seen = max(early.nodes[q.node].seen, q.through)
		m.step(&early, "the caller tells %node that it has seen position %pos, and has dropped nothing yet", q.node, q.through)
	}
	if m.off&DropBeforeGrace != 0 && q.lease != 0 {
		early := *s
		early.grace.left = q.lease + graceLength
		m.step(&early, "the caller counts its grace from the new lease, and has dropped nothing yet", 0, 0)
	}
	if (q.phase == half) == (m.off&DropBeforeLease == 0) {
		m.setLease(&next, q.lease)
		words := "the caller takes the lease"
		if q.first {
			words = "the caller has no lease now"
		}
		m.proceed(&next, words)
		return
	}
	full := next
	m.drop(c, q)
	m.dropInterim(&next)
	m.proceed(&next, "the caller drops what has ended")
	if !s.question.everything {
		full.question.everything = true
		m.drop(&full.caller, &full.question)
		m.dropInterim(&full)
		m.proceed(&full, "the caller remembers too many keys, and drops everything")
	}
}

// proceed ends the question after the second thing.
func (m *model) proceed(s *State, words string) {
	c, q := &s.caller, &s.question
	if q.phase++; q.phase > half {
		c.seen, c.asks = max(c.seen, q.through), q.node+1
		if m.bounds.Grace && q.named && q.through >= m.bounds.Ends { // before that position, a node may still find the token valid
			s.grace.never = reported
		}
		*q = question{}
	}
	m.step(s, words, 0, 0)
}

func (m *model) drop(c *caller, q *question) {
	c.cluster = this
	if q.everything {
		c.kept, c.own, c.gone, c.complete = false, false, false, max(c.seen, q.through)
		if m.off&NeverBack != 0 {
			c.complete = q.through
		}
	}
	if q.named && (q.lease != 0 || m.off&GraceDropsReported == 0) {
		c.kept, c.own, c.gone = false, false, true
	}
}

// leave has the caller tell nodes that it uses none of their leases: when it has none, or drops everything because it ends or gets none.
func (m *model) leave(s *State) {
	if s.caller.cluster == 0 || s.question.phase != 0 {
		return
	}
	if s.caller.lease == 0 || m.off&LeaseBeforeGoodbye != 0 {
		next := *s
		m.goodbye(&next)
		m.step(&next, "the caller says goodbye, and keeps its verdicts", 0, 0)
	}
	if m.bounds.Begins {
		next := *s
		m.anew(&next)
		m.step(&next, "the caller drops everything, says goodbye, and begins anew", 0, 0)
	}
	for n := range uint8(maxNodes) {
		if s.left.has(n) {
			next := *s
			next.left &^= of(n)
			next.nodes[n].forget()
			m.step(&next, "the goodbye arrives at %node", n, 0)
		}
	}
}

// anew has the caller drop everything, as if it had been restarted. A verdict can still arrive that it has asked for.
func (m *model) anew(s *State) {
	s.caller, s.question = caller{late: s.caller.late, by: s.caller.by}, question{}
	m.setLease(s, 0)
	m.goodbye(s)
}

// goodbye has all nodes forget the caller at once. If one does not hear it, or later, it only waits longer, as the caller's next id is
// another one.
func (m *model) goodbye(s *State) {
	s.caller.asks, s.caller.known = 0, 0
	if m.off&NewID != 0 {
		s.left = of(nodeA, nodeB)
		return
	}
	for n := range s.nodes {
		s.nodes[n].forget()
	}
}

func (n *node) forget() { n.seen, n.leases, n.noted, n.any = 0, [maxLog]uint8{}, false, false }

// judge has a node find the token valid, note that the caller can have the verdict, and the verdict arrive.
func (m *model) judge(s *State) {
	switch c := &s.caller; {
	case c.by != 0:
		next := *s
		m.note(&next, c.by-1)
		m.step(&next, "%node notes that the caller can have the verdict, unless the key has ended", c.by-1, 0)
		return
	case c.late != 0:
		next := *s
		m.step(&next, "the verdict arrives, and the caller "+m.keep(&next.caller), 0, 0)
		return
	}
	for i, n := range s.nodes {
		if n.view >= m.bounds.Ends || n.fresh[n.view] == 0 {
			continue
		}
		if s.caller.known != uint8(i)+1 && m.off&VerdictsOfThisID == 0 {
			continue // the caller does not keep it
		}
		next := *s
		next.caller.late, next.caller.by = n.view, uint8(i)+1
		words := "%node finds the token valid in its state at position %pos"
		if !m.bounds.Late {
			m.note(&next, uint8(i))
			words += ", and the caller " + m.keep(&next.caller)
		}
		m.step(&next, words, uint8(i), n.view)
	}
}

// note has a node note that the caller can have the verdict. Only a verdict that is noted can be kept.
func (m *model) note(s *State, at uint8) {
	n, c := &s.nodes[at], &s.caller
	c.by = 0
	if c.known == at+1 {
		n.noted = true
	} else if m.off&VerdictsOfThisID == 0 {
		c.late = 0
	}
	if n.view >= m.bounds.Ends && m.off&NotedBeforeLook == 0 {
		c.late = 0
	}
}

// keep has the caller keep the verdict that arrives, unless its key can have ended.
func (m *model) keep(c *caller) string {
	judged := c.late
	c.late = 0
	switch {
	case judged == 0, c.cluster != this && m.off&VerdictsOfOneCluster == 0,
		c.gone && m.off&EndedRemembered == 0,
		judged < c.complete && m.off&OldVerdictsRefused == 0:
		m.seen |= RefusedLate
		return "does not keep the verdict"
	default:
		c.kept, c.own = true, true
		return "keeps the verdict"
	}
}

// verify has a verification take its next step in the caller's memory. Where it must not accept, other steps can happen in between, and the
// run ends with it. The caller's clock stands still then, as the verification has read it.
func (m *model) verify(s *State) {
	leased, ended := s.caller.lease != 0, s.revoked || s.age > trueSteps
	if m.off&GraceOnlyWhereChosen != 0 {
		leased = leased || s.grace.left != 0 && s.grace.outage
	}
	first, second := leased, s.caller.kept
	if m.off&LeaseBeforeVerdict != 0 {
		first, second = second, first
	}
	next := *s
	next.phase++
	switch {
	case s.phase == 0 && (ended || m.off&ClockAfterCall != 0):
		m.step(&next, "a verification reads the caller's clock", 0, 0)
	case s.phase == 0 && leased && s.caller.kept:
		m.seen |= Accepted
	case s.phase == clockRead && first && ended:
		m.step(&next, "the verification finds "+m.firstFound(), 0, 0)
	case s.phase == halfFound && !second:
		m.seen |= NotAccepted
	case s.phase == halfFound && s.revoked:
		m.Broken(Action{words: "the verification finds the rest, and accepts the token"}, "P2: accepted after the Revoke had returned")
	case s.phase == halfFound:
		m.Broken(Action{words: "the verification finds the rest, and accepts the token"}, "P4: accepted by a state that is older than S")
	}
}

func (m *model) firstFound() string {
	if m.off&LeaseBeforeVerdict != 0 {
		return "the verdict"
	}
	return "a lease"
}
