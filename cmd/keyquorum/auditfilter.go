package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/internal/audit"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// auditFilter selects records. It runs in the command, so it works with nodes of any version, and a request never
// costs a node more than one page. Zero fields match all records.
type auditFilter struct {
	user         string
	kinds        []audit.Kind
	since, until time.Time
}

func (f *auditFilter) empty() bool {
	return f.user == "" && len(f.kinds) == 0 && f.since.IsZero() && f.until.IsZero()
}

func (f *auditFilter) matches(r *v1.AuditRecord) bool {
	kind, at := audit.Kind(r.GetKind()), r.GetTime().AsTime()
	return (f.user == "" || r.GetSubject() == f.user && kind.AboutUser()) &&
		(len(f.kinds) == 0 || slices.Contains(f.kinds, kind)) &&
		!at.Before(f.since) && (f.until.IsZero() || at.Before(f.until))
}

// first returns the number of the record to start at, by a binary search up to the record last. If the cluster's time
// was set back, it may skip records that were dated ahead, but none that were made after f.since.
func (f *auditFilter) first(ctx context.Context, client *rpcclient.Client, last uint64) (uint64, error) {
	low, high := uint64(1), last+1
	for low < high && !f.since.IsZero() {
		middle := low + (high-low)/2
		page, err := client.AuditList(ctx, &v1.AuditServiceListRequest{From: middle, PageSize: 1})
		if err != nil {
			return 0, err
		}
		if records := page.GetRecords(); len(records) > 0 && records[0].GetTime().AsTime().Before(f.since) {
			low = middle + 1
		} else {
			high = middle
		}
	}
	return low, nil
}

func parseAuditKind(text string) (audit.Kind, error) {
	kind := audit.Kind(strings.ToUpper(strings.ReplaceAll(strings.TrimSpace(text), "-", "_")))
	if slices.Contains([]audit.Reason{audit.RefreshReused, audit.Idle, audit.MaxAge}, audit.Reason(kind)) {
		return "", fmt.Errorf("%s is a reason: look for it in the records of --kind %s", kind, audit.SessionEnded)
	}
	if !slices.Contains(audit.Kinds(), kind) {
		return "", fmt.Errorf("%q is none of %v", text, audit.Kinds())
	}
	return kind, nil
}

// parseAuditTime accepts a time, a date, or a duration before now. It returns the zero time for no text.
func parseAuditTime(text string, now time.Time) (time.Time, error) {
	if text == "" {
		return time.Time{}, nil
	}
	if at, ok := parseInstant(text); ok {
		return at, nil
	}
	if ago, err := cli.ParseDuration(text); err == nil && ago >= 0 {
		return now.Add(-ago), nil
	}
	return time.Time{}, fmt.Errorf("%q is not a time: write it like 2h (ago), 2026-01-31 or 2026-01-31T09:00:00Z", text)
}

// parseInstant accepts a date, which begins at 0:00 UTC, or a time with its zone as in RFC 3339.
func parseInstant(text string) (time.Time, bool) {
	text = strings.Replace(strings.ToUpper(text), " ", "T", 1)
	for _, layout := range []string{time.RFC3339, "2006-01-02T15:04Z07:00", time.DateOnly} {
		if at, err := time.Parse(layout, text); err == nil {
			return at, true
		}
	}
	return time.Time{}, false
}
