package fsm

import (
	"cmp"
	"slices"
	"time"

	"github.com/keyquorum/keyquorum/fsm/internal/cowtree"
	"github.com/keyquorum/keyquorum/internal/audit"
)

// View is one version of the state. It never changes, and is safe for concurrent use. Callers must not change what it returns by
// reference.
type View struct {
	head
	totals
	// sessions has those with signing keys, ranked by when something is due for them.
	sessions cowtree.Tree[string, record]
	// details ranks the sessions that can refresh by their ends.
	details cowtree.Tree[string, packed]
	// marks has the users whose legacy tokens are refused.
	marks cowtree.Tree[string, string]
	// sum is the sessionSum of all sessions and details.
	sum uint64
	// dated is not replicated: see Dated.
	dated uint64
}

// totals follow from the trees, and are kept up to date with each change.
type totals struct {
	keys, dormant, detailBytes int
	// sealed counts the keys by the master key that encrypts them.
	sealed keysByMasterKey
	// markSum is the sum of the hashes of the marked users.
	markSum uint64
}

// head is the part of the state without the sessions. Its slices are replaced, never changed.
type head struct {
	position     uint64
	revision     uint64
	now          int64 // the log's time, in milliseconds since the Unix epoch; 0 before any
	clusterID    string
	keyringCheck []byte
	settings     Settings
	members      []Member   // ordered by ID
	removed      []string   // sorted ids of all removed members
	former       []string   // those of them that may still verify tokens
	apiTokens    []APIToken // ordered by ID
	audited      audit.Head
	// masterKeys has the former and retired master keys. The primary one encrypts keyringCheck.
	masterKeys []usedMasterKey
	// tokensHash is the hash of apiTokens for the next digest; 0 until there is one.
	tokensHash uint64
	// endAfter is the time that a SetTime has set, in milliseconds, until EndAhead has ended what was renewed after it; else 0.
	endAfter int64
	// format is the cluster's format; 0 for format 1.
	format int
	// predecessors are the ids of the clusters that this one was recovered from, oldest first. They need format 2.
	predecessors []string
	// adoptionClosed is set once adoption has closed for good.
	adoptionClosed bool
	// settingOrders are ordered by setting. They need format 3.
	settingOrders []settingOrder
}

func emptyView() *View {
	return &View{
		totals: totals{sealed: keysByMasterKey{}}, sessions: cowtree.New(byName),
		details: cowtree.New(byPackedName), marks: cowtree.New(byUser),
	}
}

// Position returns the Raft index of the last applied entry with commands; 0 if there is none.
func (v *View) Position() uint64 { return v.position }

// Revision returns the number of changes of keys so far.
func (v *View) Revision() uint64 { return v.revision }

// Time returns the latest time in an applied entry; the zero time if there is none. Only SetTime sets it back.
func (v *View) Time() time.Time { return millis(v.now) }

// Dated returns the position of the last applied entry that had a time, also if that did not move the log's time. Snapshots do not
// have it, so it is 0 after a Restore.
func (v *View) Dated() uint64 { return v.dated }

// AuditHead returns the head of the audit chain. It is the same on every node at the same position.
func (v *View) AuditHead() audit.Head { return v.audited }

// Founded reports whether the cluster was founded.
func (h *head) Founded() bool { return h.clusterID != "" }

// ClusterID returns an empty string until the cluster is founded.
func (v *View) ClusterID() string { return v.clusterID }

// Predecessors returns the ids of the clusters that this one was recovered from, oldest first.
func (v *View) Predecessors() []string { return slices.Clone(v.predecessors) }

// KeyringCheck returns a known text, encrypted with the primary master key. It shows whether a keyring is the right one.
func (v *View) KeyringCheck() []byte { return slices.Clone(v.keyringCheck) }

// Settings returns zero Settings until the cluster is founded.
func (v *View) Settings() Settings { return v.settings }

// Members returns all members, ordered by ID.
func (v *View) Members() []Member { return slices.Clone(v.members) }

// Member returns the member with the id.
func (v *View) Member(id string) (Member, bool) {
	i, ok := findMember(v.members, id)
	if !ok {
		return Member{}, false
	}
	return v.members[i], true
}

// Removed reports whether the member with the id was removed from the cluster. Its id cannot be used again.
func (h *head) Removed(id string) bool {
	_, removed := slices.BinarySearch(h.removed, id)
	return removed
}

// Verifiers returns the nodes that may still verify tokens with this state or an earlier one.
func (h *head) Verifiers() Verifiers {
	var all Verifiers // an empty list is nil, also after a restore
	if len(h.members) > 0 {
		all.Members = h.members
	}
	if len(h.former) > 0 {
		all.Former = h.former
	}
	return all
}

func findMember(members []Member, id string) (int, bool) {
	return slices.BinarySearchFunc(members, id, func(m Member, id string) int { return cmp.Compare(m.ID, id) })
}

// Session returns a session of a user; an empty id means the unnamed one.
func (v *View) Session(user, id string) (*Session, bool) {
	return v.find(new(Session), user, id) // short enough to be inlined, so the Session can be on the caller's stack
}

func (v *View) find(to *Session, user, id string) (*Session, bool) {
	return v.directory().get(to, nameOf(user, id))
}

// Key returns a key of a session.
func (v *View) Key(user, session string, id KeyID) (Key, bool) {
	if r, ok := v.sessions.Get(nameOf(user, session)); ok {
		return r.key(id)
	}
	return Key{}, false
}

// Sessions returns all sessions of a user, ordered by id.
func (v *View) Sessions(user string) []*Session { return v.directory().ofUser(user) }

// SessionsAfter returns up to limit sessions of all users that come after the given one, ordered by user and then by id, in byte
// order. An empty user means the beginning.
func (v *View) SessionsAfter(user, id string, limit int) []*Session {
	return v.directory().after(nameOf(user, id), limit)
}

// SessionCount returns the number of sessions of all users.
func (v *View) SessionCount() int { return v.sessions.Len() + v.dormant }

// DormantCount returns the number of dormant sessions.
func (v *View) DormantCount() int { return v.dormant }

// KeyCount returns the number of keys of all sessions. A secret counts as a key.
func (v *View) KeyCount() int { return v.keys }

// DetailBytes returns about how many bytes the labels and RefreshStates of all sessions take in a snapshot.
func (v *View) DetailBytes() int { return v.detailBytes }
