package cluster_test

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/internal/testkit"
	"github.com/keyquorum/keyquorum/test/cluster"
)

func TestGraceCarriesReadsThroughEachOrderOfFailures(t *testing.T) {
	ways := map[string]func(*cluster.Cluster, *cluster.Member){
		"killed": (*cluster.Cluster).Kill, "stopped": (*cluster.Cluster).Shutdown,
		"silent": func(c *cluster.Cluster, m *cluster.Member) { c.Net.Isolate(m.Host) },
	}
	orders := []string{"01", "120"} // 0 is the node that the front follows
	if testkit.ByLevel(false, false, true) {
		orders = []string{"01", "10", "12", "012", "102", "120"}
	}
	for way, fail := range ways {
		for _, order := range orders {
			for _, gap := range []time.Duration{0, 4 * time.Second}[:min(2, 1+len(order)%2)] {
				t.Run(fmt.Sprint(way, "/", order, "/", gap), func(t *testing.T) {
					in(t, func(t *testing.T) { failInOrder(t, fail, order, gap) })
				})
			}
		}
	}
}

func failInOrder(t *testing.T, fail func(*cluster.Cluster, *cluster.Member), order string, gap time.Duration) {
	c := cluster.New(t, 3, cluster.Options{})
	f, members := newFront(t, c), c.Members()
	ada := f.login("ada", "phone")
	f.verifies(t, c.Leader().MustIssue(t, "bob", time.Hour))
	first := 0
	for members[first].Host != *f.follows.Load() {
		first++
	}
	var done atomic.Bool
	var reader sync.WaitGroup
	defer reader.Wait()
	defer done.Store(true)
	reader.Go(func() {
		for ; !done.Load(); time.Sleep(100 * time.Millisecond) {
			if got := f.read(ada); got != fresh && got != marked {
				t.Errorf("a read got %s; %+v", got, f.Stats())
				return
			}
		}
	})
	var failed []*cluster.Member
	for i, digit := range order {
		failed = append(failed, members[(first+int(digit-'0'))%3])
		fail(c, failed[i])
		time.Sleep(gap)
	}
	time.Sleep(20 * time.Second)
	begun := time.Now()
	f.expect(marked, "in the outage", ada)
	if got, _ := serveGuarded(f.Require, f.request(http.MethodPost, ada)); got != unavailable || time.Since(begun) > 0 {
		t.Errorf("a write got %s, and both requests took %v", got, time.Since(begun))
	}

	for _, m := range failed {
		if slices.Contains(c.Running(), m) {
			c.Net.Rejoin(m.Host)
		} else {
			c.Restart(m)
		}
	}
	c.Await("a fresh node", func() bool { return members[0].Ready() == nil || members[1].Ready() == nil })
	time.Sleep(2 * time.Second)
	f.expect(fresh, "two seconds after the cluster's return", ada)
	f.awaitLease()
}

func TestGraceIsOnlyWhereChosen(t *testing.T) {
	inFront(t, func(t *testing.T, f *front) {
		ada := f.login("ada", "phone")
		unseen, err := newService(t, f.c, "other").Issue(t.Context(), "bob", nil, client.WithRefresh(0, 0))
		succeed(t, err)
		tenant, err := f.ForTenant(client.Tenant{Audience: "shop"})
		succeed(t, err)
		shopper, err := tenant.Issue(t.Context(), "eve", nil)
		succeed(t, err)
		time.Sleep(time.Second)
		f.cutOff()

		never, all := f.WithGrace(client.GraceNever), f.WithGrace(client.GraceForAllMethods)
		never.Close()
		get, post := f.request(http.MethodGet, ada), f.request(http.MethodPost, ada)
		upgrade, refreshOnly := f.request(http.MethodGet, ada), f.request(http.MethodGet)
		upgrade.Header.Set("Upgrade", "websocket")
		refreshOnly.AddCookie(f.RefreshCookie(ada))
		begun := time.Now()
		for _, c := range []struct {
			what  string
			guard func(http.Handler) http.Handler
			r     *http.Request
			want  string
		}{
			{"Require", f.Require, get, marked},
			{"Identify", f.Identify, get, marked},
			{"Optional", f.Optional, get, marked},
			{"a guest", f.Optional, f.request(http.MethodGet), "200 as a guest"},
			{"POST", f.Require, post, unavailable},
			{"an upgrade", f.Require, upgrade, unavailable},
			{"POST with all methods", all.Require, post, marked},
			{"never", never.Optional, get, unavailable},
			{"never, inside", func(h http.Handler) http.Handler { return f.Require(never.Require(h)) }, get, unavailable},
			{"an unseen token", f.Optional, f.request(http.MethodGet, unseen), unavailable},
			{"beside another user's token", f.Require, f.request(http.MethodGet, ada, unseen), unavailable},
			{"beside another tenant's token", f.Require, f.request(http.MethodGet, shopper, ada), marked},
			{"only a refresh cookie", f.Optional, refreshOnly, unavailable},
			{"a tenant", tenant.Require, f.request(http.MethodGet, shopper), marked},
			{"the wrong tenant", tenant.Require, get, unavailable},
		} {
			if got, w := serveGuarded(c.guard, c.r); got != c.want || w.Header().Get("Set-Cookie") != "" {
				t.Errorf("%s: got %s with %v, want %s", c.what, got, w.Header(), c.want)
			}
		}
		if _, err := f.Verify(t.Context(), ada.Reveal()); !errors.Is(err, client.ErrUnavailable) || time.Since(begun) > 0 {
			t.Errorf("Verify: %v; all took %v", err, time.Since(begun))
		}
		if s := f.Stats(); s.GraceHits != 7 || s.GraceMisses != 4 || s.GraceLeft <= 0 || s.GraceLeft > graceLength {
			t.Errorf("%+v", s)
		}
		f.c.Net.Rejoin(f.host)
		time.Sleep(2 * time.Second)
		f.expect(fresh, "after the outage", ada)
		if f.logged("grace begins") != 1 || f.logged("grace has ended") != 1 {
			t.Errorf("the log: %q", f.lines)
		}
	})
}

func TestGraceNeedsTheLackOfACluster(t *testing.T) {
	for name, answer := range map[string]struct {
		status int
		body   string
	}{
		"overload":      {http.StatusServiceUnavailable, busyError},
		"a limit":       {http.StatusTooManyRequests, `{"code":"resource_exhausted"}`},
		"no credential": {http.StatusUnauthorized, `{"code":"unauthenticated"}`},
		"no role":       {http.StatusForbidden, `{"code":"permission_denied"}`},
	} {
		t.Run(name, func(t *testing.T) {
			inFront(t, func(_ *testing.T, f *front) {
				ada := f.login("ada", "phone")
				f.intercept("", answer.status, answer.body)
				time.Sleep(8 * time.Second)
				f.expect(unavailable, "with a cluster", ada)
				f.intercept("", http.StatusServiceUnavailable, cutOffError)
				time.Sleep(2 * time.Second)
				if strings.HasPrefix(name, "no ") {
					f.expect(unavailable, "in an outage after the refusal", ada)
				} else {
					f.expect(marked, "in an outage", ada)
				}
			})
		})
	}
}

// The front cannot renew its lease, and its users' verifications hang. That is no outage, since the nodes answer.
func TestGraceCannotBeBegunByRequests(t *testing.T) {
	inFront(t, func(_ *testing.T, f *front) {
		ada := f.login("ada", "phone")
		f.loseLease()
		busy := *f.tamper.Load()
		f.tamper.Store(new(roundTrip(func(r *http.Request) (*http.Response, error) {
			if strings.HasSuffix(r.URL.Path, "/Verify") {
				<-r.Context().Done()
			}
			return busy(r)
		})))
		f.expect(unavailable, "after a verification has timed out", ada)
	})
}

func TestGraceRunsOutAndTokensExpire(t *testing.T) {
	inFront(t, func(t *testing.T, f *front) {
		ada, brief := f.login("ada", "phone"), f.login("bob", "phone", client.WithTTL(30*time.Second))
		f.c.Net.Isolate(f.host)
		f.c.Await("the end of the lease", func() bool { return f.Stats().LeaseAge < 0 })
		ended := time.Now()
		f.expect(marked, "at first", brief)
		time.Sleep(time.Until(brief.ExpiresAt))
		f.expect(unavailable, "an expired token", brief)
		time.Sleep(time.Until(ended.Add(graceLength - time.Second)))
		f.expect(marked, "just before the end", ada)
		time.Sleep(time.Second)
		f.expect(unavailable, "at the end", ada)
		if time.Sleep(3 * time.Second); f.Stats().InGrace || f.logged("grace has run out") != 1 {
			t.Errorf("%+v, and the log: %q", f.Stats(), f.lines)
		}
	})
}

// The request is woken by the beginning of an outage, and gets to run only when that is over.
func TestGraceFailsNoReadAtTheEndOfAnOutage(t *testing.T) {
	inFront(t, func(t *testing.T, f *front) {
		ada := f.login("ada", "phone")
		f.loseLease()
		f.intercept("", http.StatusServiceUnavailable, cutOffError)
		cutOff := *f.tamper.Load()
		f.tamper.Store(new(roundTrip(func(r *http.Request) (*http.Response, error) {
			if !strings.HasSuffix(r.URL.Path, "/Verify") {
				return cutOff(r)
			}
			<-r.Context().Done()
			f.tamper.Store(nil)
			time.Sleep(time.Second)
			return nil, r.Context().Err()
		})))
		if got := f.read(ada); got != fresh && got != marked {
			t.Errorf("got %s", got)
		}
	})
}
