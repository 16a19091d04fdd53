package fsm

import "slices"

// WithoutSessions returns v without its sessions and their keys.
func (v *View) WithoutSessions() *View {
	bare := emptyView()
	bare.head = v.head
	return bare
}

// WithRevocationsOf returns v without the keys and API tokens that have ended in later, the result of applying more
// entries to v. It takes nothing else from later, and leaves the audit chain as it is.
//
// Comparing states covers every operation that ends a key: also a rotation in strict mode, a log-in that displaces a
// session, and a log-out that names a key which v does not have yet.
func (v *View) WithRevocationsOf(later *View) *View {
	d := edit(v, false)
	for s := range v.sessions.All() {
		switch kept := later.surviving(s); {
		case kept == nil:
			d.drop(s)
		case kept != s:
			d.put(s, kept)
		}
	}
	tokens := slices.Clone(v.apiTokens)
	for i := range tokens {
		if _, live := later.APIToken(tokens[i].ID); !live && !tokens[i].revoked() {
			tokens[i].Hash, tokens[i].Expires = nil, millis(v.now)
		}
	}
	d.replaceAPITokens(tokens)
	return d.finish()
}

// surviving returns s, a session of an earlier state, with only the keys that v still has; nil if there are none, or
// if the session only waits for an EndAhead.
func (v *View) surviving(s *Session) *Session {
	now, ok := v.sessions.Get(s.name)
	if !ok || v.endAfter != 0 && now.Renewed > v.endAfter {
		return nil
	}
	active, old := now.Key(s.Active.ID) != nil, s.Old != nil && now.Key(s.Old.ID) != nil
	switch {
	case active && (old || s.Old == nil):
		return s
	case !active && !old:
		return nil
	}
	kept := *s
	kept.Old = nil
	if old {
		kept.Active = *s.Old
	}
	return &kept
}
