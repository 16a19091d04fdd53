package client_test

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/client/clienttest"
	"github.com/keyquorum/keyquorum/internal/testkit"
)

func TestACopiedRefreshCookieCostsOneCall(t *testing.T) {
	t.Parallel()
	var calls loginCalls
	var refusal error
	kq := clienttest.New(t).Client(client.Config{
		BindSessions: true, WrapTransport: calls.wrap,
		Refuse: func(w http.ResponseWriter, _ *http.Request, status int, err error) {
			refusal = err
			w.WriteHeader(status)
		},
	})
	owner := boundBrowser(t, kq, "ada")
	thief, before := owner.withOnly(refresh), calls.Load()
	for range 3 {
		if thief.expect(401, "GET", "/"); !errors.Is(refusal, client.ErrProof) {
			t.Errorf("the refusal is %v", refusal)
		}
	}
	if thief.site = kq.Identify(whoami); thief.expect(200, "GET", "/").Body.String() != "nobody" || calls.Load() != before+1 {
		t.Errorf("the copy is no guest, or has caused %d calls", calls.Load()-before)
	}
	owner.refresh()
}

func TestAnEndedCookieMakesTheBrowserRefresh(t *testing.T) {
	t.Parallel()
	kq := clienttest.New(t).Client(client.Config{BindSessions: true})
	owner := boundBrowser(t, kq, "ada")
	noError(t, ignore(kq.SetClaims(t.Context(), "ada", nil)))
	for _, guard := range []http.Handler{kq.Require(whoami), kq.Identify(whoami), http.StripPrefix("/", kq.Optional(whoami))} {
		for target, want := range map[string]string{
			"/a%2Fb?c=%20&d": "/a%2Fb?c=%20&d", "//example.org/": "/.//example.org/", `/\example.org`: "/%5Cexample.org",
			"https://example.org/a": "/a",
		} {
			b := owner.withOnly(access, refresh)
			b.site = guard
			w := b.expect(307, "POST", target)
			if got := w.Header().Get("Location"); got != want || maxAgeIn(w) != -1 || w.Header().Get("Cache-Control") != "no-store" {
				t.Errorf("%s: Location %q, Max-Age %d", target, got, maxAgeIn(w))
			}
		}
	}
	owner.withOnly(access, refresh).expect(401, "GET", "/", "Authorization", "Bearer "+owner.cookies[access])
	mixed := owner.withOnly(refresh)
	_, mixed.cookies[access] = tokens(t, kq) // a cookie that cannot be deleted must not cause a loop
	mixed.expect(401, "GET", "/")

	owner.expect(307, "GET", "/")
	owner.expect(401, "GET", "/")
	owner.refresh()
	owner.expect(200, "GET", "/")
}

func TestASkippedRefreshIsNoLogout(t *testing.T) {
	t.Parallel()
	kq := clienttest.New(t).Client(client.Config{BindSessions: true})
	owner := boundBrowser(t, kq, "ada")
	owner.site = kq.Optional(whoami)
	owner.expect(200, "GET", "/", owner.skipped()...)
	owner.withOnly(refresh).expect(503, "GET", "/", owner.skipped()...)
	bare := owner.withOnly()
	bare.expect(503, "GET", "/", owner.skipped()...)

	w := newHeaders()
	_, login := kq.LoginBrowser(w, bare.request("POST", "/", owner.skipped()...), "bob")
	_, logout := kq.LogoutBrowser(w, bare.request("POST", "/", owner.skipped()...))
	if !errors.Is(login, client.ErrUnavailable) || !errors.Is(logout, client.ErrUnavailable) || len(w.header) > 0 {
		t.Errorf("without a token of the session, a login returns %v, and a logout %v", login, logout)
	}
	noError(t, ignore(kq.LoginBrowser(w, owner.withOnly(refresh).request("POST", "/", owner.skipped()...), "bob")))
	expectSessions(t, kq, "ada", 0)
	bare.expect(200, "GET", "/", owner.skipped()...)
}

func TestEitherCookieEndsABoundSession(t *testing.T) {
	t.Parallel()
	kq := clienttest.New(t).Client(client.Config{BindSessions: true})
	for _, name := range []string{access, refresh} {
		b := boundBrowser(t, kq, "ada").withOnly(name)
		if result, err := kq.LogoutBrowser(newHeaders(), b.request("POST", "/")); err != nil || result.Sessions != 1 {
			t.Errorf("with %s: %+v, %v", name, result, err)
		}
		expectSessions(t, kq, "ada", 0)
	}
}

func TestAVerdictFromBeforeTheBindingRefusesNobody(t *testing.T) {
	t.Parallel()
	kq := clienttest.New(t).Client(client.Config{BindSessions: true})
	b := boundBrowser(t, kq, "ada")
	v, err := kq.Verify(t.Context(), b.cookies[access])
	noError(t, err)
	v.Bound = false // as from a follower that is behind
	w := httptest.NewRecorder()
	if !kq.Meets(w, b.request("GET", "/").WithContext(client.NewContext(t.Context(), v)), client.Demand{Bound: true}) {
		t.Errorf("status %d", w.Code)
	}
}

func TestGracePromptsTheBrowserToRefreshEarly(t *testing.T) {
	t.Parallel()
	cluster := clienttest.New(t)
	kq := cluster.Client(client.Config{BindSessions: true, Grace: 5 * time.Minute})
	b := boundBrowser(t, kq, "ada")
	b.expect(200, "GET", "/")
	cluster.Advance(11 * time.Minute)
	token, w := b.cookies[access], httptest.NewRecorder()
	testkit.Await(t, "the client to learn the time", func() bool {
		b.expect(200, "POST", "/")
		b.expect(200, "GET", "/", "Origin", "https://example.org")
		w = httptest.NewRecorder()
		b.site.ServeHTTP(w, b.request("GET", "/"))
		return w.Code != 200
	})
	if b.store(w); w.Code != 307 || maxAgeIn(w) != 100 || b.cookies[access] != token {
		t.Fatalf("status %d, Max-Age %d", w.Code, maxAgeIn(w))
	}
	b.expect(200, "GET", "/")

	proof := b.proof()
	cluster.Stop(0)
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	w = httptest.NewRecorder()
	b.site.ServeHTTP(w, b.request("POST", refreshPath, proof...).WithContext(ctx))
	if b.store(w); w.Code != 503 || maxAgeIn(w) < 150 || maxAgeIn(w) > 241 || b.cookies[access] != token {
		t.Errorf("a failed refresh: status %d, Max-Age %d; want the rest of the token's life", w.Code, maxAgeIn(w))
	}
}
