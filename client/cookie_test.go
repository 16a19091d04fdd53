package client_test

import (
	"net/http"
	"net/http/cookiejar"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/client/clienttest"
)

func TestSubdomainsShareALogin(t *testing.T) {
	t.Parallel()
	kq := clienttest.New(t).Client(client.Config{
		CookieDomain: ".example.com", CookiePath: "/shop", CookieSameSite: http.SameSiteStrictMode,
	})
	const deleting = "__Secure-session=; Path=/shop; Domain=example.com; Max-Age=0; HttpOnly; Secure; SameSite=Strict"
	if got := kq.Cookie(nil).String(); got != deleting {
		t.Error(got)
	}
	jar, err := cookiejar.New(nil)
	noError(t, err)
	issued, err := kq.Issue(t.Context(), "alice", nil)
	noError(t, err)
	app := &url.URL{Scheme: "https", Host: "app.example.com", Path: "/shop/login"}
	jar.SetCookies(app, []*http.Cookie{kq.Cookie(issued)})
	get := func() *httptest.ResponseRecorder {
		r, w := httptest.NewRequest(http.MethodGet, "https://api.example.com/shop/cart", nil), httptest.NewRecorder()
		for _, cookie := range jar.Cookies(r.URL) {
			r.AddCookie(cookie)
		}
		kq.Optional(whoami).ServeHTTP(w, r)
		jar.SetCookies(r.URL, w.Result().Cookies())
		return w
	}
	if w := get(); w.Body.String() != "alice" {
		t.Errorf("at the other subdomain: %s", w.Body)
	}
	noError(t, kq.RevokeUser(t.Context(), "alice"))
	w := get()
	if w.Body.String() != "nobody" || len(jar.Cookies(app)) > 0 || w.Header().Get("Cache-Control") != "no-store" {
		t.Errorf("after the logout: %s, %v", w.Body, w.Header())
	}
}

func TestCookiesThatBrowsersWouldDropAreRefused(t *testing.T) {
	for field, configs := range map[string][]client.Config{
		"CookieName": {
			{CookieName: client.DefaultCookieName, CookieDomain: "example.com"},
			{CookieName: "__host-id", CookiePath: "/app"},
		},
		"CookieDomain": {
			{CookieDomain: "https://example.com"},
			{CookieDomain: "example.com:443"},
			{CookieDomain: "*.example.com"},
			{CookieDomain: "a.example,b.example"},
			{CookieDomain: "example.com."},
		},
		"CookiePath":     {{CookiePath: "app"}, {CookiePath: "/app/*"}, {CookiePath: "/a;b"}, {CookiePath: "/a b"}},
		"CookieSameSite": {{CookieSameSite: 9}},
	} {
		for i, cfg := range configs {
			if _, err := client.New(cfg); err == nil || !strings.HasPrefix(err.Error(), field+": ") {
				t.Errorf("%s, case %d: %v", field, i, err)
			}
		}
	}
}
