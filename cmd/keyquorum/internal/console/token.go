package console

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/keyquorum/keyquorum/internal/audit"
	"github.com/keyquorum/keyquorum/internal/identity"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
	"github.com/keyquorum/keyquorum/internal/secret"
	"github.com/keyquorum/keyquorum/internal/token"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// tokenLike finds JWTs, refresh tokens and API tokens in a text.
var tokenLike = regexp.MustCompile(`eyJ[\w-]{10,}\.[\w-]+\.|kqr?_[\w-]{40,}`)

// refuseTokens returns a message if a field that pages and URLs repeat has a token.
func refuseTokens(fields ...string) *note {
	if slices.ContainsFunc(fields, tokenLike.MatchString) {
		return &note{Warning, "That looks like a token. Paste it on the page Token, which keeps it out of URLs and pages."}
	}
	return nil
}

// tokenPage never has the token itself.
type tokenPage struct {
	frame
	// Verdict is a word or two; empty if there is none. Reason is its name in the API.
	Verdict, Reason, Why string
	Level                Level
	Problem              *note
	Stale                bool

	// User, Session and Content are what the token says of itself.
	User, Session   string
	Content         *token.Verified
	Issued, Expires *moment
	Claims          string
	// Label is that of its session, if that still exists.
	Label string
	// LoggedIn and Bound are what a node says of its session.
	LoggedIn *moment
	Bound    bool
	// Ends has the audit records that may have ended the token's key.
	Ends *records
}

func (c *Console) tokenForm(v *visit) {
	render(v, "token", tokenPage{frame: v.frame("Token", "token", false)})
}

func (c *Console) explainToken(v *visit) {
	page := tokenPage{frame: v.frame("Token", "token", false)}
	raw := secret.Unwrap(v.r.PostForm.Get("token"))
	if words := strings.Fields(raw); len(words) == 2 && token.IsRefresh(words[1]) {
		raw = words[0] // the output of issue --refresh
	}
	_, _, isAPIToken := identity.ParseAPIToken(raw)
	refresh, isRefresh := token.ParseRefresh(raw)
	content, isAccess := token.ReadUnverified(raw)
	switch {
	case raw == "":
		page.Problem = &note{Warning, "Paste a token into the field."}
	case isAPIToken:
		page.Verdict, page.Level = "An API token", Unknown
		page.Why = "It identifies an application, not a user. The page Expiry lists all API tokens."
	case isRefresh:
		page.explainRefresh(v, refresh)
	case isAccess:
		page.describe(content, v.cluster.now())
		page.verify(v, raw, strings.TrimSpace(v.r.PostForm.Get("audience")))
		page.findLabel(v)
	default:
		page.Verdict, page.Level, page.Reason = "Invalid", Bad, v1.VerifyResponse_MALFORMED.String()
		page.Why = "It is not a Keyquorum token, or it was cut or changed. Copy all three parts, without line breaks."
	}
	render(v, "token", page)
}

// explainRefresh only looks for the session: to verify a refresh token is to spend it.
func (p *tokenPage) explainRefresh(v *visit, refresh token.Refresh) {
	p.User, p.Session, p.Verdict, p.Level = refresh.User, refresh.Session, "A refresh token", Unknown
	p.Why = "The console does not verify it, because using a refresh token can end its session."
	all, stale, err := sessionsOf(v.r.Context(), v.cluster, p.User)
	if p.Problem = problemOf(err, "Looking for its session", identity.Viewer); err != nil {
		return
	}
	p.Stale = stale
	if i := slices.IndexFunc(all, func(d *v1.SessionDetail) bool {
		same := d.SecretId == nil || d.GetSecretId() == refresh.SecretID // older nodes do not tell
		return same && d.GetSession().GetSession() == p.Session && d.GetSession().GetRefreshExpiresAt() != nil
	}); i >= 0 {
		p.Label, p.Bound = all[i].GetSession().GetLabel(), all[i].GetSession().GetBinding() == v1.Session_BOUND
		if p.Bound {
			p.Why += " A session with its id exists, and refreshes only with a signature by its device's key."
		} else {
			p.Why += " A session with its id exists, and can refresh."
		}
		return
	}
	p.Verdict, p.Level, p.Why = "Invalid", Bad, "It is a refresh token whose session has ended, or never existed here."
	p.Ends = new(search(v.r.Context(), v.cluster, query{
		filter: ending{userHistory: userHistory{p.User}, session: p.Session},
		backTo: refresh.SecretID, limit: historyRecords,
	}))
}

func (p *tokenPage) describe(content token.Verified, now time.Time) {
	p.User, p.Session, p.Content = content.Subject, content.Session, &content
	p.Issued, p.Expires = &moment{content.IssuedAt, now}, &moment{content.ExpiresAt, now}
	if claims := content.OwnClaims(); len(claims.GetFields()) > 0 {
		var text strings.Builder
		encoder := json.NewEncoder(&text)
		encoder.SetEscapeHTML(false) // the template does it
		encoder.SetIndent("", "  ")
		_ = encoder.Encode(claims.AsMap()) // they were read from JSON
		p.Claims = text.String()
	}
}

// verify uses the token's own audience if none is given.
func (p *tokenPage) verify(v *visit, raw, audience string) {
	if audience == "" && len(p.Content.Audience) > 0 {
		audience = p.Content.Audience[0]
	}
	res, stale, err := askFreshOrStale(v.r.Context(), v.cluster,
		func(ctx context.Context, node *rpcclient.Client, stale bool) (*v1.VerifyResponse, error) {
			req := &v1.VerifyRequest{Token: raw, Audience: audience, OmitClaims: true}
			if stale {
				req.Consistency = v1.VerifyRequest_STALE_OK
			}
			return node.Verify(ctx, req)
		})
	if p.Problem = problemOf(err, "Verifying a token", identity.Verifier); err != nil {
		return
	}
	p.Stale, p.Why = stale, p.why(res.GetReason())
	p.LoggedIn, p.Bound = momentOf(res.GetLoggedInAt(), v.cluster.now()), res.GetBound()
	switch {
	case !res.GetValid():
		p.Verdict, p.Level, p.Reason = "Invalid", Bad, res.GetReason().String()
	case stale:
		p.Verdict, p.Level = "Valid, as far as one node knows", Warning
	default:
		p.Verdict, p.Level = "Valid", Good
	}
	if res.GetReason() == v1.VerifyResponse_KEY_NOT_FOUND {
		p.Ends = new(search(v.r.Context(), v.cluster, query{
			filter: ending{userHistory{p.User}, p.Session, p.Content.KeyID, p.Content.IssuedAt},
			backTo: p.Content.KeyID, limit: historyRecords,
		}))
	}
}

// findLabel looks for the session of an access token, unless a record says that it has ended.
func (p *tokenPage) findLabel(v *visit) {
	if p.Problem != nil || p.Ends != nil && slices.ContainsFunc(p.Ends.Rows, recordRow.endsSession) {
		return
	}
	all, _, _ := sessionsOf(v.r.Context(), v.cluster, p.User) // the id will do
	p.Label = labelAt(all, p.Session, p.Content.IssuedAt)
}

func (p *tokenPage) why(reason v1.VerifyResponse_Reason) string {
	var only string
	if len(p.Content.Audience) > 0 {
		only = " Only a service that names one of its audiences accepts it."
	}
	return cmp.Or(map[v1.VerifyResponse_Reason]string{
		v1.VerifyResponse_NONE:    fmt.Sprintf("It expires %s.%s", p.Expires.Relative(), only),
		v1.VerifyResponse_EXPIRED: fmt.Sprintf("It expired %s. The user has to refresh or log in.", p.Expires.Relative()),
		v1.VerifyResponse_KEY_NOT_FOUND: "The cluster does not have its key: the session has ended, its key or claims " +
			"were replaced, or the token is from another cluster.",
		v1.VerifyResponse_SIGNATURE_INVALID: "It was not signed with the key that it names: it was changed or forged.",
		v1.VerifyResponse_NOT_YET_VALID:     "It is dated after the cluster's time. Check the clocks of the nodes.",
		v1.VerifyResponse_ISSUER_MISMATCH:   "Its issuer is not the one in the cluster's settings.",
		v1.VerifyResponse_AUDIENCE_MISMATCH: "It is not for the audience that you entered.",
	}[reason], "This version does not know the reason.")
}

// ending selects the records that may have ended a token.
type ending struct {
	userHistory
	session, keyID string
	issued         time.Time
}

func (e ending) Matches(r *v1.AuditRecord) bool {
	if audit.Kind(r.GetKind()) == audit.ClusterRecovered {
		return !r.GetTime().AsTime().Before(e.issued)
	}
	datedAhead := audit.Reason(r.GetReason()) == audit.DatedAhead // then the token's date is later than its end
	if !e.userHistory.Matches(r) || r.GetTime().AsTime().Before(e.issued) && !datedAhead {
		return false
	}
	switch audit.Kind(r.GetKind()) {
	case audit.EverybodyRevoked:
		return true
	case audit.Revoked:
		all := r.GetSession() == "" && r.GetKeyId() == ""
		return r.GetKeys() > 0 && (all || r.GetSession() == e.session)
	case audit.SessionEnded, audit.ClaimsChanged:
		return r.GetSession() == e.session
	case audit.KeyDeleted:
		return r.GetKeyId() == e.keyID
	default:
		return false
	}
}
