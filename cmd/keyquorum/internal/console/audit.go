package console

import (
	"context"
	"errors"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/admin"
	"github.com/keyquorum/keyquorum/internal/audit"
	"github.com/keyquorum/keyquorum/internal/identity"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

const (
	recordsPerPage = 50
	// A search reads backwards in chunks, and stops after maxSearched records.
	chunkRecords = 250
	maxSearched  = 8 * chunkRecords
)

// filter selects audit records.
type filter interface {
	Matches(r *v1.AuditRecord) bool
}

// userHistory selects what has happened to the sessions and keys of a user.
type userHistory struct{ user string }

func (h userHistory) Matches(r *v1.AuditRecord) bool {
	kind := audit.Kind(r.GetKind())
	return kind == audit.EverybodyRevoked || kind.AboutUser() && kind != audit.TokenIssued && r.GetSubject() == h.user
}

type query struct {
	filter filter
	// until is the time from which filter matches no record; zero if there is none.
	until time.Time
	// before is the record after the last one to read; 0 for the newest.
	before uint64
	limit  int
}

// records is the result of a search.
type records struct {
	// Rows are the matches among the records From to To, the newest first.
	Rows     []recordRow
	From, To uint64
	// Gone is set if the node does not have the records before From.
	Gone    bool
	Problem *note

	refused bool
}

type recordRow struct {
	*v1.AuditRecord
	// At is nil for a record from before the cluster knew the time.
	At *moment
	// User is set if the subject is one. About is any other subject.
	User, About, NodeName string
	Level                 Level
}

func search(ctx context.Context, s *snapshot, q query) records {
	found, err := ask(ctx, s, s.timeout, func(ctx context.Context, node *rpcclient.Client) (records, error) {
		return q.run(ctx, s, node)
	})
	if err != nil {
		return records{Problem: problemOf(err, "The audit log", identity.Auditor), refused: isRefusal(err)}
	}
	return found
}

func (q query) run(ctx context.Context, s *snapshot, node *rpcclient.Client) (found records, err error) {
	if found.To, err = storedAt(ctx, node); err != nil {
		return found, err
	}
	if q.before != 0 {
		found.To = min(found.To, q.before-1)
	} else if !q.until.IsZero() {
		after, err := (&admin.AuditFilter{Since: q.until}).First(ctx, node, found.To)
		if err != nil {
			return found, err
		}
		found.To = after - 1
	}
	for found.From = found.To + 1; found.From > 1 && found.To+1-found.From < maxSearched && !found.Gone; {
		first := found.From - min(chunkRecords, found.From-1)
		chunk, err := readRange(ctx, node, first, found.From)
		if err != nil {
			return found, err
		}
		for _, r := range slices.Backward(chunk) {
			if found.From = r.GetSequence(); q.filter.Matches(r) {
				found.Rows = append(found.Rows, s.rowOf(r))
			}
			if len(found.Rows) == q.limit {
				return found, nil
			}
		}
		found.Gone = found.From != first
	}
	return found, nil
}

// storedAt returns the number of the last record in a node's files. Only older nodes need a quorum for that.
func storedAt(ctx context.Context, node *rpcclient.Client) (uint64, error) {
	activity, err := node.Activity(ctx)
	if !errors.Is(err, rpcclient.ErrUnimplemented) {
		return activity.GetAuditStored(), err
	}
	head, err := node.AuditHead(ctx)
	return head.GetStoredSequence(), err
}

// readRange returns the records that the node has from first on, and before end.
func readRange(ctx context.Context, node *rpcclient.Client, first, end uint64) (all []*v1.AuditRecord, _ error) {
	for first < end {
		size := int32(min(end-first, chunkRecords))
		page, err := node.AuditList(ctx, &v1.AuditServiceListRequest{From: first, PageSize: size})
		if err != nil || len(page.GetRecords()) == 0 {
			return all, err
		}
		for _, r := range page.GetRecords() {
			if r.GetSequence() < first || r.GetSequence() >= end {
				return all, nil
			}
			all, first = append(all, r), r.GetSequence()+1
		}
	}
	return all, nil
}

func (s *snapshot) rowOf(r *v1.AuditRecord) recordRow {
	row := recordRow{AuditRecord: r, At: momentOf(r.GetTime(), s.now()), NodeName: s.nameOf(r.GetNode())}
	kind := audit.Kind(r.GetKind())
	if kind.AboutUser() {
		row.User = r.GetSubject()
	} else {
		row.About = s.nameOf(r.GetSubject())
	}
	switch {
	case kind == audit.EverybodyRevoked, audit.Reason(r.GetReason()) == audit.RefreshReused:
		row.Level = Bad
	case kind == audit.Revoked, kind == audit.APITokenRevoked, kind == audit.MemberRemoved:
		row.Level = Warning
	}
	return row
}

type auditPage struct {
	frame
	User, Kind, Until string
	Kinds             []audit.Kind
	Fault             *note
	Records           records
	// Paged is set unless the page has the newest records that match.
	Paged bool
}

func (c *Console) audit(v *visit) {
	page, filter := auditForm(v)
	if page.Fault == nil {
		before, _ := strconv.ParseUint(v.r.Form.Get("before"), 10, 64) // 0 for anything but a number
		page.Records = search(v.r.Context(), v.cluster, query{filter, filter.Until, before, recordsPerPage})
		page.Paged = before != 0
		page.Live = !page.Paged && page.Until == "" && !page.Records.refused
	}
	render(v, "audit", page)
}

// filterAudit takes the filter by POST, so that a token that is pasted by mistake does not get into a URL.
func (c *Console) filterAudit(v *visit) {
	page, _ := auditForm(v)
	if page.Fault != nil {
		render(v, "audit", page)
		return
	}
	redirect(v.w, "audit?"+url.Values{"user": {page.User}, "kind": {page.Kind}, "until": {page.Until}}.Encode())
}

func auditForm(v *visit) (auditPage, *admin.AuditFilter) {
	page := auditPage{frame: v.frame("Audit log", "audit", false), Kinds: audit.Kinds()}
	user, kind, until := v.r.Form.Get("user"), v.r.Form.Get("kind"), v.r.Form.Get("until")
	if page.Fault = refuseTokens(user, kind, until); page.Fault != nil {
		return page, nil
	}
	page.User, page.Kind, page.Until = user, kind, until
	end, err := admin.ParseAuditTime(until, time.Now())
	filter := &admin.AuditFilter{User: user, Until: end}
	if err == nil && kind != "" {
		filter.Kinds = make([]audit.Kind, 1)
		filter.Kinds[0], err = admin.ParseAuditKind(kind)
	}
	if err != nil {
		page.Fault = &note{Warning, err.Error()}
	}
	return page, filter
}
