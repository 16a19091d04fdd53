package gateway

import (
	"context"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/json"
	"errors"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/gateway/rules"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
	"github.com/keyquorum/keyquorum/internal/token"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

const (
	metadataPath = "/.well-known/oauth-authorization-server"
	// maxForm is the maximum size of a request to an OAuth endpoint in bytes.
	maxForm = 64 << 10
)

// serveOAuth serves the endpoints of RFC 6749, 7662, 7009 and 8414.
func (g *Gateway) serveOAuth(w http.ResponseWriter, r *http.Request) {
	public := g.isPublic(r.URL.Path)
	if public && isPreflight(r.Method, r.Header) {
		g.serveCORS(w, r)
		return
	}
	if public {
		g.allowOrigin(w, r)
	}
	switch {
	case len(g.cfg.Secret) == 0 && !public:
		http.Error(w, "this endpoint is off: to turn it on, start the gateway with --secret-file", http.StatusNotFound)
	case r.URL.Path == metadataPath:
		g.describe(w, r)
	case r.Method != http.MethodPost:
		w.Header().Set("Allow", http.MethodPost)
		g.oauthError(w, r, http.StatusMethodNotAllowed, "invalid_request", "use POST")
	case r.URL.Path == "/token" && !g.cfg.Refresh:
		g.oauthError(w, r, http.StatusBadRequest, "unsupported_grant_type",
			"the gateway issues no tokens: ask a node, as in docs/reference/http.md; to refresh tokens here, start the gateway with --refresh")
	default:
		g.serveForm(w, r)
	}
}

// isPublic reports whether users' devices may call an OAuth endpoint.
func (g *Gateway) isPublic(path string) bool {
	return g.cfg.PublicRefresh && (path == "/token" || path == "/revoke" || path == metadataPath)
}

func (g *Gateway) serveForm(w http.ResponseWriter, r *http.Request) {
	r.Body = http.MaxBytesReader(w, r.Body, maxForm)
	err := r.ParseForm()
	open := g.isPublic(r.URL.Path) && (r.URL.Path == "/token" || looksLikeOurs(r.PostForm.Get("token")))
	switch {
	case err != nil:
		g.oauthError(w, r, http.StatusBadRequest, "invalid_request", err.Error())
	case !open && !g.isAuthentic(r):
		g.refuseCaller(w, r)
	case r.URL.Path == "/token":
		g.grant(w, r)
	case r.URL.Path == "/revoke":
		g.revoke(w, r)
	default:
		g.introspect(w, r)
	}
}

// looksLikeOurs reports whether a text has the form of a refresh or access token. Nodes can screen such a token, and end
// its session only if it is genuine. A legacy token would reach the leader unscreened.
func looksLikeOurs(shown string) bool {
	_, isAccess := token.ParseUnverified(shown)
	return isAccess || token.IsRefresh(shown)
}

func (g *Gateway) refuseCaller(w http.ResponseWriter, r *http.Request) {
	if g.isPublic(r.URL.Path) && presentedSecret(r) == "" { // a challenge would open a browser's password dialog
		g.oauthError(w, r, http.StatusBadRequest, "unsupported_token_type",
			"token: send the session's refresh token, or one of its access tokens")
		return
	}
	w.Header().Set("WWW-Authenticate", `Basic realm="keyquorum"`)
	g.oauthError(w, r, http.StatusUnauthorized, "invalid_client", "")
}

// formValue returns a field that the request's body must have once. Otherwise it responds.
func (g *Gateway) formValue(w http.ResponseWriter, r *http.Request, name string) (value string, ok bool) {
	switch value = r.PostForm.Get(name); {
	case value == "":
		g.oauthError(w, r, http.StatusBadRequest, "invalid_request",
			name+": must not be empty; send a body of type application/x-www-form-urlencoded")
	case len(r.PostForm[name]) > 1:
		g.oauthError(w, r, http.StatusBadRequest, "invalid_request", name+": send one "+name+" in each request")
	default:
		return value, true
	}
	return "", false
}

func respond(w http.ResponseWriter, status int, body map[string]any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(body)
}

// presentedSecret returns the caller's HTTP Basic password, Bearer token or client_secret. The client id is ignored.
func presentedSecret(r *http.Request) string {
	_, secret, ok := r.BasicAuth()
	if !ok {
		secret, ok = strings.CutPrefix(r.Header.Get("Authorization"), "Bearer ")
	}
	if !ok {
		secret = r.PostForm.Get("client_secret")
	}
	return secret
}

// isAuthentic reports whether the caller knows the secret. RFC 6749, 2.3.1 form-encodes it; many callers do not.
func (g *Gateway) isAuthentic(r *http.Request) bool {
	if len(g.cfg.Secret) == 0 || !g.servesHost(r) {
		return false
	}
	secret := presentedSecret(r)
	decoded, _ := url.QueryUnescape(secret)
	isSecret := func(text string) bool {
		got, want := sha256.Sum256([]byte(text)), g.secret.Load()
		return subtle.ConstantTimeCompare(got[:], want[:]) == 1
	}
	return isSecret(secret) || isSecret(decoded)
}

// introspect verifies a token for one audience, as many frameworks do not check aud themselves.
func (g *Gateway) introspect(w http.ResponseWriter, r *http.Request) {
	shown, ok := g.formValue(w, r, "token")
	if !ok {
		return
	}
	kq, ok := g.requestedClient(w, r, r.Form)
	if !ok {
		return
	}
	var body map[string]any
	v, err := kq.Verify(r.Context(), shown)
	if err == nil {
		body, err = introspection(v)
	}
	switch {
	case errors.Is(err, client.ErrInvalidToken):
		respond(w, http.StatusOK, map[string]any{"active": false})
	case err != nil:
		g.oauthFailure(w, r, err)
	default:
		respond(w, http.StatusOK, body)
	}
}

// requestedClient returns the client for the audience in a query or form. Otherwise it responds.
func (g *Gateway) requestedClient(w http.ResponseWriter, r *http.Request, form url.Values) (*client.Client, bool) {
	realm, ok := g.requestedRealm(form)
	if !ok {
		g.oauthError(w, r, http.StatusBadRequest, "invalid_request",
			"audience: must be one that the gateway knows from --audience or from a rule")
		return nil, false
	}
	kq, err := g.clients.get(realm)
	if err != nil {
		g.oauthFailure(w, r, err)
	}
	return kq, err == nil
}

// requestedRealm returns the realm for the audience in a query or form. It fails for an unknown one, or for several.
func (g *Gateway) requestedRealm(form url.Values) (realm rules.Realm, ok bool) {
	named := slices.Compact(slices.Concat(form["audience"], form["aud"]))
	if len(named) != 1 {
		return g.realm, len(named) == 0
	}
	realm = rules.Realm{Audience: named[0], Cookie: g.realm.Cookie}
	return realm, realm == g.realm || g.rules.Load().HasAudience(realm.Audience)
}

// introspection describes a valid token. Of the application's claims, it replaces only "active".
func introspection(v *client.Verified) (map[string]any, error) {
	var claims map[string]any
	if err := v.AllClaims(&claims); err != nil {
		return nil, err
	}
	body := map[string]any{"token_type": "Bearer", "username": v.User}
	maps.Copy(body, claims)
	body["active"] = true
	delete(body, "iss") // the cluster's, which is not the issuer in the metadata
	delete(body, "nbf") // a caller whose clock is behind would reject a new token
	return body, nil
}

// nothingEnded is logged because RFC 7009 has no response for that.
const nothingEnded = "a revocation ended no session"

func (g *Gateway) revoke(w http.ResponseWriter, r *http.Request) {
	shown, ok := g.formValue(w, r, "token")
	if !ok {
		return
	}
	if len(shown) > token.MaxLen || !utf8.ValidString(shown) { // RFC 7009: an invalid token is no error
		g.log.warn("malformed", nothingEnded, "note", "the token is too long, or not UTF-8")
		return
	}
	switch res, err := g.revokeToken(r.Context(), shown); {
	case errors.Is(err, rpcclient.ErrInvalidArgument):
		if strings.Count(shown, ".") == 2 { // nodes refuse a foreign JWT only while it could be adopted
			g.oauthError(w, r, http.StatusBadRequest, "unsupported_token_type",
				"token: may be a legacy token, which stays valid: revoke its user by name")
		}
		g.log.warn("refused token", nothingEnded, "note", err)
	case err != nil:
		g.oauthFailure(w, r, err)
	case res.GetNote() != "": // nodes have a few fixed ones
		g.log.warn(res.GetNote(), nothingEnded, "note", res.GetNote(), "claimed_user", token.ClaimedSubject(shown))
	}
}

// revokeToken ends a token's session. With grace it asks the client that has the cache, which then gives the session no
// grace even if the call fails. That client logs a note itself.
func (g *Gateway) revokeToken(ctx context.Context, shown string) (*v1.RevokeResponse, error) {
	if g.cfg.hasGrace() {
		return &v1.RevokeResponse{}, g.clients.shared.RevokeToken(ctx, shown)
	}
	return g.clients.nodes().RevokeUnproven(ctx, &v1.RevokeRequest{Token: &shown})
}

// describe serves the metadata of RFC 8414, which requires a token endpoint and a response type even without grants.
func (g *Gateway) describe(w http.ResponseWriter, r *http.Request) {
	base := g.cfg.endpointURL(r, "")
	body := map[string]any{
		"issuer": g.cfg.issuer(r), "token_endpoint": base + "/token", "revocation_endpoint": base + "/revoke",
		"response_types_supported": []string{"none"}, "grant_types_supported": []string{},
	}
	var methods []string
	if len(g.cfg.Secret) > 0 {
		methods = []string{"client_secret_basic", "client_secret_post"}
		body["introspection_endpoint"] = base + "/introspect"
		body["introspection_endpoint_auth_methods_supported"] = methods
	}
	if g.cfg.PublicRefresh {
		methods = append(methods, "none")
	}
	body["revocation_endpoint_auth_methods_supported"] = methods
	if g.cfg.Refresh {
		body["grant_types_supported"], body["token_endpoint_auth_methods_supported"] = []string{refreshGrant}, methods
		body["dpop_signing_alg_values_supported"] = []string{"ES256", "RS256"}
	}
	respond(w, http.StatusOK, body)
}
