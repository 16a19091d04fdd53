package gateway

import (
	"errors"
	"net/http"
	"strings"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
)

const (
	refreshGrant = "refresh_token"
	invalidGrant = "invalid_grant"
)

// grant serves /token, which has only the refresh grant (RFC 6749, 6).
func (g *Gateway) grant(w http.ResponseWriter, r *http.Request) {
	kind, ok := g.formValue(w, r, "grant_type")
	if !ok {
		return
	}
	if kind != refreshGrant {
		g.oauthError(w, r, http.StatusBadRequest, "unsupported_grant_type",
			"grant_type: must be refresh_token; the application logs users in")
		return
	}
	shown, ok := g.formValue(w, r, "refresh_token")
	if !ok {
		return
	}
	kq, ok := g.requestedClient(w, r, r.Form)
	if !ok {
		return
	}
	t, err := g.refresh(r, kq, shown)
	switch stale, isStale := errors.AsType[*client.NonceError](err); {
	case isStale:
		g.askForNonce(w, r, stale.Nonce)
	case errors.Is(err, client.ErrProof):
		g.refuseProof(w, r, err)
	case g.keepsLogins(r) && isForOtherAudience(err): // a wrong --audience would log every device out
		g.log.warn("grant audience", "a refresh token is for another audience: check --audience", "error", err)
		g.oauthError(w, r, http.StatusInternalServerError, "server_error",
			"refresh_token: it is for another audience: correct the request's audience, or the gateway's --audience")
	case errors.Is(err, client.ErrInvalidToken):
		g.log.warn("grant", "a refresh token was refused", "error", err)
		g.oauthError(w, r, http.StatusBadRequest, invalidGrant,
			"refresh_token: it is not valid for this audience, or its session has ended: log in again")
	case err != nil:
		g.oauthFailure(w, r, err)
	default:
		body := map[string]any{"access_token": t.Reveal(), "token_type": "Bearer", "expires_in": int(t.Lifetime().Seconds())}
		if offer := t.RevealRefresh(); offer != "" {
			body["refresh_token"] = offer
		}
		w.Header().Set("Pragma", "no-cache")
		respond(w, http.StatusOK, body)
	}
}

// isForOtherAudience reports whether a refresh token was refused although it is genuine and its session lives. Nodes say
// so only in their message, since the code and the field are those of an ended session.
func isForOtherAudience(err error) bool {
	e, ok := errors.AsType[*rpcclient.Error](err)
	return ok && errors.Is(err, client.ErrInvalidToken) && strings.HasPrefix(e.Message, "refreshToken: is for another audience")
}
