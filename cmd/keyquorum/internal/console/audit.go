package console

import (
	"net/url"
	"strconv"
	"time"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/admin"
	"github.com/keyquorum/keyquorum/internal/audit"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

const (
	recordsPerPage = 50
	// maxLive is how many records a page may search and still be reloaded all the time.
	maxLive = 10_000
)

// filter selects audit records.
type filter interface {
	// Request returns a search that finds at least the records that match.
	Request() *v1.SearchRequest
	Matches(r *v1.AuditRecord) bool
}

// userHistory selects what has happened to the sessions and keys of a user.
type userHistory struct{ user string }

func (h userHistory) Request() *v1.SearchRequest {
	return &v1.SearchRequest{User: h.user, SkipIssued: true}
}

func (h userHistory) Matches(r *v1.AuditRecord) bool {
	kind := audit.Kind(r.GetKind())
	return kind == audit.EverybodyRevoked || kind.AboutUser() && kind != audit.TokenIssued && r.GetSubject() == h.user
}

type recordRow struct {
	*v1.AuditRecord
	// At is nil for a record from before the cluster knew the time.
	At *moment
	// User is set if the subject is one. About is any other subject.
	User, About, NodeName string
	// Label is that of the record's session, if that still exists.
	Label string
	By    credential
	Level Level
}

func (s *snapshot) rowOf(r *v1.AuditRecord) recordRow {
	row := recordRow{AuditRecord: r, At: momentOf(r.GetTime(), s.now()), NodeName: s.nameOf(r.GetNode())}
	row.By = s.credentialOf(r.GetActor())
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
		page.Records = search(v.r.Context(), v.cluster, query{
			filter: filter, until: filter.Until, before: before, limit: recordsPerPage, paged: true,
		})
		page.Paged = before != 0
		page.Live = !page.Paged && page.Until == "" && !page.Records.refused &&
			page.Records.To < page.Records.From+maxLive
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
