package fsm

import (
	"cmp"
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

// about returns a record about a key of a session, without a kind.
func about(s *Session, k *Key, why audit.Reason) audit.Record {
	return audit.Record{Subject: s.User(), Session: s.ID(), KeyID: k.ID.String(), Reason: why}
}

func (d *draft) deleted(s *Session, k *Key, why audit.Reason) {
	record := about(s, k, why)
	record.Kind = audit.KeyDeleted
	d.audit(record)
}

// settingsChanges returns the settings that differ, with their names as in JSON requests. old is nil at the founding.
func settingsChanges(old, s *Settings) []audit.Change {
	var before []audit.Change
	if old != nil {
		before = old.values()
	}
	changes := differing(before, s.values())
	return append(changes, differing(cmp.Or(old, &Settings{}).format2Values(), s.format2Values())...)
}

// format2Values are left out of a founding's record if they are the defaults, as format 1 requires.
func (s *Settings) format2Values() []audit.Change {
	adoptUntil := ""
	if !s.AdoptUntil.IsZero() {
		adoptUntil = s.AdoptUntil.UTC().Format(time.RFC3339Nano)
	}
	return []audit.Change{
		{Name: "maxSession", To: inSeconds(s.SessionLifetime())},
		{Name: "sessionsPerUser", To: strconv.Itoa(s.SessionLimit())},
		{Name: "adoptUntil", To: adoptUntil},
	}
}

func (s *Settings) values() []audit.Change {
	return []audit.Change{
		{Name: "mode", To: s.Mode.String()},
		{Name: "forgetAfter", To: inSeconds(s.ForgetAfter)},
		{Name: "issuer", To: s.Issuer},
		{Name: "minTtl", To: inSeconds(s.MinTTL)},
		{Name: "defaultTtl", To: inSeconds(s.DefaultTTL)},
		{Name: "maxTtl", To: inSeconds(s.MaxTTL)},
		{Name: "wantedVoters", To: strconv.Itoa(s.WantedVoters)},
		{Name: "leaderRegion", To: s.LeaderRegion},
		{Name: "maxStaleness", To: inSeconds(s.MaxStaleness)},
		{Name: "auditIssued", To: strconv.FormatBool(s.AuditIssued)},
		{Name: "leases", To: strconv.FormatBool(s.Leases)},
	}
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
