package gateway_test

import (
	"fmt"
	"net/http/httptest"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/client/clienttest"
	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/gateway"
)

const (
	// quiet is how long a session has to rest before a refresh replaces its refresh token.
	quiet     = 6 * time.Minute
	appOrigin = "https://app.shop.example"
	formType  = "application/x-www-form-urlencoded"
	grant     = "grant_type=refresh_token&refresh_token="
)

func refreshing(c *gateway.Config) { c.Refresh = true }

func public(c *gateway.Config) {
	c.Refresh, c.PublicRefresh, c.Secret, c.Origins = true, true, nil, []string{appOrigin}
}

// logIn begins a session that can refresh.
func (r *rig) logIn(audience, user string) *client.Token {
	r.Helper()
	kq := r.cluster.Client(client.Config{Audience: audience})
	t, err := kq.Issue(r.Context(), user, nil, client.WithRefresh(0, 0))
	if err != nil {
		r.Fatal(err)
	}
	return t
}

func refreshCookie(t *client.Token) string { return "session-refresh=" + t.RevealRefresh() }

func dump(res *httptest.ResponseRecorder) string {
	return fmt.Sprint(res.Code, " ", res.Body, res.Header())
}

// form posts a form, and returns the whole response.
func (r *rig) form(url, body string, header ...string) string {
	return dump(r.ask("POST", url, body, append(header, "Content-Type", formType)...))
}

func (r *rig) lacks(text string, parts ...string) {
	r.Helper()
	for _, part := range parts {
		if strings.Contains(text, part) {
			r.Errorf("%q is in %s", part, text)
		}
	}
}

func TestNothingIsRefreshedByDefault(t *testing.T) {
	t.Parallel()
	r := start(t, "")
	ada := r.logIn("shop", "ada")
	r.contains(dump(r.ask("GET", "/auth", "", "Cookie", refreshCookie(ada))), "401 ")
	r.contains(r.form("/token", grant+ada.RevealRefresh()+"&client_secret="+secret), "400 ", "--refresh")
}

func TestRefreshedCookiesHaveTheirOwnHeaders(t *testing.T) {
	t.Parallel()
	r := start(t, "rules: [{path: /admin, claims: {role: admin}}, {path: /loans, audience: bank, cookie: bank}]",
		refreshing)
	auth := func(page, cookies string) string { return dump(r.ask("GET", "/auth"+page, "", "Cookie", cookies)) }
	ada, eve := refreshCookie(r.logIn("shop", "ada")), r.logIn("bank", "eve")
	got := auth("/", ada)
	r.contains(got, "200 ", "Keyquorum-Cookie:[session=ey", "X-Auth-User:[ada]")
	r.lacks(got, "Set-Cookie", "kqr_")

	r.cluster.Advance(quiet)
	got = auth("/admin", ada)
	r.contains(got, "403 ", "Set-Cookie:[session=ey")
	r.lacks(got, "Keyquorum-", "kqr_")
	got = auth("/", ada)
	r.contains(got, "200 ", "Keyquorum-Cookie:[session=ey", "Keyquorum-Refresh-Cookie:[session-refresh=kqr_")
	r.lacks(got, "Set-Cookie", ada)

	r.contains(auth("/", refreshCookie(eve)), "401 ")
	r.contains(auth("/loans", ada+"; bank-refresh="+eve.RevealRefresh()), "X-Auth-User:[eve]", "[bank-refresh=kqr_")
	r.contains(dump(r.ask("GET", "/metrics", "")), "\nkeyquorum_gateway_cookie_refreshes_total 4\n")
}

func TestTheRefreshGrantNamesWhatIsWrong(t *testing.T) {
	t.Parallel()
	r := start(t, shopRules, refreshing)
	ada, eve := r.logIn("shop", "ada"), r.logIn("bank", "eve").RevealRefresh()
	text := ada.RevealRefresh()
	for _, c := range []struct{ body, status, want string }{
		{"", "400 ", "grant_type: must not be empty"},
		{"grant_type=password", "400 ", "unsupported_grant_type"},
		{grant, "400 ", "refresh_token: must not be empty"},
		{grant + text + "&refresh_token=" + text, "400 ", "refresh_token: send one"},
		{grant + text[:len(text)-9], "400 ", "invalid_grant"},
		{grant + text[:len(text)-8] + "AAAAAAAA", "400 ", "invalid_grant"},
		{grant + text + strings.Repeat("A", 60<<10), "400 ", "invalid_grant"},
		{grant + text + strings.Repeat("A", 1<<20), "400 ", "too large"},
		{grant + "kqr_%ff%00", "400 ", "invalid_grant"},
		{grant + ada.Reveal(), "400 ", "invalid_grant"},
		{grant + eve, "400 ", "invalid_grant"},
		{grant + eve + "&audience=other", "400 ", "audience: "},
		{grant + eve + "&audience=bank", "200 ", `"access_token":"ey`},
		{grant + text, "200 ", `"token_type":"Bearer"`},
	} {
		got := r.form("/token", c.body, "Authorization", "Bearer "+secret)
		r.contains(got, c.status, c.want, "no-store")
		r.lacks(got, `"refresh_token":`)
	}
	r.contains(r.form("/token", grant+text), "401 ", "invalid_client")
	r.contains(r.form("/revoke", "token="+text), "401 ", "invalid_client")
	r.contains(r.post("/introspect", text), `200 {"active":false}`)
	r.lacks(r.log.String(), text[:len(text)-9])
}

func TestPublicRefreshOpensOnlyWhatADeviceNeeds(t *testing.T) {
	t.Parallel()
	const site, readable = "http://shop.example", "Access-Control-Allow-Origin:[" + appOrigin
	r := start(t, "", public)
	ada := r.logIn("shop", "ada")
	text := ada.RevealRefresh()
	preflight := r.ask("OPTIONS", site+"/token", "", "Origin", appOrigin, "Access-Control-Request-Method", "POST")
	r.contains(dump(preflight), "204 ", readable)
	r.lacks(r.form(site+"/token", grant+text, "Origin", "https://other.example"), "Access-Control")
	r.contains(r.form("/introspect", "token="+ada.Reveal()), "404 ")
	r.contains(dump(r.ask("GET", site+"/metrics", "")), "403 ")
	r.contains(r.form("/revoke", "token=header.claims.signature"), "400 ", "unsupported_token_type")
	for _, bad := range []string{text[:len(text)-8] + "AAAAAAAA", text[:20], "kqr_%ff"} {
		r.contains(r.form(site+"/revoke", "token="+bad), "200 ")
	}
	r.contains(r.form(site+"/token", grant+text, "Origin", appOrigin), "200 ", readable)
	r.contains(r.form(site+"/revoke", "token="+text, "Origin", appOrigin), "200 ", readable)
	r.contains(r.form(site+"/token", grant+text, "Origin", appOrigin), "400 ", "invalid_grant", readable)
	metadata := dump(r.ask("GET", site+"/.well-known/oauth-authorization-server", ""))
	r.contains(metadata, `"grant_types_supported":["refresh_token"]`,
		`"token_endpoint_auth_methods_supported":["none"]`)
	r.lacks(metadata, "introspect")
}

func TestAnOutageIsNoInvalidGrant(t *testing.T) {
	t.Parallel()
	r := start(t, "", public, func(c *gateway.Config) { c.Timeout = 50 * time.Millisecond })
	ada := r.logIn("shop", "ada")
	r.cluster.Stop(0)
	for _, got := range []string{
		r.form("/token", grant+ada.RevealRefresh()),
		dump(r.ask("GET", "/auth", "", "Cookie", refreshCookie(ada))),
		dump(r.ask("GET", "/watch", "", "Cookie", "session="+ada.Reveal())),
	} {
		r.contains(got, "503 ", "Retry-After")
		r.lacks(got, "Cookie", r.cluster.Addrs()[0])
	}
}

func TestAuthlibRefreshesAndRevokes(t *testing.T) {
	t.Parallel()
	needAuthlib(t)
	for password, mode := range map[string]func(*gateway.Config){secret: refreshing, "": public} {
		r := start(t, "", mode)
		server := httptest.NewServer(r.gateway)
		t.Cleanup(server.Close)
		ada := r.logIn("shop", "ada")
		r.cluster.Advance(quiet)
		url := strings.Replace(server.URL, "127.0.0.1", "localhost", 1)
		script := exec.CommandContext(t.Context(), systemPython,
			"testdata/refresh.py", url, password, ada.RevealRefresh())
		if out, err := script.CombinedOutput(); err != nil {
			t.Errorf("with the password %q: %v: %s", password, err, out)
		}
	}
}

func TestALegacyTokenIsNotReportedAsRevoked(t *testing.T) {
	t.Parallel()
	const legacy = "header.claims.signature"
	r := start(t, "")
	r.contains(r.post("/revoke", legacy), "200 ")
	adopting := clienttest.NewWith(t, clienttest.Settings{AdoptUntil: time.Now().Add(time.Hour)})
	r = start(t, "", func(c *gateway.Config) { c.Client.Addrs = adopting.Addrs() })
	r.contains(r.post("/revoke", legacy), "400 ", "unsupported_token_type", "by name")
	for _, invalid := range []string{"opaque", legacy + "%ff", legacy + strings.Repeat("A", 60<<10)} {
		r.contains(r.post("/revoke", invalid), "200 ")
	}
}
