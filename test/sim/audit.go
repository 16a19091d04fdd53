package sim

import (
	"time"

	"github.com/keyquorum/keyquorum/internal/audit"
	"github.com/keyquorum/keyquorum/node/auditing"
	"github.com/keyquorum/keyquorum/test/judge"
)

// auditDisk stores a machine's audit records for one process. Writes fail once the process has died.
type auditDisk struct {
	*auditing.Memory
	life   *life
	volume *volume
}

// Append implements auditing.Store.
func (a auditDisk) Append(before audit.Head, entries []audit.Entry) error {
	if a.life.dead.Load() {
		return errDied
	}
	if !a.volume.allocate(len(entries)) {
		return errNoSpace
	}
	return a.Memory.Append(before, entries)
}

// Fill implements auditing.Store.
func (a auditDisk) Fill(before audit.Head, entries []audit.Entry) error {
	if a.life.dead.Load() {
		return errDied
	}
	if !a.volume.allocate(len(entries)) {
		return errNoSpace
	}
	return a.Memory.Fill(before, entries)
}

// records returns the machine's audit records, from the first one up to the first that is missing.
func (m *member) records() (all []audit.Entry) {
	m.mu.Lock()
	store := m.audit
	m.mu.Unlock()
	for next := uint64(1); ; next = all[len(all)-1].Sequence + 1 {
		_, page, err := store.Read(next, 1<<20)
		if err != nil || len(page) == 0 || page[0].Sequence != next {
			return all
		}
		all = append(all, page...)
	}
}

// compareAudit compares the audit records of all members, and keeps them for the verdict on the history.
func (w *World) compareAudit() {
	var all []judge.Chain
	for _, m := range w.members {
		v := m.view()
		if v == nil {
			return
		}
		e := judge.Chain{Node: m.host, Head: v.AuditHead()}
		w.await(2*time.Minute, func() bool {
			e.Records = m.records()
			return uint64(len(e.Records)) >= e.Head.Sequence
		})
		e.Records = e.Records[:min(uint64(len(e.Records)), e.Head.Sequence)]
		all, w.records = append(all, e), e.Records
	}
	for _, v := range judge.CheckAudit(all) {
		w.violation("%v", v)
	}
}
