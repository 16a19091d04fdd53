//go:build linux

package gateways_test

import (
	"fmt"
	"maps"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/client/clienttest"
	"github.com/keyquorum/keyquorum/internal/testkit"
)

const accessName, refreshName = "session", "session-refresh"

// browser has the cookies of a session that can refresh.
type browser struct {
	*rig
	cluster *clienttest.Cluster
	jar     map[string]string
}

// browse starts a rig, logs in, and leaves.
func (p proxy) browse(t *testing.T) *browser {
	t.Helper()
	cluster := clienttest.New(t)
	b := &browser{rig: p.startFor(t, cluster.Addrs(), false), cluster: cluster}
	token, err := b.kq.Issue(b.Context(), "ada", nil, client.WithRefresh(0, 0))
	if err != nil {
		b.Fatal(err)
	}
	b.jar = map[string]string{refreshName: token.RevealRefresh()}
	b.leave()
	return b
}

// leave drops the access cookie, and lets enough time pass for a new refresh token.
func (b *browser) leave() {
	delete(b.jar, accessName)
	b.cluster.Advance(6 * time.Minute)
}

func (b *browser) header() http.Header {
	var pairs []string
	for name, value := range b.jar {
		pairs = append(pairs, name+"="+value)
	}
	return http.Header{"Cookie": {strings.Join(pairs, "; ")}}
}

// visit sends a request, stores the response's cookies, and returns the names of the session's that have changed.
func (b *browser) visit(method, path string, want int) (changed string) {
	b.Helper()
	res, before := b.fetch(method, path, b.header()), maps.Clone(b.jar)
	if res.status != want {
		b.Fatalf("%s %s, want %d: %+v", method, path, want, res)
	}
	for _, line := range res.header["Set-Cookie"] {
		c, err := http.ParseSetCookie(line)
		if err != nil || len(c.Value) > 20 && (!c.HttpOnly || !c.Secure || !res.lists("Cache-Control", "no-store")) {
			b.Fatalf("%s: a cookie is malformed or exposed: %v", path, res.header)
		}
		b.jar[c.Name] = c.Value
	}
	res.header.Del("Set-Cookie")
	if text := fmt.Sprint(res.header, res.body); strings.Contains(text, "kqr_") || strings.Contains(text, "eyJ") {
		b.Errorf("%s: scripts can read a token: %s", path, text)
	}
	for _, name := range []string{accessName, refreshName} {
		if b.jar[name] != before[name] {
			changed += " " + name
		}
	}
	return strings.TrimSpace(changed)
}

func (b *browser) expect(method, path string, status int, changed ...string) {
	b.Helper()
	if got := b.visit(method, path, status); got != strings.Join(changed, " ") {
		b.Errorf("%s %s changed the cookies %q, not %q", method, path, got, changed)
	}
}

func TestCookiesAreRefreshed(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	forEach(t, func(t *testing.T, p proxy) {
		b := p.browse(t)
		copied := b.header()
		checkWebSocket(b.rig, copied)
		checkEvents(b.rig, copied)
		for path, status := range map[string]int{
			"/invoice.txt": 200, "/news": 200, "/old": 303, "/broken": 500, "/set?c=theme=dark&c=my-session=1": 200,
		} {
			b.expect("GET", path, status, accessName, refreshName)
			b.expect("GET", path, status)
			b.leave()
		}
		b.expect("GET", "/login", 200)
		b.expect("GET", "/admin", 403, accessName)
		b.leave()
		b.expect("POST", "/", 200, accessName, refreshName)
		if _, err := b.kq.SetClaims(t.Context(), "ada", map[string]string{"role": "admin"}); err != nil {
			t.Fatal(err)
		}
		b.expect("GET", "/admin", 200, accessName)

		if res := b.fetch("GET", "/", copied); res.status != 401 {
			t.Errorf("a copy of the first cookie: %+v", res)
		}
		b.expect("GET", "/news", 200)
		b.expect("GET", "/", 401, accessName)
	})
}

func TestARefreshNeverUndoesALogInOrLogOut(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	forEach(t, func(t *testing.T, p proxy) {
		b := p.browse(t)
		first := b.jar
		for _, c := range []struct {
			method, first string
			status        int
		}{
			{"GET", "", 200},
			{"GET", "c=" + refreshName + "=&", 200},
			{"POST", "c=theme=dark&", 200},
			{"DELETE", "c=theme=dark&", 200},
			{"GET", "to=/&c=theme=dark&", 303},
		} {
			for _, value := range []string{"bob", ""} {
				b.jar = maps.Clone(first) // each visit gets another refresh token, and none is used
				path := fmt.Sprintf("/set?%sc=%s=%s&c=%s=%[3]s", c.first, accessName, value, refreshName)
				if b.visit(c.method, path, c.status); b.jar[accessName] != value || b.jar[refreshName] != value {
					t.Errorf("%s %s: the browser has %v", c.method, path, b.jar)
				}
			}
		}
		b.jar = maps.Clone(first)
		if b.visit("GET", "/set?c="+refreshName+"=", 200); b.jar[refreshName] != "" {
			t.Error("the refresh cookie that the application has deleted is back")
		}
	})
}

func TestTheGuidePublishesOnlyTokenAndRevoke(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	lines := testkit.ReadPage(t, "docs/guides/oauth-apps.md").Code(t, "Publish the two endpoints", "nginx")[0]
	p := proxies[0]
	p.flags, p.changes = " --public-refresh", []string{"location / {", lines + "location / {"}
	b := p.browse(t)
	header := http.Header{"Origin": {origin}, "Content-Type": {"application/x-www-form-urlencoded"}}
	post := func(path, form string, want int) {
		res := b.open("POST", path, header, strings.NewReader(form+b.jar[refreshName]))
		defer res.Body.Close()
		if res.StatusCode != want || !(response{header: res.Header}).readable() {
			t.Errorf("%s, want a readable %d: %s, %v", path, want, res.Status, res.Header)
		}
	}
	post("/token", "grant_type=refresh_token&refresh_token=", 200)
	post("/revoke", "token=", 200)
	post("/token", "grant_type=refresh_token&refresh_token=", 400)
	post("/auth/../token", "grant_type=refresh_token&refresh_token=", 400) // it must reach /token, not /auth
}

// patient tests late cookies with the real limit of 100 seconds, not with one second.
var patient = testkit.ByLevel(false, false, true)

func TestLateCookiesAreLeftOut(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	forEachReal(t, func(t *testing.T, p proxy) {
		delay := "101s"
		if !patient {
			delay = "1100ms"
			p.changes = []string{`^\d{3}`, `^[1-9]`, "100000.0", "1000.0", ">= 100", ">= 1", "]{9}", "]{7}"}
		}
		b := p.browse(t)
		if patient {
			b.expect("GET", "/set?after=90s", 200, accessName, refreshName)
			b.leave()
		}
		b.expect("GET", "/set?after="+delay, 200)
		b.visit("GET", "/", 200)
	})
}

func TestAnOutageKeepsTheRefreshCookie(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	forEachReal(t, func(t *testing.T, p proxy) {
		b := p.browse(t)
		b.cluster.Stop(0)
		b.awaitOutage()
		b.expect("GET", "/", 503)
		if res := b.fetch("GET", "/", b.header()); res.header.Get("Retry-After") != "1" {
			t.Errorf("want Retry-After: %+v", res)
		}
		b.cluster.Start(0)
		b.expect("GET", "/", 200, accessName, refreshName)
	})
}

// awaitOutage returns once the gateway has stopped waiting for its node to restart.
func (r *rig) awaitOutage() {
	r.Helper()
	res, err := http.Get("http://" + r.wire.Addr + "/readyz")
	if err != nil {
		r.Fatal(err)
	}
	defer res.Body.Close()
	if res.StatusCode != http.StatusServiceUnavailable {
		r.Fatalf("/readyz without a node: %s", res.Status)
	}
}

func TestAProxyThatDropsRefreshedCookiesLogsNobodyOut(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	forEach(t, func(t *testing.T, p proxy) {
		if p.dropsCookies = true; p.standIn == nil {
			p.released, p.flags = true, " --refresh"
		}
		b := p.browse(t)
		b.expect("GET", "/", 200)
		b.leave()
		b.expect("GET", "/", 200)
		if res := b.fetch("GET", "/admin", b.header()); res.status != 403 || res.header["Keyquorum-Cookie"] != nil {
			t.Errorf("want a refusal without readable tokens: %+v", res)
		}
	})
}
