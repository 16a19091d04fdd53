package fsm

// WithoutSessions returns v without its sessions and their keys. Marked users go too, so adoption is closed.
func (v *View) WithoutSessions() *View {
	bare := emptyView()
	bare.head = v.head
	bare.adoptionClosed = !v.settings.AdoptUntil.IsZero()
	return bare
}

// WithRevocationsOf returns v without the keys and API tokens that have ended in later, the result of applying more
// entries to v. It takes no key from later, and leaves the audit chain as it is.
//
// Comparing states covers every operation that ends a key: also a rotation in strict mode, a log-in that displaces a
// session, and a log-out that names a key which v does not have yet.
//
// A session whose claims have changed ends: the old ones may be revoked, and the new ones may not be committed. So does
// one that was bound, or it would refresh without a proof again.
func (v *View) WithRevocationsOf(later *View) *View {
	d := edit(v, false)
	for r := range v.sessions.All() {
		s := r.unpack()
		switch kept := later.surviving(s); {
		case kept == nil && refreshable(d.details, s.name) != nil:
			d.dropKeys(s)
		case kept == nil:
			d.drop(s)
		case kept != s:
			d.put(s, kept)
		}
	}
	for p := range v.details.All() {
		if t := p.unpack(); t.refreshes() && !later.continues(t) {
			s, _ := d.directory().get(new(Session), t.name)
			d.drop(s)
		}
	}
	// Adoption can have opened in later, with logouts that v knows nothing of.
	if d.settings.AdoptUntil.IsZero() && !later.settings.AdoptUntil.IsZero() {
		d.format, d.members = later.format, later.members // format 1 has no such setting
		d.settings.AdoptUntil, d.adoptionClosed = later.settings.AdoptUntil, true
	}
	d.keepAPITokens(func(id string) bool { _, live := later.APIToken(id); return live })
	return d.finish()
}

// continues reports whether a refreshable session t of an earlier state is still in v. It must have the same claims, and
// must be neither newly bound nor dated ahead.
func (v *View) continues(t *detail) bool {
	now := refreshable(&v.details, t.name)
	return now != nil && now.LastingID() == t.LastingID() && now.Renewed >= t.Renewed &&
		now.Device.Bound == t.Device.Bound && (v.endAfter == 0 || t.Renewed <= v.endAfter)
}

// surviving returns s, a session of an earlier state, with only the keys that v still has; nil if there are none, or
// if the session only waits for an EndAhead.
func (v *View) surviving(s *Session) *Session {
	r, ok := v.sessions.Get(s.name)
	if !ok {
		return nil
	}
	now := r.unpack()
	if v.endAfter != 0 && now.Renewed > v.endAfter {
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
