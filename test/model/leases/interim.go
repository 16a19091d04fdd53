package leases

// judgeInterim has any fresh node find the token valid for a caller without a lease, and that verdict arrive. No node notes it. An issue
// and a refresh are the same at the leader.
func (m *model) judgeInterim(s *State) {
	next := *s
	g := &next.grace
	if g.awaited {
		g.awaited, g.interim = false, !g.heard
		m.step(&next, "the interim verdict arrives, and the caller keeps it unless it has heard of the key's end", 0, 0)
		return
	}
	if g.interim || s.caller.lease != 0 && m.off&GraceInterimAfterLease == 0 {
		return
	}
	for i, n := range s.nodes {
		if n.view < m.bounds.Ends && n.fresh[n.view] != 0 {
			g.awaited = true
			m.step(&next, "%node finds the token valid, for an interim verdict", uint8(i), 0)
			return
		}
	}
}

// dropInterim drops the interim verdict if an answer ends it.
func (m *model) dropInterim(s *State) {
	g, q := &s.grace, &s.question
	if !m.bounds.Interim {
		return
	}
	if q.everything {
		g.interim, g.awaited = false, false
	}
	if q.named && m.off&GraceInterimDropsReported == 0 {
		g.interim, g.heard = false, true
	}
}
