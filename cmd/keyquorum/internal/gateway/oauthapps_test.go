package gateway_test

import (
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"testing/iotest"
	"time"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/gateway"
)

// errorField is what AppAuth takes for a logout.
const errorField = `"error":`

func retryable(c *gateway.Config) { c.RetryableTokenErrors = true }

// sibling returns another gateway for the same cluster.
func (r *rig) sibling(changes ...func(*gateway.Config)) *rig {
	r.Helper()
	same := func(c *gateway.Config) { c.Client.Addrs = r.cluster.Addrs() }
	return start(r.TB, "", append(changes, same)...)
}

// node passes requests to the cluster.
func (r *rig) node() http.Handler {
	return httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: strings.TrimPrefix(r.cluster.Addrs()[0], "http://")})
}

// forge replaces the end of a token's signature.
func forge(token string) string { return token[:len(token)-9] + "AAAAAAAA" + token[len(token)-1:] }

// oidc-client-ts revokes the access token and then the refresh token, and stops at the first error.
func TestAnAppLogsOutWithItsAccessToken(t *testing.T) {
	t.Parallel()
	r := start(t, "", public)
	for _, age := range []time.Duration{0, time.Hour} {
		ada, other := r.logIn("shop", "ada"), r.logIn("shop", "ada")
		r.cluster.Advance(age)
		revoke := func(token, hint string) string {
			return r.form("http://shop.example/revoke", "client_id=app&token_type_hint="+hint+"&token="+token, "Origin", appOrigin)
		}
		r.contains(revoke(ada.Reveal(), "access_token"), "200 ", "Access-Control-Allow-Origin")
		r.contains(dump(r.ask("GET", "/auth", "", "Authorization", "Bearer "+ada.Reveal())), "401 ")
		r.contains(r.form("/token", grant+ada.RevealRefresh()), "400 ", "invalid_grant")
		r.contains(revoke(ada.RevealRefresh(), "refresh_token"), "200 ")
		r.contains(r.form("/token", grant+other.RevealRefresh()), "200 ")
	}
}

func TestForgedAccessTokensEndNothingAndAreScreened(t *testing.T) {
	t.Parallel()
	const flood = 100
	r := start(t, "")
	ada := r.logIn("shop", "ada")
	node := r.node()
	var revokes atomic.Int64
	apps := start(t, "", public, behind(t, http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		if strings.HasSuffix(req.URL.Path, "/Revoke") {
			revokes.Add(1)
		}
		node.ServeHTTP(w, req)
	})))
	foreign := apps.logIn("shop", "ada").Reveal() // of a cluster that the gateway does not use
	began := time.Now()
	for range flood {
		r.contains(apps.form("/revoke", "token="+forge(ada.Reveal())), "200 ")
	}
	// 32 calls are trusted, and one more each second.
	if most := 33 + int64(time.Since(began).Seconds()); revokes.Load() > most {
		t.Errorf("%d of %d forged tokens became a Revoke, want at most %d", revokes.Load(), flood, most)
	}
	r.contains(apps.form("/revoke", "token="+foreign), "200 ")
	r.contains(apps.form("/token", grant+ada.RevealRefresh()), "200 ")
	r.contains(apps.form("/revoke", "token="+ada.Reveal()), "200 ")
	r.contains(apps.form("/token", grant+ada.RevealRefresh()), "400 ", "invalid_grant")
}

func TestTheGatewaysOwnFaultsAreNoLogout(t *testing.T) {
	t.Parallel()
	r := start(t, "", public, retryable, func(c *gateway.Config) { c.Timeout = 50 * time.Millisecond })
	ada := r.logIn("shop", "ada").RevealRefresh()
	check := func(at *rig, want string) {
		t.Helper()
		got := at.form("/token", grant+ada, "Origin", appOrigin)
		r.contains(got, "503 ", want, "Retry-After", "application/json", "Access-Control-Allow-Origin")
		r.lacks(got, errorField, "127.0.0.1")
	}
	for code, want := range map[string]string{
		"permission_denied": "refresher for /token", "unauthenticated": "credentials", "failed_precondition": "settings",
	} {
		refused := start(t, "", public, retryable, behind(t, refusing(code)))
		check(refused, want)
		r.contains(refused.form("/revoke", "token="+ada), errorField)
	}
	check(r.sibling(public, retryable, func(c *gateway.Config) { c.Client.Audience = "shopp" }), "--audience")
	r.contains(r.sibling(public, retryable).form("/token", grant+ada), "200 ")
	r.stopCluster()
	check(r, "cannot answer")
}

func TestOnlyAnInvalidGrantHasAnErrorField(t *testing.T) {
	t.Parallel()
	r := start(t, "", refreshing, retryable)
	ada := r.logIn("shop", "ada").RevealRefresh()
	const known = "client_secret=" + secret + "&"
	// A phone loses its connection in the middle of the body.
	cut := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "http://localhost/token",
		iotest.ErrReader(io.ErrUnexpectedEOF))
	cut.Header.Set("Content-Type", formType)
	res := httptest.NewRecorder()
	r.gateway.ServeHTTP(res, cut)
	for got, status := range map[string]string{
		dump(res):                                           "400 ",
		dump(r.ask("GET", "/token", "")):                    "405 ",
		r.form("/token", grant+ada):                         "401 ",
		r.form("/token", known+grant):                       "400 ",
		r.form("/token", known+"grant_type=password"):       "400 ",
		r.form("/token", known+grant+ada+"&audience=other"): "400 ",
	} {
		r.contains(got, status)
		r.lacks(got, errorField)
	}
	r.contains(r.form("/token", known+grant+forge(ada)), "400 ", errorField+`"invalid_grant"`)
	r.contains(r.post("/revoke", ada), "200 ")
	r.contains(r.form("/token", known+grant+ada), "400 ", errorField+`"invalid_grant"`)
}
