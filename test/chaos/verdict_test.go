package main

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/keyquorum/keyquorum/internal/audit"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/test/chaos/report"
	"github.com/keyquorum/keyquorum/test/judge"
)

func TestFinish(t *testing.T) {
	r := &run{options: options{out: t.TempDir()}, own: true, cluster: &cluster{began: time.Now().Add(-time.Minute)}}
	r.view = newView(nil, r)
	at := func(s time.Duration) time.Time { return r.began.Add(s * time.Second) }
	for _, s := range []time.Duration{10, 12, 14, 26} {
		o := r.history.Begin(judge.Verify, "ada")
		r.history.End(o)
		o.Outcome, o.Began, o.Ended, o.Expires = judge.OK, at(s), at(s), at(3600)
	}
	for _, from := range []time.Duration{10, 15} {
		r.report.Faults = append(r.report.Faults, report.Fault{Kind: "kill", From: from * time.Second, To: (from + 4) * time.Second, Bit: true})
	}
	r.report.Error = "node1 is not ready"
	status, err := r.finish(t.Context())
	if err != nil || status != int(report.Unknown) {
		t.Errorf("status %d, %v", status, err)
	}
	if first, second := r.report.Faults[0].VerifiesMissing, r.report.Faults[1].VerifiesMissing; first != 2*time.Second || second != 9*time.Second {
		t.Errorf("missing %v and %v: an outage belongs to the latest fault", first, second)
	}
	if r.report.Unchecked["P6"] == "" || r.report.Unchecked["P8"] == "" || r.report.Unchecked["P11"] == "" {
		t.Errorf("not checked: %v", r.report.Unchecked)
	}
}

func TestABrokenAuditChainIsShownByItsRecords(t *testing.T) {
	r := &run{cluster: &cluster{began: time.Now()}}
	record := audit.Entry{Record: audit.Record{Sequence: 1, Time: r.began.Add(time.Second).UnixMilli(), Kind: audit.KeyMade, Subject: "ada"}}
	broken := judge.CheckAudit([]judge.Chain{{Node: "node1", Records: []audit.Entry{record}, Head: record.Head()}})
	if len(broken) != 1 {
		t.Fatalf("a wrong hash is one violation: %v", broken)
	}
	found := r.violation(broken[0])
	if found.Promise != "P8" || len(found.Calls) != 1 || found.Calls[0].Node != "node1" || found.Calls[0].User != "ada" || found.At.Round(time.Second) != time.Second {
		t.Errorf("%+v", found)
	}
}

func TestAGapInTheAuditRecordsMustCloseInTime(t *testing.T) {
	for lasts, want := range map[time.Duration]string{
		10 * time.Second:    "[1 2 3 4 5 6] <nil>",
		2 * recoveredWithin: "[1 2] record 3 stays missing",
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), recoveredWithin)
			defer cancel()
			filled := time.Now().Add(lasts)
			records, err := readAudit(ctx, 1, 6, func(next, count uint64) (page []audit.Entry, _ error) {
				for i := next; uint64(len(page)) < count; i++ {
					if i < 3 || i > 4 || time.Now().After(filled) {
						page = append(page, audit.Entry{Record: audit.Record{Sequence: i}})
					}
				}
				return page, nil
			})
			var numbers []uint64
			for _, e := range records {
				numbers = append(numbers, e.Sequence)
			}
			if got := fmt.Sprint(numbers, err); got != want {
				t.Errorf("a gap of %v: %s, want %s", lasts, got, want)
			}
		})
	}
}

func TestAFaultThatIsNotRun(t *testing.T) {
	r := &run{cluster: &cluster{began: time.Now()}}
	r.view = newView(nil, r)
	s := step{Fault: fault{name: "loss"}}
	for range 3 {
		if err := r.cannot(s, "no NFQUEUE"); err != nil {
			t.Error(err)
		}
	}
	r.all = true
	if err := r.cannot(s, "no NFQUEUE"); err == nil || len(r.report.NotRun) != 1 {
		t.Errorf("%v, %v", err, r.report.NotRun)
	}
}

func TestNodesMustKnowAnAPITokenFromItsCreation(t *testing.T) {
	r := &run{cluster: &cluster{began: time.Now()}, rules: judge.Rules{MaxStaleness: 5 * time.Second}}
	for _, after := range []time.Duration{time.Second, 11 * time.Second} {
		o := r.intruder.succeeded.Begin(judge.Issue, "ada")
		o.Outcome, o.Began = judge.Failed, r.began.Add(after)
		r.intruder.succeeded.End(o)
	}
	if found := checkLimits(t.Context(), r); len(found) != 2 {
		t.Error(found)
	}
}

func TestOnlyTheNodeProvesThatItsClockIsWrong(t *testing.T) {
	now := time.Now()
	for want, status := range map[bool][]*v1.StatusResponse{
		false: {nil, {Clock: &v1.Clock{Known: true, Time: timestamppb.New(now), Offset: durationpb.New(time.Millisecond)}}},
		true:  {{}, {Clock: &v1.Clock{Known: true, Time: timestamppb.New(now), Offset: durationpb.New(-time.Second)}}},
	} {
		for _, s := range status {
			n := &node{status: s, looked: now}
			if got := n.clockProof(); (got != "") != want {
				t.Errorf("%v: %q", s, got)
			}
		}
	}
}
