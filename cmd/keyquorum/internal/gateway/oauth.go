package gateway

import (
	"crypto/sha256"
	"crypto/subtle"
	"encoding/base64"
	"encoding/json"
	"errors"
	"maps"
	"net/http"
	"net/url"
	"strings"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// maxForm is the maximum size of a request to an OAuth endpoint in bytes.
const maxForm = 64 << 10

// serveOAuth serves the endpoints of RFC 7662, 7009 and 8414.
func (g *Gateway) serveOAuth(w http.ResponseWriter, r *http.Request) {
	switch {
	case len(g.cfg.Secret) == 0:
		http.Error(w, "this needs a secret for its callers: see --secret-file", http.StatusNotFound)
	case strings.HasPrefix(r.URL.Path, "/.well-known/"):
		g.describe(w, r)
	case r.Method != http.MethodPost:
		w.Header().Set("Allow", http.MethodPost)
		respond(w, http.StatusMethodNotAllowed, map[string]any{"error": "invalid_request"})
	default:
		r.Body = http.MaxBytesReader(w, r.Body, maxForm)
		if err := r.ParseForm(); err != nil {
			respond(w, http.StatusBadRequest, map[string]any{"error": "invalid_request", "error_description": err.Error()})
		} else if !g.isAuthentic(r) {
			w.Header().Set("WWW-Authenticate", `Basic realm="keyquorum"`)
			respond(w, http.StatusUnauthorized, map[string]any{"error": "invalid_client"})
		} else if token := r.PostForm.Get("token"); token == "" {
			respond(w, http.StatusBadRequest, map[string]any{"error": "invalid_request", "error_description": "token: must not be empty"})
		} else if r.URL.Path == "/revoke" {
			g.revoke(w, r, token)
		} else {
			g.introspect(w, r, token)
		}
	}
}

func respond(w http.ResponseWriter, status int, body map[string]any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(body)
}

// isAuthentic reports whether the caller knows the secret: as its password with HTTP Basic, as client_secret in the form, or as a Bearer
// token. The name of the client does not matter. A password with HTTP Basic can be encoded as in a form (RFC 6749, section 2.3.1); many are not.
func (g *Gateway) isAuthentic(r *http.Request) bool {
	_, secret, ok := r.BasicAuth()
	if !ok {
		secret, ok = strings.CutPrefix(r.Header.Get("Authorization"), "Bearer ")
	}
	if !ok {
		secret = r.PostForm.Get("client_secret")
	}
	decoded, _ := url.QueryUnescape(secret)
	isSecret := func(text string) bool {
		got, want := sha256.Sum256([]byte(text)), sha256.Sum256(g.cfg.Secret)
		return subtle.ConstantTimeCompare(got[:], want[:]) == 1
	}
	return isSecret(secret) || isSecret(decoded)
}

func (g *Gateway) introspect(w http.ResponseWriter, r *http.Request, token string) {
	kq, audience := g.clientFor(token)
	v, err := kq.Verify(r.Context(), token)
	switch {
	case errors.Is(err, client.ErrInvalidToken):
		respond(w, http.StatusOK, map[string]any{"active": false})
		return
	case err != nil:
		unavailable(w, err)
		return
	}
	answer := make(map[string]any)
	if err := v.Claims(&answer); err != nil {
		unavailable(w, err)
		return
	}
	maps.Copy(answer, map[string]any{
		"active": true, "token_type": "Bearer", "sub": v.User, "username": v.User, "iat": v.IssuedAt.Unix(), "exp": v.ExpiresAt.Unix(),
	})
	if v.Session != "" {
		answer["sid"] = v.Session
	}
	if audience != nil {
		answer["aud"] = audience
	}
	respond(w, http.StatusOK, answer)
}

// clientFor returns the client that verifies tokens for an audience of a token, and the audience that the token claims to have.
func (g *Gateway) clientFor(token string) (kq *client.Client, audience any) {
	var claims map[string]any
	if parts := strings.Split(token, "."); len(parts) == 3 {
		payload, _ := base64.RawURLEncoding.DecodeString(parts[1])
		_ = json.Unmarshal(payload, &claims) // nobody believes it yet
	}
	audience = claims["aud"]
	for of, c := range g.clients {
		if kq == nil || has(audience, asJSON(of[0])) || audience == nil && of[0] == "" {
			kq = c
		}
	}
	return kq, audience
}

func (g *Gateway) revoke(w http.ResponseWriter, r *http.Request, token string) {
	_, err := g.cfg.Nodes.Revoke(r.Context(), &v1.RevokeRequest{Token: &token})
	if err != nil && !errors.Is(err, rpcclient.ErrInvalidArgument) { // that is for what is not a token
		unavailable(w, err)
		return
	}
	w.WriteHeader(http.StatusOK)
}

func unavailable(w http.ResponseWriter, err error) {
	w.Header().Set("Retry-After", "1")
	respond(w, http.StatusServiceUnavailable, map[string]any{"error": "temporarily_unavailable", "error_description": err.Error()})
}

// describe answers with the metadata of RFC 8414. It has the address under which the caller has reached the gateway.
func (g *Gateway) describe(w http.ResponseWriter, r *http.Request) {
	base := "http://" + r.Host
	methods := []string{"client_secret_basic", "client_secret_post"}
	respond(w, http.StatusOK, map[string]any{
		"issuer": base, "response_types_supported": []string{},
		"introspection_endpoint": base + "/introspect", "introspection_endpoint_auth_methods_supported": methods,
		"revocation_endpoint": base + "/revoke", "revocation_endpoint_auth_methods_supported": methods,
	})
}
