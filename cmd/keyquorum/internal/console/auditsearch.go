package console

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/admin"
	"github.com/keyquorum/keyquorum/internal/audit"
	"github.com/keyquorum/keyquorum/internal/identity"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// A node of 0.1.0 cannot search. The console reads its records backwards in chunks, and stops after maxListed.
const (
	chunkRecords = 250
	maxListed    = 200 * chunkRecords
)

type query struct {
	filter filter
	// until is the time from which filter matches no record; zero if there is none.
	until time.Time
	// before is the record after the last one to read; 0 for the newest.
	before uint64
	// backTo is the id of a key whose first record ends the search; empty for none.
	backTo string
	limit  int
	// paged is set if the page has its own link to older records.
	paged bool
}

// records is the result of a search.
type records struct {
	// Rows are the matches among the records From to To, the newest first.
	Rows     []recordRow
	From, To uint64
	// Gone is set if the node does not have the records before From.
	Gone    bool
	Problem *note

	// missing is how many of the records From to To the node does not have.
	missing uint64
	// complete is set if older records do not matter.
	complete bool
	refused  bool
}

func search(ctx context.Context, s *snapshot, q query) records {
	found, err := ask(ctx, s, s.timeout, func(ctx context.Context, node *rpcclient.Client) (records, error) {
		found, err := q.run(ctx, s, node)
		if err == nil {
			found.Problem = q.shortfall(ctx, node, &found)
			ctx, cancel := context.WithTimeout(ctx, s.timeout/4)
			defer cancel()
			addLabels(ctx, node, found.Rows)
		}
		return found, err
	})
	if err != nil {
		return records{Problem: problemOf(err, "The audit log", identity.Auditor), refused: isRefusal(err)}
	}
	return found
}

// run searches until it has enough matches, or for half of the page's time.
func (q query) run(ctx context.Context, s *snapshot, node *rpcclient.Client) (found records, err error) {
	stop, req := time.Now().Add(s.timeout/2), q.filter.Request()
	req.PageSize = recordsPerPage
	if req.Before, err = q.start(ctx, node); err != nil {
		return found, err
	}
	for pages := (backwards{node: node}); ; req.Before = found.From {
		page, err := pages.next(ctx, req)
		if err != nil {
			return found, err
		}
		found.From, found.To = page.GetFrom(), max(found.To, page.GetTo())
		found.missing += page.GetMissing()
		for _, r := range page.GetRecords() {
			if q.filter.Matches(r) {
				found.Rows = append(found.Rows, s.rowOf(r))
			}
			if found.complete = len(found.Rows) == q.limit || q.endsAt(r); found.complete {
				found.From = r.GetSequence()
				return found, nil
			}
		}
		found.Gone = !page.GetMore() && found.From > 1
		if !page.GetMore() || pages.listed >= maxListed || !time.Now().Before(stop) {
			return found, nil
		}
	}
}

// endsAt reports whether a record is that of the making of the key backTo.
func (q query) endsAt(r *v1.AuditRecord) bool {
	kind := audit.Kind(r.GetKind())
	return q.backTo != "" && r.GetKeyId() == q.backTo && (kind == audit.KeyMade || kind == audit.KeyRotated)
}

// start returns the record after the last one to search; 0 for the newest.
func (q query) start(ctx context.Context, node *rpcclient.Client) (uint64, error) {
	if q.before != 0 || q.until.IsZero() {
		return q.before, nil
	}
	last, err := storedAt(ctx, node)
	if err != nil {
		return 0, err
	}
	return (&admin.AuditFilter{Since: q.until}).First(ctx, node, last)
}

// shortfall says which records were not searched, if they could have had more matches.
func (q query) shortfall(ctx context.Context, node *rpcclient.Client, found *records) *note {
	var lacks string
	if found.missing > 0 {
		lacks = fmt.Sprintf("This node lacks %s of the searched records, so matches can be missing.", number(found.missing))
	}
	if q.paged || found.From <= 1 || found.From > found.To || found.complete {
		if lacks == "" {
			return nil
		}
		return &note{Warning, lacks}
	}
	text := fmt.Sprintf("Searched records %s to %s", number(found.From), number(found.To))
	page, _ := node.AuditList(ctx, &v1.AuditServiceListRequest{From: found.From, PageSize: 1}) // the numbers will do
	if first := page.GetRecords(); len(first) > 0 && first[0].GetTime() != nil {
		text += ", back to " + moment{Time: first[0].GetTime().AsTime()}.Stamp() + " UTC"
	}
	if len(found.Rows) == 0 {
		text += ", without a match"
	}
	if found.Gone {
		return &note{Unknown, text + ". This node has no older records. " + lacks}
	}
	return &note{Warning, text + `. Older records were not searched: "keyquorum audit --user" reads them all. ` + lacks}
}

// backwards gets pages of a node's records, the newest first.
type backwards struct {
	node *rpcclient.Client
	// listed counts the records that were asked of a node that cannot search.
	listed uint64
}

func (b *backwards) next(ctx context.Context, req *v1.SearchRequest) (_ *v1.SearchResponse, err error) {
	page := &v1.SearchResponse{To: req.GetBefore() - 1}
	if b.listed == 0 {
		if found, err := b.node.AuditSearch(ctx, req); !errors.Is(err, rpcclient.ErrUnimplemented) {
			return found, err
		}
		stored, err := storedAt(ctx, b.node)
		if err != nil {
			return nil, err
		}
		page.To = min(page.GetTo(), stored) // 0 has wrapped around
	}
	b.listed += chunkRecords
	page.From = page.GetTo() + 1
	first := page.GetFrom() - min(chunkRecords, page.GetTo())
	if page.Records, err = readRange(ctx, b.node, first, page.GetFrom()); len(page.GetRecords()) > 0 {
		page.From = page.GetRecords()[0].GetSequence()
	}
	slices.Reverse(page.GetRecords())
	page.Missing = page.GetTo() + 1 - page.GetFrom() - uint64(len(page.GetRecords()))
	page.More = page.GetFrom() == first && first > 1
	return page, err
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
