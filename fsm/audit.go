package fsm

import (
	"strconv"
	"time"

	"github.com/keyquorum/keyquorum/internal/audit"
)

// Audit stores audit records. Append and Restored run on Raft's goroutine, so they must not wait for Raft, and must return soon.
// Flush runs on another goroutine.
type Audit interface {
	// Append gets the records of one ApplyBatch, and the head before them. After a restart, it gets the records
	// of log entries that are applied again.
	Append(before audit.Head, entries []audit.Entry)
	// Restored gets the head of a restored snapshot. Missing records up to it must come from another node.
	Restored(head audit.Head)
	// Flush waits until the records that Append got up to the head are stored. If it fails, no snapshot is taken.
	Flush(head audit.Head) error
}

// trail has the audit records of one ApplyBatch.
type trail struct {
	origin  Origin
	keep    bool
	before  audit.Head
	entries []audit.Entry
	buf     []byte
}

// audit adds r to the audit chain. It sets number, time, position and origin of the record from the present command.
func (d *draft) audit(r audit.Record) {
	t := &d.trail
	r.Sequence, r.Time, r.Position = d.audited.Sequence+1, d.now, d.position
	r.Actor, r.Source, r.Node = t.origin.Actor, t.origin.Source, t.origin.Node
	if len(t.entries) == 0 {
		t.before = d.audited
	}
	d.audited, t.buf = d.audited.Next(&r, t.buf)
	if t.keep {
		t.entries = append(t.entries, audit.Entry{Record: r, Hash: d.audited.Hash})
	}
}

// keyRecord returns a record about a key of a session, without a kind.
func keyRecord(s *Session, k *Key, why audit.Reason) audit.Record {
	return audit.Record{Subject: s.User(), Session: s.ID(), KeyID: k.ID.String(), Reason: why}
}

func (d *draft) auditDeleted(s *Session, k *Key, why audit.Reason) {
	record := keyRecord(s, k, why)
	record.Kind = audit.KeyDeleted
	d.audit(record)
}

// auditMember makes no record if a member is put again without a change.
func (d *draft) auditMember(kind audit.Kind, old, m *Member) {
	if kind == audit.MemberChanged && *old == *m {
		return
	}
	d.audit(audit.Record{Kind: kind, Subject: m.ID, Changes: differing(old.values(), m.values())})
}

func (m *Member) values() []audit.Change {
	format := ""
	if m.Format != 0 {
		format = strconv.Itoa(m.Format)
	}
	return []audit.Change{
		{Name: "name", To: m.Name},
		{Name: "region", To: m.Region},
		{Name: "rpcAddress", To: m.RPCAddress},
		{Name: "raftAddress", To: m.RaftAddress},
		{Name: "version", To: m.Version},
		{Name: "format", To: format},
		{Name: "replica", To: strconv.FormatBool(m.Replica)},
	}
}

// timeText writes a time for an audit record. The zero time is empty.
func timeText(t time.Time, layout string) string {
	if t.IsZero() {
		return ""
	}
	return t.UTC().Format(layout)
}

// differing returns the changed values. before has the same names as now in the same order, or is nil.
func differing(before, now []audit.Change) []audit.Change {
	var changed []audit.Change
	for i, c := range now {
		if before != nil {
			c.From = before[i].To
		}
		if c.From != c.To {
			changed = append(changed, c)
		}
	}
	return changed
}
