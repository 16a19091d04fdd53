package leases

// Whose logouts a pending acknowledgement delays, according to a report.
const (
	nobody uint8 = iota
	theUser
	anyUser
)

// report has a node list its pending acknowledgements, and the leader decide whether they concern the Revoke of the
// token's user. Other users' pending keys are left out, as the leader ignores them. A node may never take this step,
// like one that does not support reports: then only tell ends the wait.
func (m *model) report(s *State, at uint8) {
	n, q := &s.nodes[at], &s.question
	answers := q.node == at && q.phase > asked && q.phase < answered
	if n.done || answers {
		return
	}
	pending := m.pending(n)
	for entry := m.bounds.Ends; entry <= s.committed; entry++ { // the Revoke, or a retry
		switch {
		case n.view < entry && m.off&ReportCoversEntry == 0:
		case pending == anyUser:
		case pending == theUser && (entry == m.bounds.Ends || m.off&EarlierEntriesCount == 0):
		default:
			next := *s
			next.nodes[at].done = true
			m.step(&next, "the leader finds nothing in the report of %node that delays entry %pos", at, entry)
		}
	}
}

// pending returns how a node reports the token's key.
func (m *model) pending(n *node) uint8 {
	switch {
	case n.quiet != 0:
		return anyUser
	case n.view < m.bounds.Ends, m.settled(n) >= m.bounds.Ends:
		return nobody
	case n.since < m.bounds.Ends:
		return theUser
	case m.off&UnknownKeyIsAnyUser != 0:
		return nobody
	default:
		return anyUser
	}
}
