package leases

// commit adds an entry to the log.
func (m *model) commit(s *State) {
	if s.committed == m.bounds.Last {
		return
	}
	next := *s
	next.committed++
	for i := range next.nodes {
		n := &next.nodes[i]
		if next.committed < m.bounds.Ends {
			n.fresh[next.committed] = n.fresh[s.committed]
		}
		if !m.bounds.Behind.has(uint8(i)) {
			n.view++
		}
	}
	words := "entry %pos is committed, which ends another key"
	if next.committed == m.bounds.Ends {
		words = "entry %pos is committed, which ends the token's key"
	} else if next.committed > m.bounds.Ends {
		words = "entry %pos is committed, a retry that finds no key"
	}
	m.step(&next, words, 0, next.committed)
}

// apply applies an entry at a node, or replaces the node's state with a newer one.
func (m *model) apply(s *State, n uint8) {
	if s.nodes[n].view == s.committed {
		return
	}
	next := *s
	next.nodes[n].view++
	m.step(&next, "%node applies entry %pos", n, next.nodes[n].view)
	if m.bounds.Snapshots {
		next = *s
		next.nodes[n].view, next.nodes[n].since = s.committed, s.committed
		m.step(&next, "%node gets a snapshot of position %pos", n, s.committed)
	}
}

// prove has a node ask the leader for a tick. It is fresh through now, once it has applied all that is in the log now. A state that has
// the key's end cannot do harm, and is always fresh.
func (m *model) prove(s *State, n uint8) {
	if s.committed < m.bounds.Ends && m.bounds.Behind.has(n) {
		next := *s
		next.nodes[n].fresh[s.committed], next.nodes[n].heard = 1, 1
		m.step(&next, "%node asks the leader for a tick, which is after entry %pos", n, s.committed)
	}
}

// tell has a node tell the leader that it and its callers are done with the key's end.
func (m *model) tell(s *State, at uint8) {
	n, q := &s.nodes[at], &s.question
	answers := q.node == at && q.phase > asked && q.phase < answered
	if n.done || n.view < m.bounds.Ends || answers && m.off&NotedWithState == 0 {
		return
	}
	next := *s
	next.nodes[at].done = true
	through := m.settled(n)
	switch {
	case through >= m.bounds.Ends, m.off&CallersHold != 0:
		m.step(&next, "%node tells the leader that it and its callers are done with entry %pos", at, m.bounds.Ends)
	case through > 1 && m.off&DoneNotApplied != 0:
		m.step(&next, "%node is asked about an earlier entry, and answers that it has applied entry %pos", at, m.bounds.Ends)
	}
}

// settled returns the position through which the node's callers are done.
func (m *model) settled(n *node) uint8 {
	if n.quiet != 0 {
		return 0
	}
	if !n.noted && !n.any {
		return n.view
	}
	held := n.view
	for p, left := range n.leases {
		if left != 0 && (held == n.view || m.off&OldestLeaseHolds != 0) {
			held = min(n.view, uint8(p))
		}
	}
	return max(n.seen, held)
}

// revoke has the Revoke return once each node is done, or has been silent for so long that none of its leases can be in use.
func (m *model) revoke(s *State) {
	if s.revoked || s.committed < m.bounds.Ends {
		return
	}
	how := RevokedByAll
	for i, n := range s.nodes {
		switch {
		case n.done, i == 0 && m.off&LeaderToo != 0:
		case n.heard == 0:
			how = RevokedByTime
		default:
			return
		}
	}
	m.seen |= how
	next := *s
	next.revoked = true
	m.step(&next, "the Revoke of entry %pos returns", 0, m.bounds.Ends)
}

// restart restarts a node with its state or an older one. That is not fresh until the node has asked for a tick. What it has told the
// leader still counts.
func (m *model) restart(s *State, at uint8) {
	was := &s.nodes[at]
	if !m.bounds.Restarts.has(at) {
		return
	}
	for pos := was.view; pos > 0 && (pos == was.view || m.bounds.Behind.has(at)); pos-- {
		next := *s
		n := node{view: pos, since: pos, heard: was.heard, done: was.done, given: was.given}
		if n.given && m.off&EarlierRunHolds == 0 {
			n.quiet = m.waited(longest) + 1
		}
		next.nodes[at] = n
		if next.caller.known == at+1 {
			next.caller.known = lost
		}
		if q := &next.question; q.phase < answered && q.node == at {
			next.fail()
		}
		m.step(&next, "%node restarts, with its state at position %pos", at, pos)
		switch over := was.quiet == 0 && was.leases == [maxLog]uint8{}; {
		case over:
			next.nodes[at].given, next.nodes[at].quiet, next.nodes[at].heard = false, 0, 0
			m.step(&next, "%node says goodbye to the leader, and starts again, with its state at position %pos", at, pos)
		case m.off&GoodbyeAfterLeases != 0:
			next.nodes[at].heard = 0
			m.step(&next, "%node says goodbye to the leader while a lease is in use, and starts again", at, 0)
		}
	}
}

// The steps of an answer.
const (
	readsAge uint8 = iota
	readsState
	readsNames
)

// program returns the steps of an answer in their order.
func (m *model) program() [answered - asked]uint8 {
	switch {
	case m.off&AgeBeforeState != 0:
		return [...]uint8{readsState, readsAge, readsNames}
	case m.off&StateBeforeNames != 0:
		return [...]uint8{readsAge, readsNames, readsState}
	default:
		return [...]uint8{readsAge, readsState, readsNames}
	}
}

// answer has the node take the next step of an answer. With the last one, it notes the lease.
func (m *model) answer(s *State) {
	if s.question.phase < asked || s.question.phase >= answered {
		return
	}
	next := *s
	q := &next.question
	n := &next.nodes[q.node]
	words := ""
	switch m.program()[q.phase-asked] {
	case readsAge:
		words = "%node reads the age of its state"
		if !q.first && !m.lend(n, q) {
			next.fail()
			m.step(&next, "%node gives no lease, as its state is too old", s.question.node, 0)
			return
		}
	case readsState:
		words = "%node reads its state, at position %pos"
		q.through = n.view
	case readsNames:
		words = "%node reads which keys have ended"
		m.name(n, q)
	}
	if q.phase++; q.phase == answered {
		n.leases[q.through] = max(n.leases[q.through], q.waited)
	}
	m.step(&next, words, q.node, n.view)
}

// lend determines a lease. It returns false if there can be none.
func (m *model) lend(n *node, q *question) bool {
	length, rate := uint8(longest), m.rate(q.node)
	if n.view < m.bounds.Ends && m.off&LeaseWithinAge == 0 {
		fresh := n.fresh[n.view]
		if fresh == 0 || rate*(fresh-1) >= staleness {
			return false
		}
		length = min(length, staleness-rate*(fresh-1))
	}
	q.waited = m.waited(length) + 1
	q.lease = uint8(max(0, int8(length)+1+q.gain))
	q.gain = 0
	return true
}

// waited returns how long a node waits for a lease.
func (m *model) waited(lease uint8) uint8 {
	if m.off&LeaseAndQuarter != 0 {
		return lease
	}
	return lease + lease/4
}

// name determines whether the answer names the token's key.
func (m *model) name(n *node, q *question) {
	switch {
	case q.seen == 0, q.seen < n.since && m.off&EverythingIfUnknown == 0:
		q.everything = true
	case q.seen < m.bounds.Ends && n.since < m.bounds.Ends && n.view >= m.bounds.Ends:
		q.named = true
	}
}
