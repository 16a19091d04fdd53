//go:build linux

package gateways_test

import (
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/keyquorum/keyquorum/internal/testkit"
	"github.com/keyquorum/keyquorum/test/e2e"
)

// origin may send cross-origin requests.
const origin = "https://app.shop.example"

func TestBrowsersGetWhatTheyNeed(t *testing.T) {
	testkit.Full(t)
	forEach(t, func(t *testing.T, p proxy) {
		p.start(t).check(t, map[string]func(*rig, http.Header){
			"open paths": checkOpenPaths, "log-out": checkLogOut, "preflights": checkPreflights, "CORS": checkCORS,
			"method and URL": checkMethodAndURL,
		})
	})
}

func checkOpenPaths(r *rig, ada http.Header) {
	for _, c := range []struct {
		path     string
		header   http.Header
		identity string
	}{{"/login", nil, ""}, {"/login", ada, ""}, {"/news", nil, ""}, {"/news", ada, "ada phone"}} {
		res := r.fetch("GET", c.path, c.header)
		if res.got == nil || res.got.identity() != c.identity {
			r.Errorf("%s as %q: %d, and the application got %v", c.path, c.identity, res.status, res.got)
		}
	}
}

func (g *got) identity() string {
	values := slices.Concat(g.header["X-Auth-User"], g.header["X-Auth-Session"], g.header["X-Auth-Plan"])
	return strings.TrimSpace(strings.Join(values, " "))
}

func checkLogOut(r *rig, _ http.Header) {
	eve := cookie(r.issue("shop", "eve", nil))
	for _, path := range []string{"/invoice.txt", "/news"} {
		if res := r.fetch("GET", path, eve); res.status != 200 || !res.lists("Cache-Control", "no-store") {
			r.Errorf("a cache may keep %s: %+v", path, res)
		}
	}
	if err := r.kq.RevokeUser(r.Context(), "eve"); err != nil {
		r.Fatal(err)
	}
	res := r.fetch("GET", "/invoice.txt", eve)
	deleting, err := http.ParseSetCookie(res.header.Get("Set-Cookie"))
	if res.status != 401 || err != nil || deleting.Name != "session" || deleting.MaxAge >= 0 ||
		deleting.Domain != "shop.example" || !strings.HasPrefix(res.header.Get("WWW-Authenticate"), "Bearer") {
		r.Errorf("after the log-out: %+v", res)
	}
	res = r.fetch("POST", "/news/renew", with(eve, "X-New-Token", "new"))
	if res.got == nil || res.got.identity() != "" ||
		!slices.Equal(res.header["Set-Cookie"], []string{"session=new", "theme=dark"}) {
		r.Errorf("a new log-in on an optional page: %+v", res)
	}
}

// readable reports whether a browser shows the response to a page of origin that sent cookies.
func (r response) readable() bool {
	return slices.Equal(r.header["Access-Control-Allow-Origin"], []string{origin}) &&
		slices.Equal(r.header["Access-Control-Allow-Credentials"], []string{"true"})
}

func checkPreflights(r *rig, _ http.Header) {
	preflight := http.Header{
		"Origin": {origin}, "Access-Control-Request-Method": {"PUT"},
		"Access-Control-Request-Headers": {"content-type"},
	}
	for _, path := range []string{"/", "/admin?x=1", "/login", "/metrics"} {
		res := r.fetch("OPTIONS", path, preflight)
		if res.status/100 != 2 || res.got != nil || !res.readable() ||
			!res.lists("Access-Control-Allow-Methods", "PUT") ||
			!res.lists("Access-Control-Allow-Headers", "content-type") {
			r.Errorf("%s: %+v", path, res)
		}
	}
	res := r.fetch("OPTIONS", "/", with(preflight, "Origin", "https://other.example"))
	if res.status >= 500 || res.got != nil || res.header["Access-Control-Allow-Origin"] != nil {
		r.Errorf("from another origin: %+v", res)
	}
	disguised := with(with(preflight, "X-Forwarded-Method", "OPTIONS"), "X-Original-Method", "OPTIONS")
	if res := r.fetch("DELETE", "/", disguised); res.status != 401 || res.got != nil {
		r.Errorf("a DELETE with a preflight's headers: %+v", res)
	}
}

func checkCORS(r *rig, ada http.Header) {
	for _, c := range []struct {
		path   string
		header http.Header
		status int
	}{
		{"/", ada, 200},
		{"/admin", ada, 403},
		{"/broken", ada, 500},
		{"/login", http.Header{}, 200},
		{"/", http.Header{}, 401},
	} {
		if res := r.fetch("PUT", c.path, with(c.header, "Origin", origin)); res.status != c.status || !res.readable() {
			r.Errorf("%s, want a readable %d: %+v", c.path, c.status, res)
		}
		res := r.fetch("GET", c.path, with(c.header, "Origin", "https://other.example"))
		if res.header["Access-Control-Allow-Origin"] != nil {
			r.Errorf("%s from another origin: %+v", c.path, res)
		}
	}
}

func checkMethodAndURL(r *rig, _ http.Header) {
	if res := r.fetch("GET", "/catalog", nil); res.status != 200 {
		r.Errorf("a public method: %+v", res)
	}
	for _, name := range []string{"X-Http-Method-Override", "X-Http-Method", "X-Method-Override", "X_Http_Method"} {
		res := r.fetch("GET", "/catalog", http.Header{name: {"DELETE"}})
		if res.got != nil && res.got.header.Get(name) != "" {
			r.Errorf("a guest reached the application with %s: DELETE", name)
		}
	}
	forged := http.Header{
		"X-Forwarded-Method": {"GET"}, "X-Forwarded-Uri": {"/catalog"}, "X-Forwarded-Host": {"open.example"},
		"X-Original-Method": {"GET"}, "X-Original-Url": {"http://open.example/catalog"},
	}
	for method, path := range map[string]string{"DELETE": "/catalog", "GET": "/cart"} {
		if res := r.fetch(method, path, forged); res.status != 401 || res.got != nil {
			r.Errorf("%s %s: %+v", method, path, res)
		}
	}
}

// nginx then knows the statuses of both attempts.
func TestNginxDeletesACookieAfterTryingASecondGateway(t *testing.T) {
	testkit.Full(t)
	p := proxies[0]
	p.changes = []string{"server 127.0.0.1:7480", "server " + e2e.FreeAddress("127.0.0.1") + " max_fails=0; server 127.0.0.1:7480 backup"}
	checkLogOut(p.start(t), nil)
}
