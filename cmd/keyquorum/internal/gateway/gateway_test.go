package gateway_test

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/client/clienttest"
	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/gateway"
	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/gateway/rules"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
	"github.com/keyquorum/keyquorum/internal/testkit"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

const secret = "a secret of the callers"

type rig struct {
	testing.TB
	cluster *clienttest.Cluster
	nodes   *rpcclient.Client
	gateway *gateway.Gateway
	log     strings.Builder
	stopped bool // by stopCluster
}

func parse(t testing.TB, text string) *rules.Set {
	t.Helper()
	var files []rules.File
	if text != "" {
		files = append(files, rules.File{Name: "rules.yaml", Text: []byte(text)})
	}
	set, err := rules.Parse(files...)
	if err != nil {
		t.Fatal(err)
	}
	return set
}

// start returns a gateway for the audience "shop" and the cookie "session", with a cluster of its own.
func start(t testing.TB, text string, changes ...func(*gateway.Config)) *rig {
	t.Helper()
	r := &rig{TB: t, cluster: clienttest.New(t)}
	r.nodes = connect(t, r.cluster.Addrs()...)
	cfg := gateway.Config{
		Client: client.Config{Addrs: r.cluster.Addrs(), Audience: "shop", CookieName: "session"},
		Rules:  parse(t, text), Secret: []byte(secret), Log: slog.New(slog.NewTextHandler(&r.log, nil)),
		MaxWatches: 10,
	}
	for _, change := range changes {
		change(&cfg)
	}
	var err error
	if r.gateway, err = gateway.New(cfg); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(r.gateway.Close)
	return r
}

func connect(t testing.TB, addrs ...string) *rpcclient.Client {
	t.Helper()
	nodes, err := rpcclient.New(addrs)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(nodes.Close)
	return nodes
}

// issue returns a token for an audience.
func (r *rig) issue(audience, user string, claims any) string {
	r.Helper()
	token, err := r.cluster.Client(client.Config{Audience: audience}).Issue(r.Context(), user, claims, client.InSession("phone"))
	if err != nil {
		r.Fatal(err)
	}
	return token.Reveal()
}

// stopCluster stops the node. Later requests do not wait long for it to restart.
func (r *rig) stopCluster() {
	r.cluster.Stop(0)
	r.stopped = true
}

// ask sends a request with header fields, as pairs, and returns the answer.
func (r *rig) ask(method, url, body string, header ...string) *httptest.ResponseRecorder {
	ctx := r.Context()
	if r.stopped {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, 100*time.Millisecond)
		defer cancel()
	}
	req := httptest.NewRequestWithContext(ctx, method, url, strings.NewReader(body))
	if url[0] == '/' {
		req.Host = "127.0.0.1:7480"
	}
	for i := 0; i < len(header); i += 2 {
		req.Header.Add(header[i], header[i+1])
	}
	w := httptest.NewRecorder()
	r.gateway.ServeHTTP(w, req)
	return w
}

func TestAProxyIsToldWhetherTheTokenIsValid(t *testing.T) {
	t.Parallel()
	r := start(t, "")
	token := r.issue("shop", "ada 100%\u00e9", nil)
	bearer := "Bearer " + token
	for _, c := range []struct {
		name   string
		header []string
		want   int
	}{
		{"no token", nil, 401},
		{"header", []string{"Authorization", bearer}, 200},
		{"cookie", []string{"Cookie", "session=" + token}, 200},
		{"another cookie", []string{"Cookie", "other=" + token}, 401},
		{"rubbish", []string{"Authorization", "Bearer rubbish"}, 401},
		{"forged", []string{"Authorization", bearer[:len(bearer)-8] + "AAAAAAAA"}, 401},
		{"two headers", []string{"Authorization", bearer, "Authorization", bearer}, 200},
		{"header and cookie", []string{"Authorization", bearer, "Cookie", "session=" + token}, 200},
		{"too long", []string{"Authorization", "Bearer " + strings.Repeat("a", 1<<20)}, 401},
		{"other audience", []string{"Authorization", "Bearer " + r.issue("bank", "ada", nil)}, 403},
		{"no audience", []string{"Authorization", "Bearer " + r.issue("", "ada", nil)}, 403},
		{"a header of another gateway", []string{"Authorization", bearer, "X-Auth-User", "ada%20100%25%C3%A9"}, 200},
		{"forged user", []string{"Authorization", bearer, "x-auth-user", "eve"}, 403},
		{"forged user, for CGI", []string{"Authorization", bearer, "X_AUTH-User", "eve"}, 403},
		{"a header that the gateway never sets", []string{"Authorization", bearer, "X-Auth-Token", "x"}, 200},
	} {
		for _, method := range []string{"GET", "HEAD", "POST", "OPTIONS", "PROPFIND"} {
			res := r.ask(method, "/auth", "", c.header...)
			if res.Code != c.want || res.Header().Get("Cache-Control") != "no-store" {
				t.Errorf("%s, %s: %d, %v", method, c.name, res.Code, res.Header())
			}
			user, session := "", ""
			if c.want == 200 {
				user, session = "ada%20100%25%C3%A9", "phone"
			}
			if got := res.Header()["X-Auth-User"]; len(got) != 1 || got[0] != user {
				t.Errorf("%s: X-Auth-User: %q", c.name, got)
			}
			if got := res.Header()["X-Auth-Session"]; len(got) != 1 || got[0] != session {
				t.Errorf("%s: X-Auth-Session: %q", c.name, got)
			}
		}
	}
	if err := r.cluster.Client(client.Config{}).RevokeUser(t.Context(), "ada 100%\u00e9"); err != nil {
		t.Fatal(err)
	}
	if res := r.ask("GET", "/auth", "", "Authorization", bearer); res.Code != 401 {
		t.Errorf("after a log-out: %d", res.Code)
	}
	r.stopCluster()
	if res := r.ask("GET", "/auth", "", "Authorization", bearer); res.Code != 503 || res.Header().Get("Set-Cookie") != "" {
		t.Errorf("without a cluster: %d", res.Code)
	}
	if res := r.ask("GET", "/readyz", ""); res.Code != 503 {
		t.Errorf("ready without a cluster: %d", res.Code)
	}
}

const shopRules = `
rules:
  - path: /admin
    claims: {role: admin}
  - path: /public
    headers: {X-Auth-Plan: plan, X-Auth-Role: role}
  - path: /loans
    audience: bank
  - host: bank.example
    audience: bank
    cookie: bank
`

func TestRulesAreForHostsAndPaths(t *testing.T) {
	t.Parallel()
	r := start(t, shopRules)
	user := "Bearer " + r.issue("shop", "ada", map[string]any{"plan": map[string]int{"id": 7}, "role": "user"})
	admin := "Bearer " + r.issue("shop", "bob", map[string]any{"role": []string{"user", "admin"}})
	teller := "Bearer " + r.issue("bank", "eve", nil)
	for _, c := range []struct {
		host, page          string
		user, admin, teller int
	}{
		{"shop.example", "/", 200, 200, 403},
		{"shop.example", "/administration", 200, 200, 403},
		{"shop.example", "/admin", 403, 200, 403},
		{"shop.example", "/admin/", 403, 200, 403},
		{"shop.example", "/admin/users?x=/public", 403, 200, 403},
		{"shop.example", "/public/a%2Fb", 200, 200, 403},
		{"BANK.example.:8443", "/", 403, 403, 200},
		{"bank.example", "/admin", 403, 403, 403}, // the token has to be for the bank, and an administrator's
		// What the application could take for /admin.
		{"shop.example", "/public/../admin", 403, 200, 403},
		{"shop.example", "/public/%2e%2e/admin", 403, 200, 403},
		{"shop.example", "/public/..%2fadmin", 403, 200, 403},
		{"shop.example", `/public\..\admin`, 403, 200, 403},
		{"shop.example", "//admin", 403, 200, 403},
		{"shop.example", "/%61dmin", 403, 200, 403},
		{"shop.example", "/admin;x=1/users", 403, 200, 403},
		{"shop.example", "/Admin", 403, 200, 403},
		{"shop.example", "/admin.json", 403, 200, 403},
		{"shop.example", "/%2561dmin", 403, 200, 403},
		{"shop.example", "/%61dmin/../x", 403, 200, 403},
		{"shop.example", "/admin%0a", 403, 200, 403},
		{"shop.example", "/admin%3fx", 403, 200, 403},
		{"shop.example", "/admin#x", 403, 200, 403},
		{"shop.example", "/;/admin#x", 403, 200, 403},
		{"shop.example", "//x/admin", 403, 200, 403},
		{"shop.example", `/\x/admin`, 403, 200, 403},
		{"shop.example", "/public/index.php/admin", 403, 200, 403},
		{"shop.example", "/index.php5%2Fadmin", 403, 200, 403},
		{"bank.example:80:80", "/", 403, 403, 200},
		// Who is asked depends on how the application reads this.
		{"shop.example", "/loans/../public", 403, 403, 403},
	} {
		for token, want := range map[string]int{user: c.user, admin: c.admin, teller: c.teller} {
			res := r.ask("GET", "/auth", "", "Authorization", token, "X-Forwarded-Host", c.host, "X-Forwarded-Uri", c.page)
			if res.Code != want {
				t.Errorf("%s%s: %d, not %d", c.host, c.page, res.Code, want)
			}
			if strings.Contains(c.page, `\`) || strings.Count(c.host, ":") > 1 {
				continue // not in a URL
			}
			// A client's own X-Forwarded-Uri does not matter if the proxy names the page in the URL.
			res = r.ask("GET", "http://"+c.host+"/auth"+c.page, "", "Authorization", token, "X-Forwarded-Host", "x", "X-Forwarded-Uri", "/public")
			if res.Code != want {
				t.Errorf("http://%s/auth%s: %d, not %d", c.host, c.page, res.Code, want)
			}
			// Caddy can add the page's query to the URL, but not its path.
			res = r.ask("GET", "http://"+c.host+"/auth?x", "", "Authorization", token, "X-Forwarded-Host", c.host, "X-Forwarded-Uri", c.page+"?x")
			if res.Code != want {
				t.Errorf("http://%s/auth?x for %s: %d, not %d", c.host, c.page, res.Code, want)
			}
		}
	}
	if res := r.ask("GET", "/auth/public", "", "Authorization", user); res.Header().Get("X-Auth-Plan") != `{"id":7}` || res.Header().Get("X-Auth-Role") != "user" {
		t.Errorf("headers: %v", res.Header())
	}
	if res := r.ask("GET", "/auth/public", "", "Authorization", admin); res.Header().Get("X-Auth-Role") != `["user","admin"]` || res.Header()["X-Auth-Plan"][0] != "" {
		t.Errorf("headers: %v", res.Header())
	}
	if res := r.ask("GET", "/auth/", "", "Authorization", user, "X_Auth_Role", "admin"); res.Code != 403 {
		t.Errorf("forged role: %d", res.Code)
	}
	if res := r.ask("GET", "/auth", "", "Authorization", user); res.Code != 503 {
		t.Errorf("without a page: %d", res.Code)
	}
	if res := r.ask("GET", "/auth?x", "", "Authorization", teller, "X-Forwarded-Host", "bank.example", "X-Forwarded-Uri", "/"); res.Code != 403 {
		t.Errorf("a client names another host, and the proxy the page: %d", res.Code)
	}
	for _, page := range []string{"http://shop.example/admin", "/%61dmin/%zz"} {
		if res := r.ask("GET", "/auth", "", "Authorization", user, "X-Forwarded-Uri", page); res.Code != 403 {
			t.Errorf("%s: %d", page, res.Code)
		}
	}
}

func TestFrameworksCanIntrospectAndRevoke(t *testing.T) {
	t.Parallel()
	r := start(t, shopRules)
	token := r.issue("shop", "ada", map[string]any{"scope": "read", "active": false})
	issued, err := r.nodes.Issue(t.Context(), &v1.IssueRequest{User: "ada", Audience: []string{"shop", "bank"}})
	if err != nil {
		t.Fatal(err)
	}
	both := issued.GetToken()
	post := func(path, token string, header ...string) (int, map[string]any) {
		t.Helper()
		res := r.ask("POST", path, url.Values{"token": {token}}.Encode(), append([]string{"Content-Type", "application/x-www-form-urlencoded"}, header...)...)
		var answer map[string]any
		_ = json.NewDecoder(res.Body).Decode(&answer)
		return res.Code, answer
	}
	authorization := func() string {
		req := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/", nil)
		req.SetBasicAuth("anybody", secret)
		return req.Header.Get("Authorization")
	}()
	for _, wrong := range []string{"", "Basic eDp5", "Bearer " + secret + "x"} {
		for _, path := range []string{"/introspect", "/revoke"} {
			if status, answer := post(path, token, "Authorization", wrong); status != 401 || answer["error"] != "invalid_client" {
				t.Errorf("%s with %q: %d, %v", path, wrong, status, answer)
			}
		}
	}
	encoded := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/", nil)
	encoded.SetBasicAuth("anybody", url.QueryEscape(secret))
	if _, answer := post("/introspect", token, "Authorization", encoded.Header.Get("Authorization")); answer["active"] != true {
		t.Errorf("introspect with an encoded password: %v", answer)
	}
	if status, answer := post("/introspect", strings.Repeat("x", 100<<10), "Authorization", authorization); status != 400 || answer["error"] != "invalid_request" {
		t.Errorf("introspect with a form that is too long: %d, %v", status, answer)
	}
	status, answer := post("/introspect", token, "Authorization", authorization)
	if status != 200 || answer["active"] != true || answer["sub"] != "ada" || answer["sid"] != "phone" || answer["aud"] != "shop" || answer["scope"] != "read" {
		t.Errorf("introspect: %d, %v", status, answer)
	}
	if _, answer := post("/introspect?audience=bank", r.issue("bank", "eve", nil), "Authorization", "Bearer "+secret); answer["aud"] != "bank" {
		t.Errorf("introspect for another audience: %v", answer)
	}
	for range 20 {
		if _, answer := post("/introspect", both, "Authorization", authorization); fmt.Sprint(answer["aud"]) != "[shop bank]" {
			t.Fatalf("introspect for two audiences: %v", answer)
		}
	}
	for _, unknown := range []string{"rubbish", token[:len(token)-8] + "AAAAAAAA", token} { // the last is valid before
		if status, _ := post("/revoke", unknown, "Authorization", authorization); status != 200 {
			t.Errorf("revoke: %d", status)
		}
	}
	for _, ended := range []string{token, "rubbish"} {
		if status, answer := post("/introspect", ended, "Authorization", authorization); status != 200 || len(answer) != 1 || answer["active"] != false {
			t.Errorf("introspect what has ended: %d, %v", status, answer)
		}
	}
	res := r.ask("GET", "http://127.0.0.1:7480/.well-known/oauth-authorization-server", "")
	var about map[string]any
	if err := json.NewDecoder(res.Body).Decode(&about); err != nil || about["issuer"] != "http://127.0.0.1:7480" || about["revocation_endpoint"] != "http://127.0.0.1:7480/revoke" {
		t.Errorf("metadata: %v, %v", about, err)
	}
	r.stopCluster()
	if status, _ := post("/introspect", token, "Authorization", authorization); status != 503 {
		t.Errorf("introspect without a cluster: %d", status)
	}
}

func TestATokenWithoutAudienceStaysActive(t *testing.T) {
	t.Parallel()
	r := start(t, shopRules, func(c *gateway.Config) { c.Client.Audience = "" })
	token := r.issue("", "ada", nil)
	for range 20 {
		res := r.ask("POST", "/introspect", "token="+token, "Content-Type", "application/x-www-form-urlencoded", "Authorization", "Bearer "+secret)
		if !strings.Contains(res.Body.String(), `"active":true`) {
			t.Fatalf("a valid token: %s", res.Body)
		}
	}
}

// With DNS rebinding, a web page's name points to this machine, and the browser sends that name as the host.
func TestWebPagesCannotReadWhatIsForThisMachine(t *testing.T) {
	t.Parallel()
	r := start(t, "")
	for host, want := range map[string]int{"evil.example:7480": 403, "127.0.0.1:7480": 200, "[::1]:7480": 200, "localhost": 200} {
		for _, path := range []string{"/metrics", "/readyz", "/.well-known/oauth-authorization-server"} {
			if res := r.ask("GET", "http://"+host+path, ""); res.Code != want {
				t.Errorf("%s%s: %d, not %d", host, path, res.Code, want)
			}
		}
	}
}

// BenchmarkAuth measures the answers to a proxy for tokens that the gateway knows, without the connection.
func BenchmarkAuth(b *testing.B) {
	r := start(b, shopRules)
	req := httptest.NewRequestWithContext(b.Context(), http.MethodHead, "/auth/public/page", http.NoBody)
	req.Header.Set("Authorization", "Bearer "+r.issue("shop", "ada", map[string]string{"plan": "pro"}))
	b.ReportAllocs()
	for b.Loop() {
		w := httptest.NewRecorder()
		if r.gateway.ServeHTTP(w, req); w.Code != http.StatusOK {
			b.Fatal(w.Code)
		}
	}
}

func TestMain(m *testing.M) { os.Exit(testkit.RealTime(m)) }
