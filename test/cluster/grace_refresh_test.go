package cluster_test

import (
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/client"
)

func TestGraceRefreshesEarly(t *testing.T) {
	inFront(t, func(t *testing.T, f *front) {
		short, ttl := f.login("bob", "phone", client.WithTTL(time.Minute)), client.WithTTL(140*time.Second)
		ada, tablet, slow, ended := f.login("ada", "phone", ttl), f.login("ada", "tablet", ttl), f.login("sam", "phone", ttl), f.login("eve", "phone", ttl)
		refreshes := func(want int32, what string) {
			t.Helper()
			if got := f.refreshes.Swap(0); got != want {
				t.Fatalf("%s: %d refreshes, want %d", what, got, want)
			}
		}
		f.expect(fresh, "less than the grace is left", short)
		refreshes(0, "before half of the token's life")
		time.Sleep(time.Until(ada.ExpiresAt) - graceLength - 5*time.Second)
		f.expect(fresh, "half of its life is over", ada)
		refreshes(0, "with more than the grace left")
		time.Sleep(12 * time.Second)

		mixed, bearer := f.request(http.MethodGet), f.request(http.MethodGet, ada)
		mixed.AddCookie(f.Cookie(ada))
		mixed.AddCookie(f.RefreshCookie(tablet))
		bearer.Header.Set("Authorization", "Bearer "+ada.Reveal())
		serveGuarded(f.Require, mixed)
		serveGuarded(f.Require, bearer)
		refreshes(0, "another session's refresh cookie, and a Bearer token")

		var tabs sync.WaitGroup
		var renewed atomic.Int32
		for range 20 {
			tabs.Go(func() {
				got, w := serveGuarded(f.WithGrace(client.GraceNever).Require, f.request(http.MethodPost, ada))
				if cookie := w.Header().Get("Set-Cookie"); got != fresh {
					t.Errorf("a tab got %s", got)
				} else if cookie != "" && !strings.Contains(cookie, ada.Reveal()) {
					renewed.Add(1)
				}
			})
		}
		tabs.Wait()
		if refreshes(1, "twenty tabs"); renewed.Load() != 1 {
			t.Errorf("%d tabs got a new cookie", renewed.Load())
		}

		f.intercept("/Refresh", http.StatusConflict, `{"code":"aborted"}`)
		f.expect(fresh, "a refresh cookie that is refused, although its session goes on", tablet)
		f.tamper.Store(new(roundTrip(func(r *http.Request) (*http.Response, error) {
			if strings.HasSuffix(r.URL.Path, "/Refresh") {
				<-r.Context().Done()
			}
			return nil, r.Context().Err()
		})))
		begun := time.Now()
		if f.expect(fresh, "a refresh that hangs", slow); time.Since(begun) != 250*time.Millisecond {
			t.Errorf("the request took %v", time.Since(begun))
		}

		other := newService(t, f.c, "other")
		f.tamper.Store(new(roundTrip(func(r *http.Request) (*http.Response, error) {
			if strings.HasSuffix(r.URL.Path, "/Refresh") {
				return nil, other.RevokeUser(t.Context(), "eve")
			}
			return nil, nil //nolint:nilnil // the node answers
		})))
		f.expect(unauthorized, "a session that ends just before the refresh", ended)

		f.tamper.Store(nil)
		f.cutOff()
		f.refreshes.Store(0)
		f.expect(marked, "in grace", slow)
		refreshes(0, "in grace")
	})
}

// The node that grants the lease has failed, the others still refresh, and then they fail too.
func TestGraceOutlastsAnEarlyRefreshWhoseTokenNoNodeHasVerified(t *testing.T) {
	inFront(t, func(t *testing.T, f *front) {
		ttl := client.WithTTL(2 * graceLength)
		old := []*client.Token{f.login("ada", "phone", ttl), f.login("eve", "phone", ttl)}
		time.Sleep(graceLength + 2*time.Second)
		f.intercept("/VerifyBatch", http.StatusServiceUnavailable, cutOffError)
		var renewed []*http.Request
		for _, token := range old {
			_, w := serveGuarded(f.Require, f.request(http.MethodGet, token))
			cookie, err := http.ParseSetCookie(w.Header().Get("Set-Cookie"))
			if succeed(t, err); cookie.Value == token.Reveal() {
				t.Fatal("the access cookie is the old one")
			}
			r := f.request(http.MethodGet)
			r.AddCookie(cookie)
			renewed = append(renewed, r)
		}
		succeed(t, newService(t, f.c, "other").RevokeUser(t.Context(), "eve"))
		f.cutOff()
		for i, want := range []string{marked, unavailable} {
			if got, _ := serveGuarded(f.Require, renewed[i]); got != want {
				t.Errorf("user %d got %s, want %s", i, got, want)
			}
		}
	})
}
