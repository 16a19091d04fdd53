package console

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestOnlyTheLinkLetsABrowserIn(t *testing.T) {
	const host = "127.0.0.1:7480"
	g := newGuard(host)
	handler := g.protect(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w, "page")
	}))
	entry := httptest.NewRecorder()
	handler.ServeHTTP(entry, httptest.NewRequestWithContext(t.Context(), http.MethodGet, g.link(), nil))
	home := entry.Header().Get("Location")
	cookie, err := http.ParseSetCookie(entry.Header().Get("Set-Cookie"))
	if err != nil || !cookie.HttpOnly || cookie.Path != home || len(home) < 20 || strings.Contains(home, g.secret) {
		t.Fatalf("the link leads to %q with the cookie %v: %v", home, cookie, err)
	}
	for name, c := range map[string]struct {
		method, host, path, origin, cookie string
		admitted                           bool
	}{
		"a page":                {"GET", host, home, "", cookie.Value, true},
		"its own form":          {"POST", host, home, "http://" + host, cookie.Value, true},
		"localhost":             {"GET", "localhost:7480", home, "", cookie.Value, true},
		"no secret":             {"GET", host, "/", "", "", false},
		"a wrong secret":        {"GET", host, "/?secret=" + cookie.Value, "", "", false},
		"the path alone":        {"GET", host, home, "", "", false},
		"a wrong cookie":        {"GET", host, home, "", g.secret, false},
		"the cookie alone":      {"GET", host, "/sessions", "", cookie.Value, false},
		"another host":          {"GET", "other.example:7480", home, "", cookie.Value, false},
		"the link at that host": {"GET", "other.example:7480", "/?secret=" + g.secret, "", "", false},
		"another port's form":   {"POST", host, home, "http://127.0.0.1:8080", cookie.Value, false},
		"another port's script": {"GET", host, home, "http://127.0.0.1:8080", cookie.Value, false},
		"a hidden origin":       {"POST", host, home, "null", cookie.Value, false},
		"a form without origin": {"POST", host, home, "", cookie.Value, false},
	} {
		r, w := httptest.NewRequestWithContext(t.Context(), c.method, "http://"+c.host+c.path, nil), httptest.NewRecorder()
		r.Header.Set("Origin", c.origin)
		r.Header.Set("Cookie", cookieName+"="+c.cookie)
		handler.ServeHTTP(w, r)
		if body := w.Body.String(); (body == "page") != c.admitted || (w.Code == http.StatusForbidden) == c.admitted {
			t.Errorf("%s: %d %s", name, w.Code, body)
		}
		csp := w.Header().Get("Content-Security-Policy")
		if !strings.HasPrefix(csp, "default-src 'none'") || strings.Contains(csp, "unsafe") {
			t.Errorf("%s: the policy is %q", name, csp)
		}
	}
}
