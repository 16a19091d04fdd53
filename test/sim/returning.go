package sim

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/keyquorum/keyquorum/node"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// Limits for a member that returns to a cluster without other faults.
const (
	slowestLogOut = 250 * time.Millisecond
	slowestReturn = 2 * time.Second
)

// lateFaults run alone, after the cluster has healed, so that their checks can have tight limits.
var lateFaults = []Fault{CleanReturn, CrashReturn, SlowSnapshot}

// planAge makes half of the clusters old from the start, and gives a quarter one of lateFaults.
func (p *Plan) planAge(seed uint64, only []Fault) {
	r := source(seed, "age")
	p.Old = r.IntN(2) == 0 && len(only) == 0
	drawn := r.IntN(4 * len(lateFaults))
	for i, f := range lateFaults {
		if i == drawn && len(only) == 0 || slices.Contains(only, f) {
			length := time.Duration(12_000+r.IntN(20_000)) * time.Millisecond
			p.After = Step{Fault: f, At: p.Duration, For: length, Who: r.IntN(p.Nodes), Other: none}
		}
	}
	p.Steps = slices.DeleteFunc(p.Steps, func(s Step) bool { return slices.Contains(lateFaults, s.Fault) })
}

// compacted returns the last entry that the disk has only in a snapshot; 0 for none.
func (d *disk) compacted() uint64 {
	content := d.copy()
	if len(content.snapshots) == 0 || content.low == 0 {
		return 0
	}
	return content.low - 1
}

// writeUntil issues tokens until done returns true, and reports whether that happens in time.
func (w *World) writeUntil(limit time.Duration, done func() bool) bool {
	return w.await(limit, func() bool { w.filler("filler", 30*time.Second); return done() })
}

// age writes until every running member has a snapshot, and has truncated its log beyond the index.
func (w *World) age(index uint64) {
	young := func(m *member) bool { return m.process() != nil && m.disk.compacted() <= index }
	if !w.writeUntil(time.Minute, func() bool { return !slices.ContainsFunc(w.members, young) }) {
		w.violation("not all members truncate their logs beyond entry %d", index)
	}
}

// returns stops a member that has a snapshot, for long enough that Raft backs off. When it starts again, it must be
// ready soon, slow no log-out, and keep writes going when other voters stop.
func (w *World) returns(s Step) string {
	w.age(0)
	m := w.member(s.Who)
	before := m.position()
	if s.Fault == CrashReturn {
		m.crash()
	} else {
		m.retire()
	}
	w.sleep(s.For)
	proof := w.missed(m, before)
	m.start()
	for started := time.Now(); time.Since(started) < slowestReturn; w.sleep(50 * time.Millisecond) {
		w.checkLogOut(m)
	}
	if !m.ready() {
		w.violation("return: %s is not ready %v after its return", m.host, slowestReturn)
	}
	others := slices.DeleteFunc(slices.Clone(w.members[:w.plan.Nodes]), func(o *member) bool { return o == m || o.leads() })
	for _, other := range others[:w.plan.Nodes/2] {
		other.crash()
	}
	if !w.filler("filler", 30*time.Second) {
		w.violation("return: a majority with %s, which has returned, takes no write", m.host)
	}
	return proof
}

// checkLogOut checks that a log-out does not wait for a member that is behind.
func (w *World) checkLogOut(behind *member) {
	ctx, cancel := bounded(10 * time.Second)
	defer cancel()
	begun := time.Now()
	_, _, err := direct(ctx, w.member(leaderTarget), func(ctx context.Context, n *node.Node) (*v1.RevokeResponse, error) {
		return n.Services.Tokens.Revoke(as(ctx), &v1.RevokeRequest{User: "filler"})
	})
	if took := time.Since(begun); err != nil || took > slowestLogOut {
		w.violation("return: a log-out took %v while %s returned (error: %v)", took, behind.host, err)
	}
}

// slowSnapshot makes a member need a snapshot, whose transfer takes longer than the leader needs for its next one. One
// transfer must be enough, and must slow no log-out.
func (w *World) slowSnapshot(s Step) string {
	const transfer = 12 * time.Second
	w.age(0)
	m := w.member(s.Who)
	m.crash()
	w.sleep(s.For)
	w.age(m.disk.last())
	w.injector.snapshotDelay.Store(int64(transfer))
	defer w.injector.snapshotDelay.Store(0)
	before := w.injector.installed.Load()
	m.start()
	if !w.writeUntil(transfer+slowestReturn, func() bool { w.checkLogOut(m); return m.ready() }) {
		w.violation("return: %s has not caught up after one slow snapshot", m.host)
	}
	if w.injector.installed.Load() == before {
		return ""
	}
	return fmt.Sprintf("a snapshot took %v", transfer)
}
