package model

// freshness takes all possible steps of the freshness rounds.
func (m *Model) freshness(s *State) {
	for n := range m.bounds.Nodes {
		if !m.bounds.Askers.has(n) {
			continue
		}
		m.ask(s, n)
		m.contact(s, n)
		switch s.nodes[n].round.phase {
		case sent:
			m.isAskedBy(s, n)
		case asked:
			m.shortcut(s, n)
		case bound:
			m.answer(s, n)
		case answered:
			m.prove(s, n)
			m.sayGoodbye(s, n)
		case proved:
			next := *s
			m.mark(&next, n)
			m.step(Action{kind: becomesFresh, node: n}, &next)
		default:
		}
	}
	m.tick(s)
	m.hearGoodbye(s)
}

// ask starts a round by asking a node that believes it leads. The node's previous round is cancelled.
func (m *Model) ask(s *State, n uint8) {
	if s.used.asks == m.bounds.Asks {
		return
	}
	for l := range m.bounds.Nodes {
		if s.nodes[l].believes == 0 {
			continue
		}
		next := *s
		next.used.asks++
		next.nodes[n].round = round{phase: sent, leader: l, noted: s.now}
		if v := &next.verify; v.node == n && m.awaits(v) {
			v.joined = true
		}
		m.step(Action{kind: asks, node: n, other: l}, &next)
	}
}

// isAskedBy delivers a question, and records when it arrived.
func (m *Model) isAskedBy(s *State, n uint8) {
	next := *s
	r := &next.nodes[n].round
	r.phase = asked
	if m.bounds.Silences {
		r.silence = m.silenceOf(s, n, r.leader)
	}
	if !m.off.countFromArrival {
		next.nodes[r.leader].heard[n] = s.now + 1
	}
	if m.bounds.Goodbyes > 0 {
		next.nodes[r.leader].given[n] = unanswered
		if !m.off.goodbyeNamesTick {
			next.nodes[r.leader].ended &^= 1 << n
		}
	}
	m.step(Action{kind: isAsked, node: n, other: r.leader}, &next)
}

// tick makes the leader propose a tick for any subset of the questions that have arrived.
func (m *Model) tick(s *State) {
	next, ok := m.propose(s, tick)
	if !ok {
		return
	}
	var waiting set
	for n := range m.bounds.Nodes {
		if r := s.nodes[n].round; r.phase == asked && r.leader == s.leader {
			waiting |= 1 << n
		}
	}
	for some := waiting; some != 0; some = (some - 1) & waiting {
		chosen := next
		for n := range m.bounds.Nodes {
			if some.has(n) {
				chosen.nodes[n].round.phase, chosen.nodes[n].round.pos = bound, next.length
			}
		}
		m.step(Action{kind: proposesTick, node: s.leader, pos: next.length, some: some}, &chosen)
	}
}

// answer returns the tick's position, once the leader's own state contains the tick, and only to members.
func (m *Model) answer(s *State, n uint8) {
	r := s.nodes[n].round
	leader := &s.nodes[r.leader]
	known := r.pos // membership is checked at this position
	switch {
	case r.pos > s.commit:
		if !m.off.answerAfterCommit {
			return
		}
		known = leader.applied()
	case leader.applied() < r.pos:
		if !m.off.answerAfterApplied {
			return
		}
		known = leader.applied()
	case m.off.memberAsOfTick:
		known = leader.applied()
	}
	m.reply(s, n, Action{kind: answers, pos: r.pos}, m.member(s, n, known))
}

func (m *Model) reply(s *State, n uint8, answer Action, member bool) {
	next := *s
	r := &next.nodes[n].round
	if !member && !m.off.askerIsMember {
		*r = round{}
		m.step(Action{kind: refuses, node: n}, &next)
		return
	}
	r.phase, r.pos = answered, answer.pos
	if m.off.countFromArrival {
		next.nodes[r.leader].heard[n] = s.now + 1
	}
	if given := &next.nodes[r.leader].given[n]; *given == unanswered {
		*given = answer.pos
	}
	answer.node, answer.other = r.leader, n
	m.checkSilence(&next, n, answer)
	m.step(answer, &next)
}

// shortcut answers without a new tick, if the rule against that is off.
func (m *Model) shortcut(s *State, n uint8) {
	l := s.nodes[n].round.leader
	knows := s.commit
	if l != s.leader {
		knows = s.nodes[l].believes - 1
	}
	if m.off.tickNotBelief {
		m.reply(s, n, Action{kind: answersKnown, pos: knows}, m.member(s, n, min(knows, s.nodes[l].applied())))
	}
	if m.off.answerAfterCommit && l != s.leader {
		m.reply(s, n, Action{kind: answersEarly, pos: knows + 1}, m.member(s, n, s.nodes[l].applied()))
	}
	if m.off.tickAfterRequest {
		m.bindToOld(s, n)
	}
}

// bindToOld answers a question with the last tick that was proposed before it.
func (m *Model) bindToOld(s *State, n uint8) {
	if s.nodes[n].round.leader != s.leader {
		return
	}
	for pos := s.length; pos > 0; pos-- {
		if s.log[pos-1] != tick {
			continue
		}
		next := *s
		next.nodes[n].round.phase, next.nodes[n].round.pos = bound, pos
		m.step(Action{kind: takesOldTick, node: n, pos: pos}, &next)
		return
	}
}

// contact accepts a leader's heartbeat as a proof of freshness, if the rule against that is off.
func (m *Model) contact(s *State, n uint8) {
	if !m.off.tickNotContact {
		return
	}
	next := *s
	next.nodes[n].fresh = s.now + 1
	m.step(Action{kind: hearsLeader, node: n}, &next)
}

// prove completes the round once the node's state has reached the answer's position.
func (m *Model) prove(s *State, n uint8) {
	at := &s.nodes[n]
	switch {
	case at.applied() >= at.round.pos, m.off.positionApplied:
	case m.off.stateNotRaft && s.commit >= at.round.pos && at.applied()+2 >= at.round.pos:
	default:
		return
	}
	next := *s
	r := &next.nodes[n].round
	r.phase = proved
	if m.off.notedBeforeRequest {
		r.noted = s.now
	}
	if m.bounds.Restores > 0 {
		m.step(Action{kind: reaches, node: n, pos: r.pos}, &next)
		return
	}
	m.mark(&next, n)
	m.step(Action{kind: becomesFresh, node: n}, &next)
}

// mark marks the node's state as fresh, and lets a verification that waits for the round continue.
func (m *Model) mark(s *State, n uint8) {
	at := &s.nodes[n]
	at.fresh = at.round.noted + 1
	at.round = round{}
	if v := &s.verify; v.node == n && v.joined {
		v.joined = false
		v.pc++
	}
}

// sayGoodbye ends the node once it has an answer that it does not use, and tells the leader.
func (m *Model) sayGoodbye(s *State, n uint8) {
	if s.used.goodbyes == m.bounds.Goodbyes {
		return
	}
	next := *s
	at := &next.nodes[n]
	next.used.goodbyes++
	next.goodbye = goodbye{active: true, node: n, leader: at.round.leader, pos: at.round.pos}
	at.round = round{}
	if next.verify.node == n {
		next.verify.joined = false
	}
	if !m.off.goodbyeWhenStale {
		at.fresh = 0
	}
	m.step(Action{kind: saysGoodbye, node: n, other: next.goodbye.leader, pos: next.goodbye.pos}, &next)
}

// hearGoodbye delivers the goodbye. If it counts, it is an answer to every Revoke whose entry the leader has applied.
func (m *Model) hearGoodbye(s *State) {
	g := s.goodbye
	if !g.active {
		return
	}
	next := *s
	next.goodbye = goodbye{}
	leader := &next.nodes[g.leader]
	if leader.given[g.node] == g.pos || m.off.goodbyeNamesTick {
		leader.ended |= 1 << g.node
		if w := &next.wait; w.active && w.leader == g.leader && leader.applied() >= w.pos {
			w.acked |= uint8(leader.ended)
		}
	}
	m.step(Action{kind: hearsGoodbye, node: g.node, other: g.leader, pos: g.pos}, &next)
}
