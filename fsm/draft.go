package fsm

import (
	"maps"

	"github.com/keyquorum/keyquorum/fsm/internal/cowtree"
)

// draft is a View that is being changed, by one call of ApplyBatch.
type draft struct {
	head
	totals
	sum      sessionSum
	sessions *cowtree.Edit[string, record]
	details  *cowtree.Edit[string, packed]
	marks    *cowtree.Edit[string, string]
	changed  bool
	// trail has the audit records of the changes.
	trail trail
	// timed reports whether the present entry has a time. dated is the position of the last one that had.
	timed bool
	dated uint64
	// digests has the digest after each entry with a Tick.
	digests []digestAt
	// allEnded is the position of the last entry that may have ended any key. ended has the keys that ended early since.
	ended    []EndedKey
	allEnded uint64
	// endedNames has the sessions that have ended.
	endedNames []endedName
}

func edit(v *View, keepTrail bool) *draft {
	d := &draft{
		head: v.head, totals: v.totals, dated: v.dated, sum: sessionSum{total: v.sum}, trail: trail{keep: keepTrail},
		sessions: v.sessions.Edit(), details: v.details.Edit(), marks: v.marks.Edit(),
	}
	d.sealed = maps.Clone(v.sealed)
	return d
}

// finish returns the View. The draft must not be used afterwards.
func (d *draft) finish() *View {
	return &View{
		head: d.head, totals: d.totals, dated: d.dated, sum: d.sum.total,
		sessions: d.sessions.Tree(), details: d.details.Tree(), marks: d.marks.Tree(),
	}
}

// put replaces old, which is nil for a new or dormant session, with s.
func (d *draft) put(old, s *Session) {
	d.sessions.Put(s.pack())
	d.keys += s.keys()
	d.sealed.add(s, 1)
	d.sum.add(s)
	if old != nil {
		d.keys -= old.keys()
		d.sealed.add(old, -1)
		d.sum.remove(old)
		d.endEarly(old, s)
	} else if _, ok := d.details.Get(s.name); ok {
		d.dormant--
	}
}

// drop removes a session, and counts it as a change. It returns the number of its keys, including a secret.
func (d *draft) drop(s *Session) uint64 {
	before := d.keys
	d.noteEnd(s.name)
	d.dropDetail(s.name)
	d.dropKeys(s)
	return uint64(before - d.keys)
}

// dropKeys removes the signing keys of a session, and counts it as a change.
func (d *draft) dropKeys(s *Session) {
	d.revision++
	if s.Dormant() {
		return
	}
	if _, ok := d.details.Get(s.name); ok {
		d.dormant++
	}
	d.sessions.Delete(s.name)
	d.keys -= s.keys()
	d.sealed.add(s, -1)
	d.sum.remove(s)
}

// endAll notes that any key can have ended early.
func (d *draft) endAll() { d.ended, d.allEnded = nil, d.position }

// newKey makes a key of a candidate, and counts it as a change.
func (d *draft) newKey(c Candidate) Key {
	d.revision++
	return Key{ID: KeyID{Revision: d.revision, Random: c.Random}, Sealed: c.Sealed, Created: d.now}
}
