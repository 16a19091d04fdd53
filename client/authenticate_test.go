package client_test

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/golang-jwt/jwt/v5"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/client/clienttest"
)

func ignore[T any](_ T, err error) error { return err }

func noError(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// visit sends a request with Authorization headers and cookies. It returns the body or the status of the refusal, and
// whether the response deletes the cookie.
func visit(h http.Handler, headers, cookies []string) (result string, deleted bool) {
	r, w := httptest.NewRequest(http.MethodGet, "/", nil), httptest.NewRecorder()
	r.Header["Authorization"] = headers
	for _, cookie := range cookies {
		r.Header.Add("Cookie", client.DefaultCookieName+"="+cookie)
	}
	h.ServeHTTP(w, r)
	if result = w.Body.String(); w.Code != http.StatusOK {
		result = strconv.Itoa(w.Code)
	}
	return result, strings.Contains(w.Header().Get("Set-Cookie"), "Max-Age=0")
}

func TestTokenSelection(t *testing.T) {
	t.Parallel()
	cluster := clienttest.New(t)
	kq := cluster.Client(client.Config{})
	alice, stale := tokens(t, kq)
	again, carol := token(t, kq, "alice"), token(t, kq, "carol")
	bank := token(t, cluster.Client(client.Config{Audience: "bank"}), "dave")
	unsigned := jwt.NewWithClaims(jwt.SigningMethodHS256, jwt.MapClaims{"sub": "erin"})
	unsigned.Header["kid"] = "2026-01"
	foreign, err := unsigned.SignedString([]byte("the key of another application"))
	noError(t, err)

	type list = []string
	many, manyForeign := list{alice}, list{alice}
	for i := range 8 {
		many, manyForeign = append(many, stale+strconv.Itoa(i)), append(manyForeign, foreign+strconv.Itoa(i))
	}
	// The results of Require, Identify and Optional.
	user, guest := list{"alice", "alice", "alice"}, list{"401", "nobody", "nobody"}
	invalid, unclear := list{"401", "401", "nobody"}, list{"400", "400", "nobody"}
	for name, c := range map[string]struct {
		headers, cookies, want list
		deleted                bool
	}{
		"one token in both":          {list{"Bearer " + alice}, list{alice}, user, false},
		"one token in two headers":   {list{"Bearer " + alice, "Bearer " + alice}, nil, user, false},
		"joined headers":             {list{"Bearer " + alice + ", Bearer " + alice}, nil, user, false},
		"one token in many cookies":  {nil, slices.Repeat(list{alice}, 50), user, false},
		"two tokens of one user":     {list{"Bearer " + again}, list{alice}, user, false},
		"null and a cookie":          {list{"Bearer null"}, list{alice}, user, false},
		"placeholders":               {list{"Bearer undefined", "Bearer", "", "null"}, nil, guest, false},
		"an object and a cookie":     {list{"Bearer [object Object]"}, list{alice}, user, false},
		"an API key and a cookie":    {list{"abc123"}, list{alice}, user, false},
		"Basic and Bearer":           {list{"Basic YTpi", "Bearer " + alice}, nil, user, false},
		"foreign Bearer, cookie":     {list{"Bearer " + foreign}, list{alice}, user, false},
		"stale Bearer, cookie":       {list{"Bearer " + stale}, list{alice}, user, false},
		"stale Bearer, other cookie": {list{"Bearer " + stale}, list{"abc", bank}, invalid, false},
		"Bearer, stale cookie":       {list{"Bearer " + alice}, list{stale}, user, true},
		"stale in both":              {list{"Bearer " + stale}, list{stale}, invalid, true},
		"stale and valid cookies":    {nil, list{stale, alice}, user, false},
		"stale and foreign cookies":  {nil, list{stale, bank, "abc"}, invalid, true},
		"a truncated cookie":         {nil, list{alice[:100]}, invalid, true},
		"an opaque cookie":           {nil, list{"abc"}, guest, false},
		"a foreign JWT":              {nil, list{foreign}, guest, false},
		"another audience's cookie":  {nil, list{bank}, guest, false},
		"another audience's Bearer":  {list{"Bearer " + bank}, list{bank}, invalid, false},
		"foreign and valid cookies":  {nil, list{"abc", foreign, bank, alice}, user, false},
		"many foreign cookies":       {nil, manyForeign, user, false},
		"two users":                  {list{"Bearer " + carol}, list{alice}, unclear, false},
		"cookies of two users":       {nil, list{carol, stale, alice}, unclear, false},
		"as many tokens as allowed":  {nil, many[:8], user, false},
		"too many tokens":            {nil, many, unclear, false},
	} {
		for range 2 {
			for i, h := range []http.Handler{kq.Require(whoami), kq.Identify(whoami), kq.Optional(whoami)} {
				if got, deleted := visit(h, c.headers, c.cookies); got != c.want[i] || deleted != c.deleted {
					t.Errorf("%s, middleware %d: %s, want %s; cookie deleted: %t", name, i, got, c.want[i], deleted)
				}
			}
			c.cookies = slices.Clone(c.cookies)
			slices.Reverse(c.cookies)
		}
	}
	cluster.Stop(0)
	if got, _ := visit(kq.Optional(whoami), list{"Bearer null"}, list{"abc"}); got != "nobody" {
		t.Errorf("a guest during an outage: %s", got)
	}
}

func TestLogoutEndsAllSessionsOfTheRequest(t *testing.T) {
	t.Parallel()
	kq := clienttest.New(t).Client(client.Config{})
	in := func(session string) string { return token(t, kq, "alice", client.InSession(session)) }
	script, host, domain, phone := in("script"), in(""), in("domain"), in("phone")
	visit(kq.Require(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		me := client.FromContext(r.Context())
		if err := kq.Logout(r.Context(), me); err != nil || me.Session != "script" {
			t.Errorf("session %q: %v", me.Session, err)
		}
	})), []string{"Bearer " + script}, []string{host, domain})
	for i, sent := range []string{script, host, domain, phone} {
		if _, err := kq.Verify(t.Context(), sent); errors.Is(err, client.ErrInvalidToken) == (sent == phone) {
			t.Errorf("token %d: %v", i, err)
		}
	}
}

func TestOnlyPreflightsGoToTheCORSHandler(t *testing.T) {
	t.Parallel()
	cluster := clienttest.New(t)
	cors := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusNoContent) })
	kq, unset := cluster.Client(client.Config{Preflight: cors}), cluster.Client(client.Config{})
	const origin = "https://app.example.com"
	for i, c := range []struct {
		handler                   http.Handler
		method, origin, requested string
		want                      int
	}{
		{kq.Require(whoami), "OPTIONS", origin, "PUT", 204},
		{kq.Identify(whoami), "OPTIONS", origin, "PUT", 204},
		{kq.Optional(whoami), "OPTIONS", origin, "PUT", 204},
		{kq.Require(whoami), "GET", origin, "PUT", 401},
		{kq.Require(whoami), "OPTIONS", "", "PUT", 401},
		{kq.Require(whoami), "OPTIONS", origin, "", 401},
		{unset.Require(whoami), "OPTIONS", origin, "PUT", 401},
	} {
		r, w := httptest.NewRequest(c.method, "/", nil), httptest.NewRecorder()
		r.Header = http.Header{"Origin": {c.origin}, "Access-Control-Request-Method": {c.requested}}
		if c.handler.ServeHTTP(w, r); w.Code != c.want || strings.Contains(w.Body.String(), "nobody") {
			t.Errorf("case %d: %d %s, want %d", i, w.Code, w.Body, c.want)
		}
	}
}
