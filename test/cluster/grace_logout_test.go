package cluster_test

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/client"
)

func TestGraceRevivesNoLogoutThatTheFrontKnowsOf(t *testing.T) {
	inFront(t, func(t *testing.T, f *front) {
		other := newService(t, f.c, "other")
		ada, idle, refused := f.login("ada", "phone"), f.login("bob", "phone"), f.login("eve", "phone")
		time.Sleep(30 * time.Second) // a client without grace would return its lease
		succeed(t, other.RevokeUser(t.Context(), "bob"))
		f.loseLease()
		succeed(t, other.RevokeUser(t.Context(), "eve"))
		if f.verifies(t, refused.Reveal()) {
			t.Fatal("a revoked token is valid")
		}
		f.tamper.Store(nil)
		f.cutOff()
		f.expect(marked, "logged in", ada)
		f.expect(unavailable, "logged out while the front was idle", idle)
		f.expect(unavailable, "refused while there was no lease", refused)
	})
}

func TestGraceEndsForASessionWhoseLogoutFails(t *testing.T) {
	inFront(t, func(t *testing.T, f *front) {
		type call func(ctx context.Context, v *client.Verified, token *client.Token) error
		browser := func(cookie func(*client.Token) *http.Cookie) call {
			return func(ctx context.Context, _ *client.Verified, token *client.Token) error {
				r := f.request(http.MethodPost).WithContext(ctx)
				r.AddCookie(cookie(token))
				_, err := f.LogoutBrowser(httptest.NewRecorder(), r)
				return err
			}
		}
		cases := []struct {
			name        string
			this, other string
			call        call
		}{
			{"Logout", unavailable, marked, func(ctx context.Context, v *client.Verified, _ *client.Token) error { return f.Logout(ctx, v) }},
			{"LogoutOthers", marked, unavailable, func(ctx context.Context, v *client.Verified, _ *client.Token) error { return f.LogoutOthers(ctx, v) }},
			{"RevokeUser", unavailable, unavailable, func(ctx context.Context, v *client.Verified, _ *client.Token) error { return f.RevokeUser(ctx, v.User) }},
			{"RevokeToken", unavailable, marked, func(ctx context.Context, _ *client.Verified, token *client.Token) error {
				return f.RevokeToken(ctx, token.Reveal())
			}},
			{"the access cookie", unavailable, marked, browser(f.Cookie)},
			{"the refresh cookie", unavailable, marked, browser(f.RefreshCookie)},
			{"SetClaims", unavailable, unavailable, func(ctx context.Context, v *client.Verified, _ *client.Token) error {
				_, err := f.SetClaims(ctx, v.User, nil)
				return err
			}},
			{"a login that replaces", unavailable, marked, func(ctx context.Context, v *client.Verified, _ *client.Token) error {
				_, err := f.Issue(ctx, v.User, nil, client.InSession(v.Session), client.WithRefresh(0, 0))
				return err
			}},
		}
		var these, others []*client.Token
		var users []*client.Verified
		for _, c := range cases {
			these, others = append(these, f.login(c.name, "this")), append(others, f.login(c.name, "other"))
			v, err := f.Verify(t.Context(), these[len(these)-1].Reveal())
			succeed(t, err)
			users = append(users, v)
		}
		check := func(when string) {
			for i, c := range cases {
				f.expect(c.this, c.name+", its session, "+when, these[i])
				f.expect(c.other, c.name+", another session, "+when, others[i])
			}
		}
		f.intercept("", http.StatusServiceUnavailable, cutOffError)
		f.awaitGrace()
		for i, c := range cases {
			if err := c.call(briefly(t), users[i], these[i]); !errors.Is(err, client.ErrUnavailable) {
				t.Fatalf("%s: %v", c.name, err)
			}
		}
		check("in the outage")

		f.tamper.Store(nil)
		time.Sleep(5 * time.Second)
		for _, token := range append(these, others...) {
			f.expect(fresh, "between the outages", token)
		}
		later := f.login("RevokeUser", "later")
		f.cutOff()
		check("in the next outage")
		f.expect(marked, "a later login", later)
	})
}

func TestGraceEndsForASessionThatIsLoggedOutWithoutALease(t *testing.T) {
	inFront(t, func(t *testing.T, f *front) {
		ada := f.login("ada", "phone")
		f.loseLease()
		succeed(t, f.RevokeUser(t.Context(), "ada"))
		f.tamper.Store(nil)
		f.cutOff()
		f.expect(unavailable, "after the logout", ada)
	})
}

// The cluster returns while the handler runs.
func TestGraceGivesALoggedOutUserNoNewSession(t *testing.T) {
	inFront(t, func(t *testing.T, f *front) {
		ada := f.login("ada", "phone")
		f.cutOff()
		succeed(t, newService(t, f.c, "other").RevokeUser(t.Context(), "ada"))
		var err error
		f.Require(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			f.c.Net.Rejoin(f.host)
			f.awaitLease()
			r.Method = http.MethodPost
			_, err = f.RestartLogin(w, r, "ada")
		})).ServeHTTP(httptest.NewRecorder(), f.request(http.MethodGet, ada))
		if !errors.Is(err, client.ErrUnavailable) {
			t.Errorf("RestartLogin: %v", err)
		}
	})
}

// The front cannot tell whether the token is genuine, and caches it only later.
func TestGraceEndsForAnUnseenTokenOfTheUnnamedSessionWhoseLogoutFails(t *testing.T) {
	inFront(t, func(t *testing.T, f *front) {
		other := newService(t, f.c, "other")
		ada, err := other.Issue(t.Context(), "ada", nil)
		succeed(t, err)
		bob, err := other.Issue(t.Context(), "bob", nil)
		succeed(t, err)
		f.follow(f.c.Leader())
		f.intercept("/Revoke", http.StatusServiceUnavailable, cutOffError)
		header, _, _ := strings.Cut(ada.Reveal(), ".")
		_, rest, _ := strings.Cut(bob.Reveal(), ".")
		for _, token := range []string{ada.Reveal(), header + "." + rest} {
			if err := f.RevokeToken(briefly(t), token); !errors.Is(err, client.ErrUnavailable) {
				t.Fatal(err)
			}
		}
		f.expect(fresh, "after the failed logout", ada)
		f.expect(fresh, "another user", bob)
		time.Sleep(time.Second)
		f.cutOff()
		f.expect(unavailable, "in an outage", ada)
		f.expect(marked, "the user whom a forged token has named", bob)
	})
}

// Only a refresh that the cluster commits after the logout has failed shows that the session goes on.
func TestGraceReturnsAfterAFailedLogoutOnlyWithALaterRefresh(t *testing.T) {
	inFront(t, func(t *testing.T, f *front) {
		ada := f.login("ada", "phone")
		refreshToken := ada.RevealRefresh()
		refresh := func() *client.Token {
			token, err := f.Refresh(t.Context(), refreshToken)
			succeed(t, err)
			refreshToken = cmp.Or(token.RevealRefresh(), refreshToken)
			return token
		}
		f.intercept("/Revoke", http.StatusServiceUnavailable, cutOffError)
		failed := make(chan error, 1)
		go func() { failed <- f.RevokeUser(t.Context(), "ada") }()
		time.Sleep(1500 * time.Millisecond)
		during := refresh()
		if len(failed) > 0 || !errors.Is(<-failed, client.ErrUnavailable) {
			t.Fatal("the logout has not failed, or did so before the refresh")
		}
		time.Sleep(5 * time.Second) // the front overestimates the cluster's time
		after := refresh()
		time.Sleep(time.Second)
		f.cutOff()
		f.expect(unavailable, "from before the logout", ada)
		f.expect(unavailable, "refreshed during the logout", during)
		f.expect(marked, "refreshed after the logout", after)
	})
}

func TestGracePassesToASessionThatReplacesAnotherWithoutALease(t *testing.T) {
	inFront(t, func(_ *testing.T, f *front) {
		cached := f.login("ada", "phone")
		f.loseLease()
		interim := f.login("ada", "phone")
		time.Sleep(5 * time.Second) // for a few seconds, that login bars other new tokens of its session id
		latest := f.login("ada", "phone")
		f.tamper.Store(nil)
		f.cutOff()
		f.expect(unavailable, "the first session", cached)
		f.expect(unavailable, "the second session", interim)
		f.expect(marked, "the last session", latest)
	})
}
