package leases

// refreshEarly has the caller exchange a token that it has cached. The response can arrive at any time, also after the Revoke has
// returned. From then on, the model follows the new token, whose verdict is a copy of the old one's.
func (m *model) refreshEarly(s *State) {
	next := *s
	c := &next.caller
	next.grace.refreshing = !s.grace.refreshing
	switch {
	case s.grace.refreshing:
		if !c.kept && m.off&GraceHeirNeedsVerdict != 0 {
			c.kept, c.own = true, true
		}
		c.own = c.own || c.kept && m.off&GraceHeirSameID != 0
		if s.revoked {
			m.seen |= RefreshedAfterRevoke
		}
		m.step(&next, "the new token arrives, and inherits the verdict on the old one", 0, 0)
	case s.committed >= m.bounds.Ends:
	case c.kept:
		m.step(&next, "the leader refreshes the token early, with the same key", 0, 0)
	case m.off&GraceHeirSameKey != 0:
		c.kept, c.own, next.grace.refreshing = true, true, false
		m.step(&next, "the token comes from an early refresh, and inherits the verdict on a token with another key", 0, 0)
	}
}
