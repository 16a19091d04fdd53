package fsm

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"time"
)

// Restore replaces the state with that of a snapshot. If the snapshot has any fault, or the FSM has halted, Restore changes
// nothing.
func (f *FSM) Restore(r io.ReadCloser) error {
	defer r.Close()
	restore, err := f.Prepare(r)
	if err != nil {
		return err
	}
	return restore()
}

// Prepare reads a snapshot up to the end of r, and returns a function that restores it quickly. Prepare is safe for concurrent
// use. The function must be called from Raft's goroutine, like Restore.
func (f *FSM) Prepare(r io.Reader) (restore func() error, err error) {
	v, err := ReadSnapshot(r)
	if err != nil {
		return nil, err
	}
	return func() error { return f.restore(v) }, nil
}

// restore makes v the newest View, in a new State if its position is lower than the present one.
func (f *FSM) restore(v *View) error {
	if err := f.Err(); err != nil {
		return err
	}
	f.digests.clear()
	f.ended.add(max(v.position, f.View().position), nil)
	if state := f.State(); v.position >= state.View().position {
		state.view.Store(v)
	} else {
		f.state.Store(newState(v))
	}
	f.change.broadcast()
	if f.audit != nil {
		f.audit.Restored(v.audited)
	}
	return nil
}

// ReadSnapshot reads what WriteSnapshot wrote, up to the end of r, and nothing else. Its error wraps
// ErrNewerFormat where that is the cause.
func ReadSnapshot(r io.Reader) (*View, error) {
	v, err := readSnapshot(r)
	if err != nil {
		return nil, fmt.Errorf("read snapshot: %w", err)
	}
	return v, nil
}

// ReadAPITokens returns View.APITokens of a snapshot. It reads only the beginning, and so does not check the rest.
func ReadAPITokens(r io.Reader) ([]APIToken, error) {
	_, h, err := readHeader(r)
	if err != nil {
		return nil, fmt.Errorf("read snapshot: %w", err)
	}
	return (&View{head: h.head}).APITokens(), nil
}

func readHeader(from io.Reader) (*recordReader, *header, error) {
	r, err := newRecordReader(from)
	if err != nil {
		return nil, nil, err
	}
	var h header
	if err := cmp.Or(r.message(&h), h.check()); err != nil {
		return nil, nil, fmt.Errorf("its header: %w", err)
	}
	if h.Format() != int(r.format) {
		return nil, nil, fmt.Errorf("its frame has format %d, and its header format %d", r.format, h.Format())
	}
	return r, &h, nil
}

func readSnapshot(from io.Reader) (*View, error) {
	r, h, err := readHeader(from)
	if err != nil {
		return nil, err
	}
	v := emptyView()
	v.head = h.head
	if h.markCount > 0 && !v.Adopting() {
		return nil, errors.New("it has marked users, but adoption is not open")
	}
	if err := readRecords(r, v, "member", h.memberCount, restoreMember); err != nil {
		return nil, err
	}
	if err := readRecords(r, v, "session", h.sessionCount, v.restoreSession); err != nil {
		return nil, err
	}
	if err := readRecords(r, v, "detail", h.detailCount, v.restoreDetail); err != nil {
		return nil, err
	}
	if err := readRecords(r, v, "mark", h.markCount, restoreMark); err != nil {
		return nil, err
	}
	return v, r.finish()
}

// readRecords adds count records of one kind to v. restore checks and adds one record, and returns its name, by which
// the records must be ordered. It must not keep the pointer.
func readRecords[T any, P pointer[T]](r *recordReader, v *View, kind string, count uint64, restore func(*draft, P) (string, error)) error {
	d, m := edit(v, false), P(new(T))
	var name, last string
	for i := range count {
		*m, last = *new(T), name
		err := r.message(m)
		if err == nil {
			name, err = restore(d, m)
		}
		if err == nil && name <= last {
			err = errors.New("it is out of order")
		}
		if err != nil {
			return fmt.Errorf("%s %d: %w", kind, i+1, err)
		}
	}
	*v = *d.finish()
	return nil
}

// check returns an error if no log leads to this state.
func (h *head) check() error {
	if !h.Founded() {
		if h.revision != 0 || h.Format() != Format {
			return errors.New("it names no cluster")
		}
		return nil
	}
	found := Found{ClusterID: h.clusterID, Settings: h.settings, KeyringCheck: h.keyringCheck}
	if r := found.check(); r != nil {
		return r
	}
	if h.adoptionClosed && h.settings.AdoptUntil.IsZero() {
		return errors.New("adoption is closed, but was never opened")
	}
	for i, id := range h.predecessors {
		if checkText("id", id, true) != nil || id == h.clusterID {
			return fmt.Errorf("predecessor %d is not the id of another cluster", i+1)
		}
	}
	return cmp.Or(h.checkRemoved(), h.checkAPITokens(), h.checkMasterKeys(), h.checkSettingOrders())
}

func (h *head) checkRemoved() error {
	for i, id := range h.removed {
		if r := checkText("id", id, true); r != nil {
			return fmt.Errorf("removed member %d: %w", i+1, r)
		}
		if i > 0 && id <= h.removed[i-1] {
			return fmt.Errorf("removed member %d is out of order", i+1)
		}
	}
	for i, id := range h.former {
		if !h.Removed(id) || i > 0 && id <= h.former[i-1] {
			return fmt.Errorf("former member %d was not removed, or is out of order", i+1)
		}
	}
	return nil
}

func restoreMember(d *draft, m *Member) (string, error) {
	d.members = append(d.members, *m)
	switch r := m.check(); {
	case r != nil:
		return "", r
	case d.Removed(m.ID):
		return "", errors.New("it was removed")
	case m.Format < d.Format():
		return "", notReader(*m, d.Format())
	}
	return m.ID, nil
}

func (v *View) restoreSession(d *draft, s *Session) (string, error) {
	if err := v.checkSession(s); err != nil {
		return "", err
	}
	d.put(nil, s)
	return s.name, nil
}

// checkSession returns an error if no log leads to this session.
func (v *View) checkSession(s *Session) error {
	if r := checkSessionName(s.User(), s.ID()); r != nil {
		return r
	}
	const latest = maxTime + int64(MaxLifetime/time.Millisecond) + 1000
	if max(s.Started, s.Renewed) > maxTime || s.LastExpiry > latest {
		return errors.New("its times are out of range")
	}
	if err := v.checkKey(&s.Active, s); err != nil || s.Old == nil {
		return err
	}
	if s.Old.Latest == 0 || s.Old.ID.Revision >= s.Active.ID.Revision {
		return errors.New("its old key is not older than its active one, or has no tokens")
	}
	return v.checkKey(s.Old, s)
}

func (v *View) checkKey(k *Key, s *Session) error {
	candidate := Candidate{Random: k.ID.Random, Sealed: k.Sealed}
	if r := candidate.check("key"); r != nil {
		return r
	}
	if v.retired(SealedBy(k.Sealed)) {
		return errors.New("a key is encrypted with a retired master key")
	}
	switch {
	case k.ID.Revision > v.revision:
		return errors.New("a key is newer than the state")
	case k.Created > maxTime: // it can be after the log's time, which SetTime sets back
		return errors.New("the time when a key was created is out of range")
	case k.Latest < k.Earliest || (k.Earliest == 0) != (k.Latest == 0):
		return errors.New("the earliest expiry of a key's tokens is not before the latest")
	case k.Latest > s.LastExpiry/1000:
		return errors.New("a key has tokens that expire after the session's last one")
	}
	return nil
}

func (v *View) restoreDetail(d *draft, t *detail) (string, error) {
	if err := v.checkDetail(t); err != nil {
		return "", err
	}
	d.putDetail(t)
	return t.name, nil
}

// checkDetail returns an error if no log leads to this detail.
func (v *View) checkDetail(t *detail) error {
	name := splitName(t.name)
	if r := cmp.Or(checkSessionName(name.User, name.Session), checkOptionalName("label", t.label)); r != nil {
		return r
	}
	var s Session
	r, keyed := v.sessions.Get(t.name)
	if keyed {
		r.unpackTo(&s)
	}
	switch {
	case !t.refreshes():
		if !keyed || t.label == "" || t.pack() != (&detail{name: t.name, label: t.label}).pack() {
			return errors.New("it has no secret, and is not just the label of a session")
		}
		return nil
	case name.Session == "":
		return errors.New("an unnamed session has a secret")
	case keyed && (s.Started != t.Started || s.Renewed != t.Renewed || s.LastExpiry > t.Until()*1000):
		return errors.New("its times do not fit those of its session")
	}
	return v.checkRefreshState(&t.RefreshState)
}

func (v *View) checkRefreshState(s *RefreshState) error {
	if r := cmp.Or(
		checkClaims(s.Claims), checkDuration("ttl", s.TTL, MaxLifetime),
		checkOptionalDuration("idle", s.Idle, MaxSessionLifetime),
	); r != nil {
		return r
	}
	switch {
	case s.Current >= s.FirstOffer || s.FirstOffer > s.LastOffer:
		return errors.New("its offers do not follow its current number")
	case s.Order > s.LastingID().Revision || formatOfOrder(s.Order) > v.Format():
		return errors.New("its order number is newer than its last change, or needs a later format")
	case s.Started > s.Renewed || s.pastLimit(s.Started):
		return errors.New("it was renewed, or ends, before its start")
	}
	return cmp.Or(v.checkDevice(s), v.checkKey(&Key{ID: s.LastingID(), Sealed: s.Sealed}, &Session{}))
}

func restoreMark(d *draft, m *markRecord) (string, error) {
	if checkName("user", m.user) != nil {
		return "", errors.New("it names no user")
	}
	d.mark(m.user)
	return m.user, nil
}
