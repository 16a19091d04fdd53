package gateway

import (
	"errors"
	"net/http"

	"github.com/keyquorum/keyquorum/internal/rpcclient"
)

// Values of Retry-After, in seconds. A refresh budget is whole again after a minute.
const retrySoon, retryLater = "1", "60"

// keepsLogins reports whether the response must not look like a logout unless it is one.
func (g *Gateway) keepsLogins(r *http.Request) bool {
	return g.cfg.RetryableTokenErrors && r.URL.Path == "/token"
}

// oauthError responds as in RFC 6749, 5.2, except where keepsLogins forbids that: AppAuth takes the field "error" for
// the end of the session, on Android with any status and on iOS with any 4xx. The body stays JSON, as oidc-client-ts
// reports no other.
func (g *Gateway) oauthError(w http.ResponseWriter, r *http.Request, status int, code, description string) {
	body := map[string]any{}
	if description != "" {
		body["error_description"] = description
	}
	switch {
	case !g.keepsLogins(r) || code == invalidGrant || code == useNonce:
		body["error"] = code
	case status == http.StatusForbidden || status == http.StatusInternalServerError: // only an operator can help
		status = http.StatusServiceUnavailable
		w.Header().Set("Retry-After", retryLater)
	}
	respond(w, status, body)
}

// oauthFailure reports a failed call to the cluster. Callers retry after 503, so errors that last get other statuses.
func (g *Gateway) oauthFailure(w http.ResponseWriter, r *http.Request, err error) {
	cause, status, code := r.URL.Path, http.StatusServiceUnavailable, "temporarily_unavailable"
	var matter string
	switch {
	case rpcclient.IsOverBudget(err):
		cause = "budget" // as in refuse
		matter = "the session or its user has exceeded refreshes-per-minute; keep the refresh token, and retry in a minute"
		w.Header().Set("Retry-After", retryLater)
	case errors.Is(err, rpcclient.ErrPermissionDenied):
		status, code = http.StatusForbidden, "unauthorized_client"
		matter = "the gateway needs the role verifier for /introspect, refresher for /token, and revoker for /revoke"
	case errors.Is(err, rpcclient.ErrUnauthenticated), errors.Is(err, rpcclient.ErrUnimplemented),
		errors.Is(err, rpcclient.ErrFailedPrecondition), errors.Is(err, rpcclient.ErrInvalidArgument):
		status, code = http.StatusInternalServerError, "server_error"
		matter = "the cluster rejects the gateway's credentials or settings; the gateway's log says why"
	default:
		matter = "the cluster cannot answer; keep the token, and retry"
		w.Header().Set("Retry-After", retrySoon)
	}
	g.log.warn(cause, "an OAuth request failed", "endpoint", r.URL.Path, "error", err)
	if g.isAuthentic(r) { // errors can name nodes
		matter += ": " + err.Error()
	}
	g.oauthError(w, r, status, code, matter)
}
