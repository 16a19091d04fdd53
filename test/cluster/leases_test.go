package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/node"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/test/cluster"
)

// service is a program that verifies tokens, also from its own memory. It is on a host of its own.
type service struct {
	*client.Client

	host string
	// asked counts the verifications that it has sent to nodes, and followed the questions for leases.
	asked, followed atomic.Int32
	// polled counts the calls of Alive.
	polled atomic.Int32
	// follows is the host that got the last verification.
	follows atomic.Pointer[string]
}

type roundTrip func(*http.Request) (*http.Response, error)

func (f roundTrip) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

func newService(t *testing.T, c *cluster.Cluster, host string, changes ...func(*client.Config)) *service {
	t.Helper()
	s := &service{host: host}
	transport := &http.Transport{DialContext: c.Net.Dialer(host)}
	cfg := client.Config{WrapTransport: func(http.RoundTripper) http.RoundTripper {
		return roundTrip(func(r *http.Request) (*http.Response, error) {
			if strings.HasSuffix(r.URL.Path, "/Verify") {
				s.asked.Add(1)
				s.follows.Store(new(r.URL.Hostname()))
			}
			if strings.HasSuffix(r.URL.Path, "/Follow") {
				s.followed.Add(1)
			}
			if strings.HasSuffix(r.URL.Path, "/Alive") {
				s.polled.Add(1)
			}
			return transport.RoundTrip(r)
		})
	}}
	for _, m := range c.Members() {
		cfg.Addrs = append(cfg.Addrs, "http://"+m.Host+":7400")
	}
	for _, change := range changes {
		change(&cfg)
	}
	var err error
	if s.Client, err = client.New(cfg); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close(); transport.CloseIdleConnections() })
	return s
}

func (s *service) verifies(t *testing.T, token string) bool {
	t.Helper()
	_, err := s.Verify(t.Context(), token)
	if err != nil && !errors.Is(err, client.ErrInvalidToken) && !errors.Is(err, client.ErrUnavailable) {
		t.Error(err)
	}
	return err == nil
}

// warm verifies the token until the service answers from its memory.
func (s *service) warm(t *testing.T, token string) {
	t.Helper()
	for end := time.Now().Add(time.Minute); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
		before := s.asked.Load()
		if s.verifies(t, token) && s.asked.Load() == before {
			return
		}
	}
	t.Fatalf("%s does not answer from its memory: %+v", s.host, s.Stats())
}

// hungService returns a service that has a lease of the member alone and hears of nothing any more, and a token of ada's in its memory.
func hungService(t *testing.T, c *cluster.Cluster, m *cluster.Member) (s *service, token string) {
	t.Helper()
	s, token = newService(t, c, "service"), m.MustIssue(t, "ada", time.Hour)
	for _, other := range c.Members() {
		if other != m {
			c.Net.Cut(s.host, other.Host)
		}
	}
	s.warm(t, token)
	c.Net.Hold(s.host, m.Host)
	return s, token
}

// Services answer from their memory, are cut off or held up now and then, and never accept what was revoked.
func TestNoServiceAcceptsFromItsMemoryWhatWasRevoked(t *testing.T) {
	in(t, func(t *testing.T) {
		c := cluster.New(t, 3, cluster.Options{})
		app := newService(t, c, "app")
		var all []*service
		for i := range 6 {
			all = append(all, newService(t, c, fmt.Sprintf("service-%d", i)))
		}
		var slowest time.Duration
		for round := range repeats(300) {
			issued, err := app.Issue(t.Context(), fmt.Sprintf("user-%d", round%7), nil)
			if err != nil {
				t.Fatal(err)
			}
			token := issued.Reveal()
			for _, s := range all {
				if round%10 != 0 {
					s.verifies(t, token)
				} else {
					s.warm(t, token)
				}
			}
			held := ""
			if round%3 == 1 {
				held = all[rand.IntN(len(all))].host
				for _, m := range c.Members() {
					c.Net.Hold(held, m.Host)
				}
			}
			if round%15 == 4 { // its leases outlive it
				m := c.Members()[rand.IntN(3)]
				c.Kill(m)
				c.Restart(m)
			}
			begun := time.Now()
			if err := app.RevokeUser(t.Context(), fmt.Sprintf("user-%d", round%7)); err != nil {
				t.Fatal(err)
			}
			took := time.Since(begun)
			if held == "" {
				slowest = max(slowest, took)
			} else if took > 7*time.Second {
				t.Errorf("with a service that hangs, a revocation took %v", took)
			}
			for _, s := range all {
				if s.host == held {
					if v, err := s.Verify(briefly(t), token); err == nil {
						t.Fatalf("round %d: %s, which is cut off, accepts the token of %s after the revocation, which took %v", round, s.host, v.User, took)
					}
				} else if s.verifies(t, token) {
					t.Fatalf("round %d: %s accepts a revoked token", round, s.host)
				}
			}
			if held != "" {
				for _, m := range c.Members() {
					c.Net.HealLink(held, m.Host)
				}
			}
		}
		t.Logf("without a service that hangs, a revocation took %v at most", slowest)
	})
}

// An expired token is refused from the memory as it is by a node, in both modes.
func TestAServiceAcceptsNoExpiredTokenFromItsMemory(t *testing.T) {
	in(t, func(t *testing.T) {
		c := cluster.New(t, 3, cluster.Options{})
		app := newService(t, c, "app")
		for _, mode := range []v1.Settings_Mode{v1.Settings_OVERLAP, v1.Settings_STRICT} {
			if _, err := c.Leader().Node().Services.Settings.UpdateSettings(cluster.As(t.Context()), &v1.UpdateSettingsRequest{Settings: &v1.Settings{Mode: mode}}); err != nil {
				t.Fatal(err)
			}
			long, err := app.Issue(t.Context(), mode.String(), nil, client.WithTTL(time.Hour))
			if err != nil {
				t.Fatal(err)
			}
			short, err := app.Issue(t.Context(), mode.String(), nil, client.WithTTL(5*time.Second))
			if err != nil {
				t.Fatal(err)
			}
			app.warm(t, short.Reveal())
			app.warm(t, long.Reveal())
			for app.verifies(t, short.Reveal()) {
				if late := time.Since(short.ExpiresAt); late > 500*time.Millisecond {
					t.Fatalf("%v: the token is accepted %v after its expiry", mode, late)
				}
				time.Sleep(10 * time.Millisecond)
			}
			time.Sleep(2 * time.Second) // until the key is rotated, which ends the long token in strict mode
			if got := app.verifies(t, long.Reveal()); got != (mode == v1.Settings_OVERLAP) {
				t.Errorf("%v: the token of the same key is accepted: %t", mode, got)
			}
		}
	})
}

// The clocks are set forward, and a token expires that has not expired for the services. Its key is deleted before the session is revoked.
func TestNoServiceAcceptsWhatWasRevokedAfterTheClocksWereSetForward(t *testing.T) {
	in(t, func(t *testing.T) {
		var clocks wrongClocks
		c := cluster.New(t, 3, cluster.Options{Wall: clocks.wall})
		app := newService(t, c, "app")
		for round := range 10 {
			issued, err := app.Issue(t.Context(), "ada", nil, client.WithTTL(20*time.Second))
			if err != nil {
				t.Fatal(err)
			}
			app.warm(t, issued.Reveal())
			time.Sleep(time.Duration(round) * 97 * time.Millisecond)
			clocks.set(time.Duration(round+1)*30*time.Second, c.Members()...)
			for c.Leader().View().Time().Before(issued.ExpiresAt.Add(time.Second)) {
				time.Sleep(5 * time.Millisecond)
			}
			time.Sleep(50 * time.Millisecond)
			if err := app.RevokeUser(t.Context(), "ada"); err != nil {
				t.Fatal(err)
			}
			if app.verifies(t, issued.Reveal()) {
				t.Errorf("round %d: the token is accepted after the revocation", round)
			}
			time.Sleep(10 * time.Second)
		}
	})
}

// A service that verifies nothing costs nothing: it gives its lease back.
func TestAnIdleServiceAsksForNoLeases(t *testing.T) {
	in(t, func(t *testing.T) {
		c := cluster.New(t, 3, cluster.Options{})
		app, idle := newService(t, c, "app"), newService(t, c, "idle")
		issued, err := app.Issue(t.Context(), "ada", nil, client.WithTTL(time.Hour))
		if err != nil {
			t.Fatal(err)
		}
		for range 3 {
			idle.warm(t, issued.Reveal())
			time.Sleep(15 * time.Second)
			before := idle.followed.Load()
			time.Sleep(time.Minute)
			if asked := idle.followed.Load() - before; asked > 0 {
				t.Errorf("it asked %d times in a minute", asked)
			}
			c.Net.Hold(idle.host, c.Leader().Host)
			begun := time.Now()
			if err := app.RevokeUser(t.Context(), "bob"); err != nil || time.Since(begun) > 500*time.Millisecond {
				t.Errorf("a revocation waits for it: %v, after %v", err, time.Since(begun))
			}
			c.Net.Heal()
		}
		if err := app.RevokeUser(t.Context(), "ada"); err != nil {
			t.Fatal(err)
		}
		if idle.verifies(t, issued.Reveal()) {
			t.Error("it accepts a token that was revoked while it asked for nothing")
		}
	})
}

// A service that ends says so: nobody waits for the rest of its lease.
func TestARevocationDoesNotWaitForAServiceThatHasEnded(t *testing.T) {
	in(t, func(t *testing.T) {
		c := cluster.New(t, 3, cluster.Options{})
		app, ended := newService(t, c, "app"), newService(t, c, "ended")
		issued, err := app.Issue(t.Context(), "ada", nil)
		if err != nil {
			t.Fatal(err)
		}
		ended.warm(t, issued.Reveal())
		ended.Close()
		begun := time.Now()
		if err := app.RevokeUser(t.Context(), "ada"); err != nil || time.Since(begun) > 500*time.Millisecond {
			t.Errorf("%v, after %v", err, time.Since(begun))
		}
	})
}

// If a node ends before it could take back all leases, it is waited for like one that has failed.
func TestARevocationWaitsForTheLeasesOfANodeThatWasStopped(t *testing.T) {
	in(t, func(t *testing.T) {
		c := cluster.New(t, 3, cluster.Options{Config: func(cfg *node.Config) { cfg.Timing.Drain = time.Second }})
		stopped := c.Follower()
		s, token := hungService(t, c, stopped)
		c.Shutdown(stopped)
		if !s.verifies(t, token) {
			t.Fatal("the service has no lease any more: the test shows nothing")
		}
		if _, err := c.Leader().Revoke(t.Context(), "ada"); err != nil {
			t.Fatal(err)
		}
		if s.verifies(t, token) {
			t.Error("the service accepts the token after the revocation")
		}
	})
}

// briefly returns a context that ends before a node far away can answer.
func briefly(t *testing.T) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
	t.Cleanup(cancel)
	return ctx
}

// A node that shuts down takes its leases back, so no revocation waits for them, nor after its next start.
func TestARevocationDoesNotWaitForLeasesOfANodeThatWasRestarted(t *testing.T) {
	in(t, func(t *testing.T) {
		c := cluster.New(t, 3, cluster.Options{})
		var all []*service
		for i := range 6 {
			all = append(all, newService(t, c, fmt.Sprintf("service-%d", i)))
		}
		for _, m := range c.Members() {
			issued, err := all[0].Issue(t.Context(), "ada", nil)
			if err != nil {
				t.Fatal(err)
			}
			for _, s := range all {
				s.warm(t, issued.Reveal())
			}
			revoke := func(when string) {
				t.Helper()
				begun := time.Now()
				if err := all[0].RevokeUser(t.Context(), "ada"); err != nil || time.Since(begun) > 500*time.Millisecond {
					t.Errorf("after the %s of %s: %v, after %v", when, m.Host, err, time.Since(begun))
				}
			}
			c.Shutdown(m)
			revoke("end")
			c.Restart(m)
			c.AwaitSettled()
			revoke("restart")
		}
	})
}

// A service that takes leases and never says what it has seen delays three revocations, and then no more.
func TestWhoLetsRevocationsWaitGetsNoLeases(t *testing.T) {
	in(t, func(t *testing.T) {
		c := cluster.New(t, 3, cluster.Options{})
		follower := c.Follower().Node()
		hostile := withAPIToken(t.Context(), "hostile")
		follow := func(req *v1.FollowRequest) *v1.FollowResponse {
			res, err := follower.Services.Leases.Follow(hostile, req)
			if err != nil {
				t.Fatal(err)
			}
			return res
		}
		var took []time.Duration
		for i := range 6 {
			id := []byte(fmt.Sprintf("%016d", i))
			if seen := follow(&v1.FollowRequest{CallerId: id}); seen.GetThrough() > 0 {
				follow(&v1.FollowRequest{CallerId: id, Seen: seen.GetThrough(), NodeId: seen.GetNodeId(), Begins: true})
			}
			c.Leader().MustIssue(t, "ada", time.Hour)
			begun := time.Now()
			if _, err := c.Leader().Node().Services.Tokens.Revoke(cluster.As(t.Context()), &v1.RevokeRequest{User: "ada"}); err != nil {
				t.Fatal(err)
			}
			took = append(took, time.Since(begun))
			time.Sleep(5 * time.Second)
		}
		for i, d := range took {
			if waited := d > time.Second; waited != (i < 3) || d > 3200*time.Millisecond {
				t.Errorf("revocation %d took %v", i+1, d)
			}
		}
	})
}

// An honest caller keeps its leases, however many revocations there are.
func TestWhoAcknowledgesAtOnceKeepsItsLeases(t *testing.T) {
	in(t, func(t *testing.T) {
		c := cluster.New(t, 3, cluster.Options{})
		follower, by := c.Follower().Node(), withAPIToken(t.Context(), "honest")
		go func() {
			req := &v1.FollowRequest{CallerId: []byte("0123456789abcdef")}
			for t.Context().Err() == nil {
				res, err := follower.Services.Leases.Follow(by, req)
				if err != nil {
					if t.Context().Err() == nil {
						t.Error(err)
					}
					return
				}
				if req.GetNodeId() != "" && res.GetLease() == nil {
					t.Error("it gets no lease any more")
					return
				}
				req.Begins = req.GetNodeId() == ""
				req.Seen, req.NodeId = res.GetThrough(), res.GetNodeId()
			}
		}()
		for range 40 {
			time.Sleep(3700 * time.Millisecond)
			c.Leader().MustIssue(t, "ada", time.Hour)
			if _, err := c.Leader().Revoke(t.Context(), "ada"); err != nil {
				t.Fatal(err)
			}
		}
	})
}

// A caller that acknowledges just before its lease ends delays a few revocations, and then no more.
func TestWhoAcknowledgesLateGetsNoLeases(t *testing.T) {
	in(t, func(t *testing.T) {
		c := cluster.New(t, 3, cluster.Options{})
		follower := c.Follower().Node()
		for _, goodbye := range []bool{false, true} {
			hostile := withAPIToken(t.Context(), map[bool]string{false: "late", true: "leaves"}[goodbye])
			var late int
			for i := range 8 {
				id := []byte(fmt.Sprintf("%016d", i))
				first, err := follower.Services.Leases.Follow(hostile, &v1.FollowRequest{CallerId: id})
				if err != nil {
					t.Fatal(err)
				}
				if first.GetThrough() > 0 {
					_, err = follower.Services.Leases.Follow(hostile, &v1.FollowRequest{CallerId: id, Seen: first.GetThrough(), NodeId: first.GetNodeId(), Begins: true})
					if err != nil {
						t.Fatal(err)
					}
				}
				time.AfterFunc(2900*time.Millisecond, func() {
					_, _ = follower.Services.Leases.Follow(hostile, &v1.FollowRequest{CallerId: id, Seen: 1 << 40, NodeId: first.GetNodeId(), Goodbye: goodbye})
				})
				c.Leader().MustIssue(t, "ada", time.Hour)
				begun := time.Now()
				if _, err := c.Leader().Revoke(t.Context(), "ada"); err != nil {
					t.Fatal(err)
				}
				if time.Since(begun) > 2*time.Second {
					late++
				}
				time.Sleep(5 * time.Second)
			}
			if late > 3 {
				t.Errorf("goodbye %t: it delayed %d of 8 revocations", goodbye, late)
			}
		}
	})
}

// A node that is started and stopped before it knows its state still waits for the leases of the run before.
func TestANodeThatIsStoppedAtOnceRemembersItsLeases(t *testing.T) {
	in(t, func(t *testing.T) {
		c := cluster.New(t, 3, cluster.Options{Config: func(cfg *node.Config) { cfg.Timing.Drain = time.Second }})
		m := c.Follower()
		s, token := hungService(t, c, m)
		c.Kill(m)
		c.Partition(m)
		c.Restart(m)
		time.Sleep(100 * time.Millisecond)
		c.Shutdown(m)
		for _, other := range c.Members() {
			c.Net.HealLink(m.Host, other.Host)
		}
		c.Restart(m)
		begun := time.Now()
		if _, err := c.Leader().Revoke(t.Context(), "ada"); err != nil {
			t.Fatal(err)
		}
		if took := time.Since(begun); took > 3500*time.Millisecond {
			t.Fatalf("it took %v: no service has a lease any more, and the test shows nothing", took)
		}
		if s.verifies(t, token) {
			t.Error("the service accepts the token after the revocation")
		}
	})
}

// Callers with other credentials do not answer for a caller, nor take the blame for it.
func TestTwoCredentialsWithOneIDAreTwoCallers(t *testing.T) {
	in(t, func(t *testing.T) {
		c := cluster.New(t, 3, cluster.Options{})
		follower := c.Follower().Node()
		id, late := []byte("0123456789abcdef"), 0
		for range 8 {
			for _, name := range []string{"one", "two"} {
				by := withAPIToken(t.Context(), name)
				first, err := follower.Services.Leases.Follow(by, &v1.FollowRequest{CallerId: id})
				if err != nil {
					t.Fatal(err)
				}
				if _, err = follower.Services.Leases.Follow(by, &v1.FollowRequest{CallerId: id, Seen: 1, NodeId: first.GetNodeId(), Begins: true}); err != nil {
					t.Fatal(err)
				}
			}
			c.Leader().MustIssue(t, "ada", time.Hour)
			begun := time.Now()
			if _, err := c.Leader().Revoke(t.Context(), "ada"); err != nil {
				t.Fatal(err)
			}
			if time.Since(begun) > 2*time.Second {
				late++
			}
			time.Sleep(4 * time.Second)
		}
		if late > 3 {
			t.Errorf("they delayed %d of 8 revocations", late)
		}
	})
}

// Nobody gets a lease for a question that was held until the setting was off, or until the caller had gone.
func TestAHeldQuestionGetsNoLeaseThatNobodyMayHave(t *testing.T) {
	in(t, func(t *testing.T) {
		c := cluster.New(t, 3, cluster.Options{})
		follower := c.Follower().Node().Services.Leases
		req := &v1.FollowRequest{CallerId: []byte("0123456789abcdef")}
		ask := func(ctx context.Context) *v1.FollowResponse {
			res, err := follower.Follow(ctx, req)
			if err != nil && ctx.Err() == nil {
				t.Fatal(err)
			}
			req.Begins = req.GetNodeId() == ""
			req.Seen, req.NodeId = max(req.GetSeen(), res.GetThrough()), res.GetNodeId()
			return res
		}
		ask(t.Context())
		if ask(t.Context()).GetLease() == nil {
			t.Fatal("no lease")
		}
		ctx, cancel := context.WithTimeout(t.Context(), 1500*time.Millisecond)
		defer cancel()
		ask(ctx)
		begun := time.Now()
		if _, err := c.Leader().Revoke(t.Context(), "ada"); err != nil || time.Since(begun) > 1700*time.Millisecond {
			t.Errorf("a revocation waits for a lease that nobody has got: %v, after %v", err, time.Since(begun))
		}

		ask(t.Context())
		if ask(t.Context()).GetLease() == nil {
			t.Fatal("no lease")
		}
		time.AfterFunc(time.Second, func() {
			_, _ = c.Leader().Node().Services.Settings.UpdateSettings(cluster.As(t.Context()), &v1.UpdateSettingsRequest{Settings: &v1.Settings{Leases: new(false)}})
		})
		if ask(t.Context()).GetLease() != nil {
			t.Error("there is a lease after the setting was switched off")
		}
	})
}
