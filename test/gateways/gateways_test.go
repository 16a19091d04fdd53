//go:build linux

package gateways_test

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/client/clienttest"
	"github.com/keyquorum/keyquorum/internal/testkit"
	"github.com/keyquorum/keyquorum/test/e2e"
)

// forEach runs a test for each proxy.
func forEach(t *testing.T, test func(t *testing.T, p proxy)) {
	t.Helper()
	for _, p := range proxies {
		t.Run(p.name, func(t *testing.T) {
			t.Parallel()
			test(t, p)
		})
	}
}

// forEachReal leaves out the stand-ins.
func forEachReal(t *testing.T, test func(t *testing.T, p proxy)) {
	t.Helper()
	for _, p := range proxies {
		if p.standIn == nil {
			t.Run(p.name, func(t *testing.T) {
				t.Parallel()
				test(t, p)
			})
		}
	}
}

// issue returns a token for an audience.
func (r *rig) issue(audience, user string, claims any, options ...client.IssueOption) string {
	r.Helper()
	token, err := r.clientFor(audience).Issue(r.Context(), user, claims, append(options, client.InSession("phone"))...)
	if err != nil {
		r.Fatal(err)
	}
	return token.Reveal()
}

// issueLong returns a token with as many claims as a node accepts. The package client has a lower limit.
func (r *rig) issueLong() string {
	r.Helper()
	body := `{"user": "ada", "audience": ["shop"], "claims": {"text": "` + strings.Repeat("x", 4080) + `"}}`
	res, err := http.Post("http://"+r.nodes[0]+"/keyquorum.v1.TokenService/Issue", "application/json", strings.NewReader(body))
	if err != nil {
		r.Fatal(err)
	}
	defer res.Body.Close()
	var answer struct{ Token string }
	if err := json.NewDecoder(res.Body).Decode(&answer); err != nil || answer.Token == "" {
		r.Fatalf("issue a long token: %s, %v", res.Status, err)
	}
	return answer.Token
}

// send sends a request through the proxy, and returns the status and what the application got.
func (r *rig) send(method, path string, header http.Header, body int64) (status int, got *got) {
	r.Helper()
	req, err := http.NewRequestWithContext(r.Context(), method, r.proxy+path, io.LimitReader(zeros{}, body))
	if err != nil {
		r.Fatal(err)
	}
	if req.ContentLength = body; body == 0 {
		req.Body = nil
	}
	req.Header = header
	res, err := r.client.Do(req)
	if err != nil {
		if body > 0 || len(header.Get("Authorization")) > 1<<16 { // the proxy may close the connection before it has read everything
			return http.StatusBadRequest, r.app.take()
		}
		r.Fatal(err)
	}
	defer res.Body.Close()
	_, _ = io.Copy(io.Discard, res.Body)
	return res.StatusCode, r.app.take()
}

type zeros struct{}

// Read implements io.Reader.
func (zeros) Read(p []byte) (int, error) {
	clear(p)
	return len(p), nil
}

func bearer(token string) http.Header { return http.Header{"Authorization": {"Bearer " + token}} }

// with returns a copy of a header with another field, whose name is sent as it is.
func with(h http.Header, name string, values ...string) http.Header {
	h = h.Clone()
	h[name] = values
	return h
}

// some4xx stands for any status below 500 with which a proxy refuses a request by itself.
const some4xx = 400

func TestOnlyRequestsWithAValidTokenReachTheApplication(t *testing.T) {
	testkit.Full(t)
	forEach(t, func(t *testing.T, p proxy) {
		r := p.start(t)
		token := r.issue("shop", "ada", nil)
		admin := bearer(r.issue("shop", "bob", map[string]any{"role": "admin", "plan": "pro"}))
		long := r.issueLong()
		expired := r.issue("shop", "eve", nil, client.WithTTL(time.Second))
		revoked := r.issue("shop", "max", nil)
		if err := r.kq.RevokeUser(t.Context(), "max"); err != nil {
			t.Fatal(err)
		}
		testkit.Await(t, "a token to expire", func() bool {
			_, err := r.kq.Verify(t.Context(), expired)
			return err != nil
		})
		ada, both := bearer(token), []string{"Bearer " + token, admin.Get("Authorization")}
		for _, c := range []struct {
			name, method, path string
			header             http.Header
			body               int64
			want               int
		}{
			{"no token", "GET", "/", nil, 0, 401},
			{"header", "GET", "/a%20b?x=%20y", ada, 0, 200},
			{"cookie", "GET", "/", http.Header{"Cookie": {"a=b; session=" + token}}, 0, 200},
			{"forged", "GET", "/", bearer(token[:len(token)-8] + "AAAAAAAA"), 0, 401},
			{"expired", "GET", "/", bearer(expired), 0, 401},
			{"revoked", "GET", "/", bearer(revoked), 0, 401},
			{"another audience", "GET", "/", bearer(r.issue("bank", "ada", nil)), 0, 403},
			{"two headers", "GET", "/", http.Header{"Authorization": both}, 0, some4xx},
			{"header and cookie", "GET", "/", with(ada, "Cookie", "session="+token), 0, 200},
			{"two users", "GET", "/", with(admin, "Cookie", "session="+token), 0, 401},
			{"a token of 6 KiB", "GET", "/", bearer(long), 0, 200},
			{"rubbish of 8 KiB", "GET", "/", bearer(strings.Repeat("x", 8<<10)), 0, some4xx},
			{"rubbish of 1 MiB", "GET", "/", bearer(strings.Repeat("x", 1<<20)), 0, some4xx},
			{"a body of 100 MB", "POST", "/", ada, 100e6, 200},
			{"a body of 100 MB without a token", "POST", "/", nil, 100e6, some4xx},
			{"the log-in page", "GET", "/login", nil, 0, 200},
			{"a page of administrators", "GET", "/admin/", ada, 0, 403},
			{"a page of administrators, for one", "GET", "/admin/", admin, 0, 200},
			{"a page of administrators, with a query", "GET", "/admin?x", ada, 0, 403},
			{"a page of administrators, with an empty query", "GET", "/admin?", ada, 0, 403},
			{"a page with an audience", "GET", "/loans?x", bearer(r.issue("bank", "eve", nil)), 0, 200},
			{"dots", "GET", "/shop/../admin/", ada, 0, 403},
			{"encoded dots", "GET", "/shop/%2e%2e/admin/", ada, 0, 403},
			{"encoded dots and slash", "GET", "/shop/%2e%2e%2fadmin/", ada, 0, some4xx},
			{"an encoded letter", "GET", "/%61dmin/", ada, 0, 403},
			{"two slashes", "GET", "//admin/", ada, 0, 403},
			{"a page in another header", "GET", "/admin/", with(with(ada, "X-Forwarded-Uri", "/"), "X-Original-Url", "/"), 0, 403},
			{"a host in another header", "GET", "/", with(ada, "X-Forwarded-Host", "bank.example"), 0, 200},
		} {
			status, got := r.send(c.method, c.path, c.header, c.body)
			if status != c.want && (c.want != some4xx || status/100 != 4) {
				t.Errorf("%s: %d, not %d", c.name, status, c.want)
			}
			if (got != nil) != (c.want == 200) {
				t.Errorf("%s: the application got %v", c.name, got)
			}
			if got != nil && (got.method != c.method || got.uri != c.path || got.body != c.body) {
				t.Errorf("%s: the application got %s %s with %d bytes", c.name, got.method, got.uri, got.body)
			}
		}
		if _, got := r.send("GET", "/admin/", admin, 0); got == nil || got.header.Get("X-Auth-Plan") != "pro" {
			t.Errorf("with the header of a rule, the application got %v", got)
		}
		for _, method := range []string{"GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS", "PROPFIND"} {
			if method == "OPTIONS" && p.name == "APISIX" { // its CORS plugin answers them all
				continue
			}
			if status, got := r.send(method, "/", nil, 0); status != 401 || got != nil {
				t.Errorf("%s without a token: %d, and the application got %v", method, status, got)
			}
			status, got := r.send(method, "/", ada, 0)
			if status != 200 || got == nil || got.method != method || got.header.Get("X-Auth-User") != "ada" || got.header.Get("X-Auth-Session") != "phone" {
				t.Errorf("%s: %d, and the application got %v", method, status, got)
			}
		}
		if sent := r.wire.Sent(); sent > 10e6 {
			t.Errorf("the gateway got %d bytes: it needs no bodies", sent)
		}
	})
}

func TestPathsThatOnlyLookPublicAreGuarded(t *testing.T) {
	testkit.Full(t)
	forEach(t, func(t *testing.T, p proxy) {
		r := p.start(t)
		for _, path := range []string{
			"/loginx", "/LOGIN", "//login", "/cart?/login", "/admin/../login", "/admin/%2e%2e/login",
			"/admin/..%2flogin", "/login/../admin", "/login/%2e%2e/admin", "/login/..%2fadmin", "/static/..;/cart",
			"/login/x", "/login;x", "/.keyquorum/auth", "/.keyquorum/cors",
		} {
			if status, got := r.send("GET", path, nil, 0); status/100 != 4 || got != nil {
				t.Errorf("%s: %d, and the application got %v", path, status, got)
			}
		}
	})
}

// Header lines in a location replace all of the server's, including those that overwrite the identity.
func TestNginxRefusesAForgedUserInALocationWithOwnHeaders(t *testing.T) {
	testkit.Full(t)
	p := proxies[0]
	p.changes = []string{
		"location / {", `location / { proxy_set_header Upgrade $http_upgrade; proxy_set_header Connection upgrade;`,
	}
	r := p.start(t)
	ada := cookie(r.issue("shop", "ada", nil))
	for path, header := range map[string]http.Header{"/": ada, "/login": ada, "/news": {}} {
		if res := r.fetch("GET", path, with(header, "X-Auth-User", "bob")); res.status != 403 || res.got != nil {
			t.Errorf("%s: %d, and the application got %v", path, res.status, res.got)
		}
	}
}

func TestThePageRepairsTheReleasedNginxConfiguration(t *testing.T) {
	testkit.Full(t)
	lines := testkit.ReadPage(t, "docs/guides/gateway-older-configurations.md").Code(t, "", "nginx")[0]
	p := proxies[0]
	p.released = true
	p.changes = []string{"internal;", "internal;" + lines, "location / {", "location / { proxy_set_header X-Own 1;"}
	r := p.start(t)
	ada := cookie(r.issue("shop", "ada", nil))
	for want, header := range map[int]http.Header{200: ada, 403: with(ada, "X-Auth-User", "bob")} {
		if res := r.fetch("GET", "/", header); res.status != want {
			t.Errorf("want %d: %+v", want, res)
		}
	}
}

func TestReleasedConfigurationsStillWork(t *testing.T) {
	testkit.Full(t)
	forEachReal(t, func(t *testing.T, p proxy) {
		p.released = true
		r := p.start(t)
		token := r.issue("shop", "ada", nil)
		ada, admin := cookie(token), cookie(r.issue("shop", "bob", map[string]string{"role": "admin"}))
		forged := with(with(ada, "X-Forwarded-Uri", "/"), "X-Original-Url", "http://shop.example/")
		for _, c := range []struct {
			path   string
			header http.Header
			want   int
		}{
			{"/login", nil, 200},
			{"/", nil, 401},
			{"/", ada, 200},
			{"/loans", ada, 403},
			{"/admin", admin, 200},
			{"/admin", ada, 403},
			{"/admin", forged, 403},
		} {
			if res := r.fetch("GET", c.path, c.header); res.status != c.want || (res.got != nil) != (c.want == 200) {
				t.Errorf("%s, want %d: %+v", c.path, c.want, res)
			}
		}
		r.forge("/", "X-Auth-User", token)
	})
}

func TestOddRequestsAreGuardedToo(t *testing.T) {
	testkit.Full(t)
	forEach(t, func(t *testing.T, p proxy) {
		r := p.start(t)
		ada, teller := "Authorization: Bearer "+r.issue("shop", "ada", nil), "Authorization: Bearer "+r.issue("bank", "eve", nil)
		for _, request := range [][]string{
			{"OPTIONS * HTTP/1.1", "Host: shop.example"},
			{"CONNECT shop.example:80 HTTP/1.1", "Host: shop.example"},
			{"GET http://shop.example HTTP/1.1", "Host: shop.example"},
			{"GET http://shop.example?x HTTP/1.1", "Host: shop.example"},
			{"GET http://shop.example?x HTTP/1.1", "Host: shop.example", teller, "X-Forwarded-Host: bank.example", "X-Forwarded-Uri: /"},
			{"GET /admin#x HTTP/1.1", "Host: shop.example", ada},
			{"GET http://shop.example/admin HTTP/1.1", "Host: shop.example", ada},
			{"GET http://bank.example/ HTTP/1.1", "Host: shop.example", ada},
			{"GET / HTTP/1.1", "Host: bank.example:80:80", ada},
			{"GET / HTTP/1.1", "Host: open.example", "Host: shop.example"},
			{"GET / HTTP/1.0", "X-Forwarded-Host: open.example"},
		} {
			if _, got := r.sendRaw(request); got != nil {
				t.Errorf("%s: the application got %s %s", request[0], got.method, got.uri)
			}
		}
		if status, got := r.sendRaw([]string{"GET /100% HTTP/1.1", "Host: shop.example", ada}); status/100 != 4 || got != nil {
			t.Errorf("a path that cannot be decoded: %d, and the application got %v", status, got)
		}
		if _, got := r.sendRaw([]string{"GET http://shop.example/ HTTP/1.1", "Host: bank.example", ada}); got != nil && got.host == "bank.example" {
			t.Error("the application takes another host for the page's than the gateway")
		}
		if _, got := r.sendRaw([]string{"GET / HTTP/1.1", "Host: shop.example", ada, "Connection: close, X-Auth-User"}); got != nil && got.header.Get("X-Auth-User") != "ada" {
			t.Error("the client removed the user")
		}
		_, guest := r.sendRaw([]string{"GET / HTTP/1.1", "Host: open.example:1@shop.example"})
		if guest != nil && guest.host != "open.example" {
			t.Errorf("a guest reached the host %s", guest.host)
		}
		upgrade := []string{"GET /login HTTP/1.1", "Host: shop.example", "Connection: Upgrade, HTTP2-Settings", "Upgrade: h2c", "HTTP2-Settings: AAMAAABkAAQAAP__"}
		if _, got := r.sendRaw(upgrade); (p.standIn == nil || p.name == "Traefik") && got != nil && strings.Contains(got.header.Get("Upgrade"), "h2c") {
			t.Error("the client can send the application requests that the proxy does not see")
		}
	})
}

// sendRaw sends the lines of a request as they are, and returns the status and what the application got.
func (r *rig) sendRaw(lines []string) (status int, got *got) {
	r.Helper()
	conn, err := net.Dial("tcp", strings.TrimPrefix(r.proxy, "http://"))
	if err != nil {
		r.Fatal(err)
	}
	defer conn.Close()
	if _, err := io.WriteString(conn, strings.Join(lines, "\r\n")+"\r\n\r\n"); err != nil {
		r.Fatal(err)
	}
	res, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		r.Fatalf("%s: %v", lines[0], err)
	}
	defer res.Body.Close()
	return res.StatusCode, r.app.take()
}

func TestHAProxyRefusesWhatOtherProxiesRefuse(t *testing.T) {
	testkit.Full(t)
	p := proxies[2]
	p.changes = []string{"http-request 10s", "http-request 100ms"}
	r := p.start(t)
	if _, got := r.sendRaw([]string{"GET /login HTTP/1.1", "Host: shop.example%2Fadmin"}); got != nil {
		t.Errorf("the application got the host %s", got.host)
	}
	conn, err := net.Dial("tcp", strings.TrimPrefix(r.proxy, "http://"))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	fmt.Fprint(conn, "GET / HTTP/1.1\r\n")
	_ = conn.SetReadDeadline(time.Now().Add(testkit.Timeout / 2)) // HAProxy's other limits are longer
	if _, err := io.Copy(io.Discard, conn); err != nil {
		t.Errorf("the request is still open: %v", err)
	}
}

func TestNobodyCanForgeAnIdentity(t *testing.T) {
	testkit.Full(t)
	forEach(t, func(t *testing.T, p proxy) {
		r := p.start(t)
		token := r.issue("shop", "ada", nil)
		for _, name := range []string{
			"X-Auth-User", "x-auth-user", "X-AUTH-USER", "X_Auth_User", "x_auth_user", "X-Auth_User", "X_Auth-User", "X.Auth.User", "X-Auth-Session",
			"X-Auth-Grace", "X_Auth_Grace",
		} {
			r.forge("/", name, token)
			r.forge("/login", name, "")
			r.forge("/news", name, "")
		}
		r.forge("/", "X-Auth-Plan", token) // a rule has it, for another page
		r.forge("/", "X_Auth_Plan", token)
		r.forge("/login", "X-Auth-Plan", "")
		if p.standIn == nil { // what applications take for the proxy's
			r.forge("/login", "SCRIPT_NAME", "")
			r.forge("/login", "X-Forwarded-Host", "")
		}
		if p.standIn == nil || p.name == "Traefik" || p.name == "Envoy Gateway" {
			r.forge("/login", "Forwarded", "")
			r.forge("/login", "X-Original-Url", "")
			r.forge("/login", "X-Rewrite-Url", "")
		}
		if p.name == "Traefik" || p.name == "Envoy Gateway" {
			r.forge("/", "X-Auth-Role", token) // no rule has it
		}
	})
}

// forge sends a request with a header field of the gateway, which the application may not get.
func (r *rig) forge(path, name, token string) {
	r.Helper()
	header, user := http.Header{name: {"forged", "forged"}}, ""
	if token != "" {
		header, user = with(bearer(token), name, "forged", "forged"), "ada"
	}
	status, got := r.send("GET", path, header, 0)
	switch {
	case got == nil && status != 403:
		r.Errorf("%s with %s: %d", path, name, status)
	case got != nil && got.header.Get("X-Auth-User") != user:
		r.Errorf("%s with %s: the application got the user %q", path, name, got.header["X-Auth-User"])
	case got != nil:
		for name, values := range got.header {
			if strings.Contains(strings.Join(values, ""), "forged") {
				r.Errorf("%s: the application got %s: %q", path, name, values)
			}
		}
	}
}

func TestTheNextRequestAfterALogOutIsRefused(t *testing.T) {
	testkit.Full(t)
	forEach(t, func(t *testing.T, p proxy) {
		rounds := 20
		if p.standIn == nil {
			rounds = testkit.ByLevel(0, 100, 1000)
		}
		r := p.start(t)
		for i := range rounds {
			user := "user" + strconv.Itoa(i)
			header := bearer(r.issue("shop", user, nil))
			for range 2 { // the second is answered from memory
				if status, _ := r.send("GET", "/", header, 0); status != 200 {
					t.Fatalf("round %d: %d before the log-out", i, status)
				}
			}
			if err := r.kq.RevokeUser(t.Context(), user); err != nil {
				t.Fatal(err)
			}
			if status, got := r.send("GET", "/", header, 0); status != 401 || got != nil {
				t.Fatalf("round %d: %d after the log-out", i, status)
			}
		}
		if count := r.wire.Connections(); count > 200 { // each thread of Apache has one
			t.Errorf("%d connections to the gateway for %d requests", count, 3*rounds)
		}
	})
}

func TestNobodyIsLoggedOutWhileTheClusterIsGone(t *testing.T) {
	testkit.Full(t)
	forEach(t, func(t *testing.T, p proxy) {
		p.changes = []string{"timeout 15s", "timeout 5s", "timeout(15)", "timeout(5)", "= 15000", "= 2000"} // for the paused gateway
		cluster := e2e.NewInsecure(t, 1)                                                                    // clienttest can only stop a node in an orderly way, which ends the leases
		cluster.Found()
		node := cluster.Nodes[0]
		r := p.startFor(t, []string{node.Addr()}, false)
		token := r.issue("shop", "ada", nil)
		header := bearer(token)
		status := func() int {
			status, got := r.send("GET", "/", header, 0)
			if status != 200 && status/100 != 5 || (status == 200) != (got != nil) {
				t.Fatalf("%d, and the application got %v", status, got)
			}
			return status
		}
		testkit.Await(t, "the gateway to have a lease", func() bool {
			before := r.hits()
			return status() == 200 && r.hits() > before
		})
		node.Kill()
		if got := status(); got != 200 {
			t.Errorf("%d immediately after the cluster was killed: the lease still holds", got)
		}
		testkit.Await(t, "the lease to end", func() bool { return status() != 200 })
		r.awaitOutage()
		res := r.fetch("GET", "/", with(cookie(token), "Origin", origin))
		if res.header["Set-Cookie"] != nil || p.standIn == nil && (res.status != 503 || !res.readable()) {
			t.Errorf("want a 503 that a page can read, and no cookie: %+v", res)
		}
		if res := r.fetch("GET", "/login", cookie(token)); res.status != 200 {
			t.Errorf("a public page: %+v", res)
		}
		node.Start()
		node.AwaitReady()
		if !testkit.Within(time.Second, func() bool { return status() == 200 }) {
			t.Error("valid tokens are refused a second after the cluster is back")
		}
		if p.standIn != nil {
			return
		}
		r.gateway.Pause()
		defer r.gateway.Resume()
		r.client.Timeout = 15 * time.Second
		if got := status(); got == 200 {
			t.Error("the application gets requests that the gateway has not judged")
		}
	})
}

// hits returns how many verifications the gateway has answered from its memory.
func (r *rig) hits() (count int) {
	r.Helper()
	res, err := http.Get("http://" + r.wire.Addr + "/metrics")
	if err != nil {
		r.Fatal(err)
	}
	defer res.Body.Close()
	text, _ := io.ReadAll(res.Body)
	_, value, _ := strings.Cut(string(text), "\nkeyquorum_gateway_hits_total ")
	value, _, _ = strings.Cut(value, "\n")
	count, _ = strconv.Atoi(value)
	return count
}

func TestUsersCanBeSentToALogInPage(t *testing.T) {
	testkit.Full(t)
	forEach(t, func(t *testing.T, p proxy) {
		if p.standIn != nil && p.name != "Traefik" {
			t.Skip("its file has no login page")
		}
		r := p.startFor(t, clienttest.New(t).Addrs(), true)
		res, err := r.client.Get(r.proxy + "/cart")
		if err != nil {
			t.Fatal(err)
		}
		defer res.Body.Close()
		text, _ := io.ReadAll(res.Body)
		location := res.Header.Get("Location")
		if location != "/login" && !strings.Contains(string(text), "url=/login") {
			t.Errorf("%d, to %q: %s", res.StatusCode, location, text)
		}
		if status, _ := r.send("DELETE", "/cart", nil, 0); status != 401 && status != 302 {
			t.Errorf("%d for a DELETE without a token", status)
		}
		if status, _ := r.send("GET", "/cart", bearer(r.issue("bank", "ada", nil)), 0); status != 403 {
			t.Errorf("%d for another audience", status)
		}
	})
}
