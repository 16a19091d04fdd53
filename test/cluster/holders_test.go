package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/node"
	"github.com/keyquorum/keyquorum/node/freshness"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/test/cluster"
)

// promptly is more than a logout takes if it waits for no lease to expire.
const promptly = 250 * time.Millisecond

func logOut(t *testing.T, c *cluster.Cluster, req *v1.RevokeRequest) *v1.Finality {
	t.Helper()
	res, err := c.Leader().Node().Services.Tokens.Revoke(cluster.As(t.Context()), req)
	if err != nil {
		t.Fatal(err)
	}
	return res.GetFinality()
}

func TestALogoutWaitsOnlyForHoldersOfItsUser(t *testing.T) {
	in(t, func(t *testing.T) {
		registries := make(map[string]*prometheus.Registry)
		c := cluster.New(t, 3, cluster.Options{Config: func(cfg *node.Config) {
			registries[cfg.Name] = prometheus.NewRegistry()
			cfg.Registry = registries[cfg.Name]
		}})
		m := c.Follower()
		bob := m.MustIssue(t, "bob", time.Hour)
		hungService(t, c, m)
		slow := make(chan *v1.Finality, 1)
		go func() { slow <- logOut(t, c, &v1.RevokeRequest{User: "ada"}) }()
		time.Sleep(100 * time.Millisecond)
		for i, req := range []*v1.RevokeRequest{{User: "nobody"}, {Token: &bob}, {Token: &bob}, {User: "bob"}} {
			if f := logOut(t, c, req); f.GetTook().AsDuration() > promptly || f.WaitedFor != nil {
				t.Errorf("unrelated logout %d: %v", i, f)
			}
		}
		status, err := m.Node().Services.Cluster.Status(t.Context(), &v1.StatusRequest{})
		if h := status.GetLeaseHolders(); len(h) != 1 || h[0].GetAddress() != "service" ||
			!h[0].GetAcknowledgementPending() || status.GetLeaseHoldersTotal() != 1 {
			t.Errorf("status lists %v, %v", h, err)
		}
		if f := <-slow; f.GetWaitedFor() != "client at service (lease from "+m.Name+")" {
			t.Errorf("the logout of the cached user: %v", f)
		}
		c.Kill(m)
		if f := logOut(t, c, &v1.RevokeRequest{User: "bob"}); f.GetWaitedFor() != "node "+m.Name {
			t.Errorf("after a node's crash: %v", f)
		}
		scraped := httptest.NewRecorder()
		promhttp.HandlerFor(registries[c.Leader().Name], promhttp.HandlerOpts{}).
			ServeHTTP(scraped, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/metrics", http.NoBody))
		for _, cause := range []string{"client", "node"} {
			want := fmt.Sprintf("keyquorum_slow_revocations_total{waited_for=%q} 1\n", cause)
			if !strings.Contains(scraped.Body.String(), want) {
				t.Errorf("the leader's metrics lack %s", want)
			}
		}
	})
}

// The first call times out. The retry ends no key, and must wait all the same.
func TestARetriedLogoutWaitsForHolders(t *testing.T) {
	for _, first := range []string{"user", "token", "everybody"} {
		t.Run(first, func(t *testing.T) {
			in(t, func(t *testing.T) {
				c := cluster.New(t, 3, cluster.Options{})
				s, token := hungService(t, c, c.Follower())
				req, services := &v1.RevokeRequest{User: "ada"}, c.Leader().Node().Services
				if first == "token" {
					req = &v1.RevokeRequest{Token: &token}
				}
				ctx, cancel := context.WithTimeout(cluster.As(t.Context()), promptly)
				defer cancel()
				var err error
				if first == "everybody" {
					_, err = services.Sessions.RevokeEverybody(ctx, &v1.RevokeEverybodyRequest{})
				} else {
					_, err = services.Tokens.Revoke(ctx, req)
				}
				if err == nil || !s.verifies(t, token) {
					t.Fatalf("the first call did not have to wait: %v", err)
				}
				if logOut(t, c, req); s.verifies(t, token) {
					t.Error("the service accepts the token after the retry")
				}
			})
		})
	}
}

func TestALogoutWaitsForTheLeadersOwnHolders(t *testing.T) {
	in(t, func(t *testing.T) {
		c := cluster.New(t, 3, cluster.Options{})
		s, token := hungService(t, c, c.Leader())
		if logOut(t, c, &v1.RevokeRequest{User: "ada"}); s.verifies(t, token) {
			t.Error("the service accepts the token after the logout")
		}
	})
}

// A node of an earlier release ignores the request for a report.
func TestALogoutWaitsForANodeThatSendsNoReport(t *testing.T) {
	in(t, func(t *testing.T) {
		c := cluster.New(t, 3, cluster.Options{})
		m := c.Follower()
		m.Node().Services.Freshness.(*freshness.Service).Holders = nil
		s, token := hungService(t, c, m)
		if logOut(t, c, &v1.RevokeRequest{User: "ada"}); s.verifies(t, token) {
			t.Error("the service accepts the token after the logout")
		}
	})
}

func TestHoldersLearnAtOnceOfKeysThatEndWithoutALogout(t *testing.T) {
	in(t, func(t *testing.T) {
		c := cluster.New(t, 3, cluster.Options{Settings: &v1.Settings{Mode: v1.Settings_STRICT}})
		s, services, ctx := newService(t, c, "service"), c.Leader().Node().Services, cluster.As(t.Context())
		after := func(what, token string, end func() error) {
			s.warm(t, token)
			for polls := s.followed.Load(); s.followed.Load() == polls; { // so that no renewal is due
				time.Sleep(10 * time.Millisecond)
			}
			if err := end(); err != nil {
				t.Fatal(err)
			}
			if time.Sleep(promptly); s.verifies(t, token) {
				t.Errorf("the service still accepts a token after %s", what)
			}
		}
		after("a strict rotation", c.Leader().MustIssue(t, "ada", time.Hour), func() error {
			_, err := services.Sessions.Rotate(ctx, &v1.RotateRequest{User: "ada"})
			return err
		})
		after("a change of the issuer", c.Leader().MustIssue(t, "bob", time.Hour), func() error {
			req := &v1.UpdateSettingsRequest{Settings: &v1.Settings{Issuer: new("other")}}
			_, err := services.Settings.UpdateSettings(ctx, req)
			return err
		})
		oldest := c.Leader().MustIssue(t, "eve", time.Hour)
		time.Sleep(time.Second)
		logIn := func(session int) error {
			_, err := services.Tokens.Issue(ctx, &v1.IssueRequest{User: "eve", Session: fmt.Sprint(session)})
			return err
		}
		for i := range 999 {
			if err := logIn(i); err != nil {
				t.Fatal(err)
			}
		}
		after("the 1,001st session", oldest, func() error { return logIn(999) })
	})
}

func TestCachingResumesAfterNodePauses(t *testing.T) {
	in(t, func(t *testing.T) {
		const lease = 2500 * time.Millisecond
		c := cluster.New(t, 3, cluster.Options{})
		s := newService(t, c, "service")
		for pause := range 5 {
			token, other := c.Leader().MustIssue(t, "ada", time.Hour), c.Leader().MustIssue(t, "bob", time.Hour)
			resumed := time.Now()
			if s.warm(t, token); time.Since(resumed) > lease {
				t.Fatalf("after %d pauses, the cache was off for %v", pause, time.Since(resumed))
			}
			c.Net.Hold(s.host, *s.follows.Load())
			var calls sync.WaitGroup
			for range 50 {
				calls.Go(func() { s.verifies(t, other) })
				time.Sleep(lease / 50)
			}
			c.Net.Heal()
			calls.Wait()
		}
	})
}

func TestClientsBehindARoundRobinBalancerDelayNoLogout(t *testing.T) {
	in(t, func(t *testing.T) {
		c := cluster.New(t, 3, cluster.Options{})
		transport := &http.Transport{DialContext: c.Net.Dialer("balancer")}
		defer transport.CloseIdleConnections()
		var turn, step atomic.Int32 // at first, other traffic happens to leave the client the same node
		balancer := roundTrip(func(r *http.Request) (*http.Response, error) {
			if r.URL.Hostname() != "balancer" {
				return nil, errors.New("the nodes are not reachable directly")
			}
			r = r.Clone(r.Context())
			r.URL.Host, r.Host = c.Members()[turn.Add(step.Load())%3].Host+":7400", ""
			return transport.RoundTrip(r)
		})
		var log strings.Builder
		kq, err := client.New(client.Config{
			Addrs: []string{"http://balancer:7400"}, Logger: slog.New(slog.NewTextHandler(&log, nil)),
			WrapTransport: func(http.RoundTripper) http.RoundTripper { return balancer },
		})
		if err != nil {
			t.Fatal(err)
		}
		s, token := &service{Client: kq}, c.Leader().MustIssue(t, "ada", time.Hour)
		c.Await("a cache hit", func() bool { return s.verifies(t, token) && s.Stats().Hits > 0 })
		step.Store(1)
		if f := logOut(t, c, &v1.RevokeRequest{User: "ada"}); f.GetTook().AsDuration() > promptly || s.verifies(t, token) {
			t.Errorf("the logout was slow, or is not final: %v", f)
		}
		time.Sleep(5 * time.Second)
		if kq.Close(); !strings.Contains(log.String(), "load balancer") {
			t.Errorf("the client logged %q", log.String())
		}
	})
}

// The lease of a broken connection is returned once the client has another one.
func TestABrokenConnectionDelaysNoLogout(t *testing.T) {
	in(t, func(t *testing.T) {
		c := cluster.New(t, 3, cluster.Options{})
		s, token := newService(t, c, "service"), c.Leader().MustIssue(t, "ada", time.Hour)
		s.warm(t, token)
		c.Net.Reset(s.host, *s.follows.Load())
		if f := logOut(t, c, &v1.RevokeRequest{User: "ada"}); f.GetTook().AsDuration() > promptly || s.verifies(t, token) {
			t.Errorf("the logout was slow, or is not final: %v", f)
		}
	})
}
