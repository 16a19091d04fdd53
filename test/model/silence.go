package model

// silenceOf returns for how long the node has not asked the leader, by the leader's clock.
func (m *Model) silenceOf(s *State, n, leader uint8) uint8 {
	at := &s.nodes[leader]
	since := at.heard[n]
	if !m.off.silenceFromLeading {
		since = max(since, at.leads)
	}
	if since == 0 { // longer ago than the window
		return window + 1
	}
	return uint8(m.rate(leader)) * (s.now + 1 - since)
}

// dropSilences withdraws what a node measured in an earlier term, when it is elected again.
func (m *Model) dropSilences(s *State, leader uint8) {
	for n := range m.bounds.Nodes {
		if r := &s.nodes[n].round; r.leader == leader && r.phase < answered && !m.off.silenceOfTerm {
			r.silence = 0
		}
	}
}

// checkSilence checks an answer with a silence. The node waits for the rest of the window, and then assumes that the
// leases of its earlier run have ended. They can last as long as the freshness from its earlier rounds.
func (m *Model) checkSilence(s *State, n uint8, answer Action) {
	at := &s.nodes[n]
	if !m.bounds.Silences || at.fresh == 0 {
		return
	}
	end := s.now
	for passed := int(at.round.silence); passed <= window; passed += fastRate {
		end++
	}
	if end-(at.fresh-1) <= trueSteps {
		m.Broken(answer, "P2: the node stops waiting for leases of its earlier run that can still be in use")
	}
}
