package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/keyquorum/keyquorum/internal/audit"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
	"github.com/keyquorum/keyquorum/rpc"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/test/chaos/report"
	"github.com/keyquorum/keyquorum/test/judge"
)

// finish checks the run, writes the report, and returns the exit status.
func (r *run) finish(ctx context.Context) (status int, err error) {
	ops := r.history.All()
	r.report.Duration = time.Since(r.began)
	r.report.Unchecked = make(map[string]string)
	remembered := 0
	for _, o := range ops {
		if o.FromMemory {
			remembered++
		}
	}
	r.view.say("judging %d calls, of which applications answered %d from their memory", len(ops), remembered)
	for _, check := range checks {
		for _, v := range check(ctx, r) {
			if found := r.violation(v); v.Undecided {
				r.report.Unchecked[found.Promise] = found.What
			} else {
				r.report.Violations = append(r.report.Violations, found)
			}
		}
	}
	if !r.own {
		r.forget(ctx)
	}
	for _, n := range r.nodes {
		m := n.member()
		r.report.Nodes = append(r.report.Nodes, report.Node{Name: n.service(), Region: m.GetRegion(), Voter: !m.GetReplica(), States: n.states})
	}
	r.report.Calls = r.seconds(slices.DeleteFunc(slices.Clone(ops), func(o *judge.Op) bool { return o.Kind == judge.Sessions })) // those of lastLook
	for i := range r.report.Faults {
		f, end := &r.report.Faults[i], r.report.Duration
		if i+1 < len(r.report.Faults) {
			end = r.report.Faults[i+1].From
		}
		end = min(end, f.To+afterwards)
		f.WritesMissing = r.missing(ops, f.From, end, func(o *judge.Op) bool { return o.Kind != judge.Verify && o.Kind != judge.Sessions })
		f.VerifiesMissing = r.missing(ops, f.From, end, func(o *judge.Op) bool { return o.Kind == judge.Verify && !o.FromMemory })
	}
	err = r.report.Write(r.out)
	verdict, sentence := r.report.Verdict()
	for _, v := range r.report.Violations[:min(1, len(r.report.Violations))] {
		r.view.say("BROKEN %s: %s", v.Promise, v.What)
	}
	r.view.say("%s", sentence)
	r.view.say("%d faults, %d calls; report.html shows them", len(r.report.Faults), len(ops))
	if verdict != report.Kept {
		err = errors.Join(err, r.keepLogs(ctx))
	}
	return int(verdict), err
}

// reach reports how much of a promise the run has exercised.
func (r *run) reach(promise, what string) {
	if r.report.Reached == nil {
		r.report.Reached = make(map[string]string)
	}
	r.report.Reached[promise] = what
	r.view.say("%s: %s", promise, what)
}

// keepLogs saves each node's log beside the report, since the containers are about to be removed.
func (r *run) keepLogs(ctx context.Context) (err error) {
	for _, n := range r.nodes {
		text, failed := r.engine.logs(ctx, n.ID)
		err = errors.Join(err, failed, os.WriteFile(filepath.Join(r.out, n.service()+".log"), []byte(text), 0o644))
	}
	return err
}

// violation converts a broken promise for the report.
func (r *run) violation(v judge.Violation) report.Violation {
	promise, what, ok := strings.Cut(v.What, ": ")
	if !ok {
		promise, what = "", v.What
	}
	found := report.Violation{Promise: promise, What: what}
	for _, o := range v.Ops {
		found.Calls = append(found.Calls, report.Call{
			From: o.Began.Sub(r.began), To: o.Ended.Sub(r.began), Kind: string(o.Kind), User: o.User, Node: o.Process, Outcome: string(o.Outcome),
			Details: o.Details(),
		})
		found.At = o.Ended.Sub(r.began)
	}
	for _, e := range v.Records {
		at := max(0, time.UnixMilli(e.Time).Sub(r.began))
		found.Calls = append(found.Calls, report.Call{
			From: at, To: at, Kind: fmt.Sprintf("audit record %d", e.Sequence), User: e.Subject, Node: e.Holder, Outcome: string(e.Kind), Details: e.Text(),
		})
		found.At = at
	}
	return found
}

// afterwards is how long after the end of a fault calls may still fail because of it.
const afterwards = 5 * time.Second

// missing returns the longest time within a time span without a successful call of a kind at any node.
func (r *run) missing(ops []*judge.Op, last, end time.Duration, counts func(*judge.Op) bool) (longest time.Duration) {
	for _, o := range ops { // in the order in which they ended
		at := min(o.Ended.Sub(r.began), end)
		if o.Outcome == judge.OK && counts(o) && at > last {
			longest, last = max(longest, at-last), at
		}
	}
	return max(longest, end-last)
}

// seconds counts the calls by node and by the second in which they ended.
func (r *run) seconds(ops []*judge.Op) (all []report.Second) {
	type slot struct {
		at   time.Duration
		node string
	}
	found := make(map[slot]*report.Second)
	took := make(map[slot][]time.Duration)
	for _, o := range ops {
		at := slot{o.Ended.Sub(r.began).Truncate(time.Second), o.Process}
		if found[at] == nil {
			found[at] = &report.Second{At: at.at, Node: at.node}
		}
		s := found[at]
		s.Staleness = max(s.Staleness, o.Staleness)
		switch {
		case o.Outcome == judge.Open || strings.Contains(o.Err, context.DeadlineExceeded.Error()):
			s.Failed++
		case o.Outcome != judge.OK:
			s.Refused++
		case o.Kind == judge.Verify:
			s.Verifies++
			if o.Reason != v1.VerifyResponse_NONE {
				s.Invalid++
			}
		default:
			s.Writes++
		}
		if o.Outcome == judge.OK {
			took[at] = append(took[at], o.Ended.Sub(o.Began))
		}
	}
	for _, n := range r.nodes {
		for at, age := range n.stale {
			if s := found[slot{at, n.service()}]; s != nil {
				s.Staleness = max(s.Staleness, age)
			}
		}
	}
	for at, s := range found {
		if t := took[at]; len(t) > 0 {
			slices.Sort(t)
			s.P50, s.P99 = t[len(t)/2], t[len(t)*99/100]
		}
		all = append(all, *s)
	}
	slices.SortFunc(all, func(a, b report.Second) int { return cmp.Or(cmp.Compare(a.At, b.At), strings.Compare(a.Node, b.Node)) })
	return all
}

// compareAudit reads the audit records of all nodes, and checks that they are complete and equal.
func compareAudit(ctx context.Context, r *run) (found []judge.Violation) {
	add := func(format string, args ...any) {
		found = append(found, judge.Violation{What: fmt.Sprintf(format, args...)})
	}
	if r.report.Interrupted || r.report.Error != "" { // some nodes may not answer
		for _, promise := range []string{"P6", "P8"} {
			found = append(found, judge.Violation{What: promise + ": the run ended early", Undecided: true})
		}
		return found
	}
	var all []judge.Chain
	for _, n := range r.nodes {
		c, err := auditOf(ctx, n, r.head)
		if err != nil {
			add("P8: the audit records of %s cannot be read: %v", n.service(), err)
			continue
		}
		all = append(all, c)
	}
	return append(found, judge.CheckAudit(all)...)
}

// auditHead reads the head of the audit records in the state of the node that answers.
func auditHead(ctx context.Context, api *rpcclient.Client) (head audit.Head, err error) {
	res, err := api.AuditHead(ctx)
	if err != nil {
		return head, err
	}
	head.Sequence = res.GetSequence()
	head.Hash, err = audit.ParseHash(res.GetHash())
	return head, err
}

// auditOf reads the audit records of a node after a head, up to the head in its state when the function is called.
func auditOf(ctx context.Context, n *node, from audit.Head) (judge.Chain, error) {
	ctx, cancel := context.WithTimeout(ctx, recoveredWithin)
	defer cancel()
	chain := judge.Chain{Node: n.service(), From: from}
	var err error
	if chain.Head, err = auditHead(ctx, n.api); err != nil {
		return chain, err
	}
	chain.Records, err = readAudit(ctx, from.Sequence+1, chain.Head.Sequence, func(next, count uint64) ([]audit.Entry, error) {
		page, err := n.api.AuditList(ctx, &v1.AuditServiceListRequest{From: next, PageSize: int32(min(count, 1000))})
		if err != nil {
			return nil, err
		}
		return rpc.AuditEntries(page.GetRecords())
	})
	return chain, err
}

// readAudit reads the records from first to last. It waits for missing ones until the context ends: a node fetches those that
// it has dropped on a full disk only some seconds after there is space again.
func readAudit(ctx context.Context, first, last uint64, list func(next, count uint64) ([]audit.Entry, error)) (all []audit.Entry, _ error) {
	for next := first; next <= last; {
		page, err := list(next, last-next+1)
		if err != nil {
			return all, fmt.Errorf("record %d: %w", next, err)
		}
		began := next
		for _, e := range page {
			if e.Sequence > next {
				break
			}
			all, next = append(all, e), next+1
		}
		if next == began && pause(ctx, lookEvery) != nil {
			return all, fmt.Errorf("record %d stays missing", next)
		}
	}
	return all, nil
}
