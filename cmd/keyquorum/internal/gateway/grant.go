package gateway

import (
	"errors"
	"net/http"

	"github.com/keyquorum/keyquorum/client"
)

const refreshGrant = "refresh_token"

// grant serves /token, which has only the refresh grant (RFC 6749, 6).
func (g *Gateway) grant(w http.ResponseWriter, r *http.Request) {
	kind, ok := formValue(w, r, "grant_type")
	if !ok {
		return
	}
	if kind != refreshGrant {
		oauthError(w, http.StatusBadRequest, "unsupported_grant_type",
			"grant_type: must be refresh_token; the application logs users in")
		return
	}
	shown, ok := formValue(w, r, "refresh_token")
	if !ok {
		return
	}
	kq, ok := g.requestedClient(w, r, r.Form)
	if !ok {
		return
	}
	switch t, err := kq.Refresh(r.Context(), shown); {
	case errors.Is(err, client.ErrInvalidToken):
		g.log.warn("grant", "a refresh token was refused", "error", err)
		oauthError(w, http.StatusBadRequest, "invalid_grant",
			"refresh_token: it is not valid for this audience, or its session has ended: log in again")
	case err != nil:
		g.oauthFailure(w, r, err)
	default:
		// Unlike ExpiresAt, the cookie's lifetime needs no correct clock on this machine.
		body := map[string]any{"access_token": t.Reveal(), "token_type": "Bearer", "expires_in": kq.Cookie(t).MaxAge}
		if offer := t.RevealRefresh(); offer != "" {
			body["refresh_token"] = offer
		}
		w.Header().Set("Pragma", "no-cache")
		respond(w, http.StatusOK, body)
	}
}
