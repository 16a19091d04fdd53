package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/node"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/test/cluster"
)

// stream is a watched session.
type stream struct {
	t     *testing.T
	at    *service
	user  string
	token *client.Token
	ctx   context.Context //nolint:containedctx // it is what is tested
	stop  context.CancelFunc
}

// newWatcher returns a service with slow links, so that a logout that does not wait for it returns first.
func newWatcher(t *testing.T, c *cluster.Cluster, host string, changes ...func(*client.Config)) *service {
	t.Helper()
	for _, m := range c.Members() {
		c.Net.Delay(host, m.Host, 20*time.Millisecond)
	}
	return newService(t, c, host, changes...)
}

func withoutCache(cfg *client.Config) { cfg.MaxKept = -1 }

// lasting are the options of a session that is dormant after 5 s.
func lasting(idle time.Duration) []client.IssueOption {
	return []client.IssueOption{client.WithRefresh(idle, 0), client.WithTTL(5 * time.Second), client.InSession("tab")}
}

// openStream logs a user in, and watches the session.
func (s *service) openStream(t *testing.T, user string, options ...client.IssueOption) *stream {
	t.Helper()
	token, err := s.Issue(t.Context(), user, nil, options...)
	if err != nil {
		t.Fatal(err)
	}
	me, err := s.Verify(t.Context(), token.Reveal())
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := s.Watch(t.Context(), me)
	return &stream{t, s, user, token, ctx, stop}
}

// want checks the cause of the context, and then Check. Both are nil for a stream that lives.
func (s *stream) want(cause error, when string) {
	s.t.Helper()
	if got := context.Cause(s.ctx); !errors.Is(got, cause) {
		s.t.Fatalf("%s at %s, %s: the cause is %v, want %v", s.user, s.at.host, when, got, cause)
	}
	if got := s.at.Check(s.ctx); !errors.Is(got, cause) {
		s.t.Fatalf("%s at %s, %s: Check returns %v, want %v", s.user, s.at.host, when, got, cause)
	}
}

// wantEndAt checks that the stream lives until shortly before a time, and ends by itself soon after.
func (s *stream) wantEndAt(end time.Time) {
	s.t.Helper()
	time.Sleep(time.Until(end) - 200*time.Millisecond)
	s.want(nil, "before its end")
	time.Sleep(time.Second)
	s.want(client.ErrInvalidToken, "after its end")
}

func (s *stream) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *stream) refresh() {
	s.t.Helper()
	_, err := s.at.Refresh(s.t.Context(), s.token.RevealRefresh())
	s.must(err)
}

func revokeEverybody(ctx context.Context, c *cluster.Cluster) error {
	_, err := c.Leader().Node().Services.Sessions.RevokeEverybody(cluster.As(ctx), &v1.RevokeEverybodyRequest{})
	return err
}

// switchMode makes the nodes say that any key may have ended.
func switchMode(ctx context.Context, c *cluster.Cluster) error {
	for _, mode := range []v1.Settings_Mode{v1.Settings_STRICT, v1.Settings_OVERLAP} {
		req := &v1.UpdateSettingsRequest{Settings: &v1.Settings{Mode: mode}}
		if _, err := c.Leader().Node().Services.Settings.UpdateSettings(cluster.As(ctx), req); err != nil {
			return err
		}
	}
	return nil
}

func TestAWatchIsCancelledBeforeTheLogoutReturns(t *testing.T) {
	in(t, func(t *testing.T) {
		c, ctx := cluster.New(t, 3, cluster.Options{}), t.Context()
		app := newService(t, c, "app")
		for name, end := range map[string]func(*stream) error{
			"user":      func(s *stream) error { return app.RevokeUser(ctx, s.user) },
			"token":     func(s *stream) error { return app.RevokeToken(ctx, s.token.Reveal()) },
			"everybody": func(*stream) error { return revokeEverybody(ctx, c) },
			"claims": func(s *stream) error {
				_, err := app.SetClaims(ctx, s.user, map[string]string{"role": "guest"})
				return err
			},
			"new login": func(s *stream) error {
				_, err := app.Issue(ctx, s.user, nil, lasting(0)...)
				return err
			},
			"others": func(s *stream) error {
				req := &v1.RevokeOthersRequest{User: s.user, KeepSession: new("")}
				_, err := c.Leader().Node().Services.Logins.RevokeOthers(cluster.As(ctx), req)
				return err
			},
		} {
			watcher := newWatcher(t, c, "watcher", withoutCache)
			for _, age := range []time.Duration{0, 15 * time.Second} { // its first watch; a dormant session
				s := watcher.openStream(t, name, lasting(0)...)
				if time.Sleep(age); age > 0 {
					s.want(nil, "when dormant")
				}
				s.must(end(s))
				s.want(client.ErrInvalidToken, fmt.Sprint("ended after ", age))
			}
			watcher.Close()
		}
	})
}

func TestAWatchLastsAsLongAsItsSession(t *testing.T) {
	for _, mode := range []v1.Settings_Mode{v1.Settings_OVERLAP, v1.Settings_STRICT} {
		in(t, func(t *testing.T) {
			c := cluster.New(t, 3, cluster.Options{Settings: &v1.Settings{Mode: mode}})
			s := newWatcher(t, c, "watcher").openStream(t, "ada", lasting(12*time.Second)...)
			for _, seconds := range []time.Duration{3, 3, 10, 10} { // rotation, dormancy, and past the first idle limit
				time.Sleep(seconds * time.Second)
				s.refresh()
			}
			state, _ := c.Leader().View().RefreshState("ada", "tab")
			s.wantEndAt(time.Unix(state.Until(), 0)) // watching is no activity
		})
	}
}

func TestAPlainWatchEndsWithItsTokenInFormat1(t *testing.T) {
	in(t, func(t *testing.T) {
		c := newMixedCluster(t, "n1", "n2", "n3").Cluster
		watcher := newWatcher(t, c, "watcher")
		if _, err := watcher.Issue(t.Context(), "ada", nil, lasting(0)...); err == nil {
			t.Fatal("the cluster is not in format 1")
		}
		short := watcher.openStream(t, "ada", client.InSession("tab"), client.WithTTL(5*time.Second))
		long := watcher.openStream(t, "ada", client.InSession("tab"))
		short.wantEndAt(short.token.ExpiresAt)
		long.want(nil, "after the rotation")
		logOut(t, c, &v1.RevokeRequest{User: "ada"})
		long.want(client.ErrInvalidToken, "after the logout")
	})
}

// In strict mode, a shorter token brings the end of the key forward. Follow names the key while it is still valid.
func TestAPlainWatchLastsUntilAStrictRotation(t *testing.T) {
	in(t, func(t *testing.T) {
		c := cluster.New(t, 1, cluster.Options{Settings: &v1.Settings{Mode: v1.Settings_STRICT}})
		watcher := newWatcher(t, c, "watcher")
		long := watcher.openStream(t, "ada", client.InSession("tab"))
		short := watcher.openStream(t, "ada", client.InSession("tab"), client.WithTTL(5*time.Second))
		long.wantEndAt(short.token.ExpiresAt)
	})
}

func TestAWatchWithoutLeasesPolls(t *testing.T) {
	in(t, func(t *testing.T) {
		c := cluster.New(t, 1, cluster.Options{Settings: &v1.Settings{Leases: new(false)}})
		watcher := newWatcher(t, c, "watcher")
		checked, unchecked := watcher.openStream(t, "ada", lasting(0)...), watcher.openStream(t, "ada")
		time.Sleep(70 * time.Second) // the client has tried again to get a lease
		checked.want(nil, "before the logout")
		unchecked.want(nil, "before the logout")
		logOut(t, c, &v1.RevokeRequest{User: "ada"})
		if err := watcher.Check(checked.ctx); !errors.Is(err, client.ErrInvalidToken) {
			t.Errorf("Check after the logout: %v", err)
		}
		time.Sleep(1500 * time.Millisecond)
		unchecked.want(client.ErrInvalidToken, "a poll after the logout")
	})
}

func TestAWatchThatIsCutOffFailsClosed(t *testing.T) {
	in(t, func(t *testing.T) {
		c := cluster.New(t, 3, cluster.Options{})
		s := newWatcher(t, c, "watcher").openStream(t, "ada", lasting(0)...)
		c.Net.Freeze("watcher")
		cut := time.Now()
		logOut(t, c, &v1.RevokeRequest{User: "ada"})
		ctx, cancel := context.WithTimeout(s.ctx, time.Second)
		defer cancel()
		if s.at.Check(ctx) == nil {
			t.Error("Check passes after the logout")
		}
		time.Sleep(11*time.Second - time.Since(cut))
		s.want(client.ErrUnavailable, "cut off")
	})
}

// After a jump of the clocks, a session expires without being named, and the logout finds nothing to end.
func TestAWatchIsCancelledAfterTheClocksWereSetForward(t *testing.T) {
	in(t, func(t *testing.T) {
		var clocks wrongClocks
		c := cluster.New(t, 3, cluster.Options{Wall: clocks.wall})
		watcher := newWatcher(t, c, "watcher")
		for round := range time.Duration(3) {
			s := watcher.openStream(t, "ada", client.InSession("tab"), client.WithTTL(20*time.Second))
			clocks.set((round+1)*30*time.Second, c.Members()...)
			c.Await("the session's expiry", func() bool { return c.Leader().View().SessionCount() == 0 })
			logOut(t, c, &v1.RevokeRequest{User: "ada"})
			s.want(client.ErrInvalidToken, "after the logout")
			time.Sleep(10 * time.Second)
		}
	})
}

func TestIdleWatchesSendNothingAndAskAgainInBatches(t *testing.T) {
	for _, name := range []string{"u", strings.Repeat("u", 250)} {
		in(t, func(t *testing.T) {
			c := cluster.New(t, 1, cluster.Options{})
			watcher := newService(t, c, "watcher")
			var all []*stream
			for i := range 300 {
				all = append(all, watcher.openStream(t, fmt.Sprint(name, i), client.InSession(name)))
			}
			wantCalls := func(least, most int32) {
				t.Helper()
				time.Sleep(20 * time.Second)
				for _, s := range all {
					s.want(nil, "idle")
				}
				if n := watcher.polled.Swap(0); n < least || n > most {
					t.Errorf("%d calls of Alive, want %d to %d", n, least, most)
				}
			}
			watcher.polled.Store(0)
			wantCalls(0, 0)
			all[0].must(switchMode(t.Context(), c))
			wantCalls(2, 16)
			for _, s := range all {
				s.stop()
			}
			c.Await("the return of the lease", func() bool { return watcher.Stats().LeaseAge < 0 })
		})
	}
}

func TestANodeThatIsBehindDecidesNoWatch(t *testing.T) {
	in(t, func(t *testing.T) {
		c, ctx := cluster.New(t, 3, cluster.Options{}), cluster.As(t.Context())
		leader, behind := c.Leader().Node().Services, c.Follower()
		must := (&stream{t: t}).must
		logIn := func(user string, idle time.Duration) (string, *v1.AliveResponse) {
			req := &v1.LoginRequest{User: user, Ttl: durationpb.New(5 * time.Second), Idle: durationpb.New(idle)}
			login, err := leader.Logins.Login(ctx, req)
			must(err)
			res, err := leader.Watches.Alive(ctx, &v1.AliveRequest{Token: login.GetToken()})
			must(err)
			return login.GetRefreshToken(), res
		}
		_, known := logIn("known", time.Hour)
		token, refreshed := logIn("refreshed", 10*time.Second)
		time.Sleep(time.Until(refreshed.GetResults()[0].GetUntil().AsTime()) - time.Second)
		c.Partition(behind)
		_, err := leader.Logins.Refresh(ctx, &v1.RefreshRequest{RefreshToken: token})
		must(err)
		_, newer := logIn("newer", time.Hour)
		time.Sleep(2 * time.Second)

		ask := func(position uint64, watches ...*v1.Watch) (*v1.AliveResponse, error) {
			ctx, cancel := context.WithTimeout(ctx, 200*time.Millisecond)
			defer cancel()
			return behind.Node().Services.Watches.Alive(ctx, &v1.AliveRequest{Watches: watches, MinPosition: position})
		}
		res, err := ask(0, known.GetWatch(), refreshed.GetWatch(), newer.GetWatch())
		must(err)
		if r := res.GetResults(); r[0].GetUntil() == nil || r[1].GetError() == "" || r[2].GetError() == "" {
			t.Errorf("want a verdict on the first watch only: %v", r)
		}
		if res, err := ask(newer.GetPosition(), known.GetWatch()); err == nil {
			t.Errorf("an answer from before the requested position: %v", res)
		}
	})
}

func TestAWatchRefusesWhatItCannotWatch(t *testing.T) {
	in(t, func(t *testing.T) {
		c := cluster.New(t, 1, cluster.Options{})
		watcher := newWatcher(t, c, "watcher", func(cfg *client.Config) { cfg.Audience = "chat" })
		old := watcher.openStream(t, "ada", lasting(0)...)
		me, err := watcher.Verify(t.Context(), old.token.Reveal())
		old.must(err)
		s := watcher.openStream(t, "ada", lasting(0)...)
		old.ctx, old.stop = watcher.Watch(t.Context(), me)
		old.want(client.ErrInvalidToken, "with a token of the replaced session")

		ctx, stop := watcher.Watch(t.Context(), &client.Verified{User: "ada"})
		defer stop()
		refusals := map[string]error{"verified": watcher.Check(ctx), "watched": watcher.Check(t.Context())}
		for field, err := range refusals {
			if e, ok := errors.AsType[*client.Error](err); !ok || e.Field != field {
				t.Errorf("got %v, want an error for %s", err, field)
			}
		}
		app := application(t, c)
		for field, req := range map[string]*v1.AliveRequest{
			"token":      {},
			"watches[0]": {Watches: []*v1.Watch{{User: "ada", Id: "cut"}}},
			"watches":    {Watches: make([]*v1.Watch, 257)},
		} {
			if _, err := app.Alive(t.Context(), req); err == nil || !strings.Contains(err.Error(), field+": ") {
				t.Errorf("got %v, want an error for %s", err, field)
			}
		}
		s.want(nil, "before Close")
		watcher.Close()
		s.want(client.ErrUnavailable, "after Close")
	})
}

func TestAWatchOutlastsARestartOfTheOnlyNode(t *testing.T) {
	in(t, func(t *testing.T) {
		c := cluster.New(t, 1, cluster.Options{})
		s, m := newWatcher(t, c, "watcher").openStream(t, "ada", lasting(0)...), c.Leader()
		for _, stop := range []func(*cluster.Member){c.Shutdown, c.Kill} {
			stop(m)
			time.Sleep(time.Second)
			c.Restart(m)
			time.Sleep(15 * time.Second)
			s.want(nil, "after a restart")
		}
		logOut(t, c, &v1.RevokeRequest{User: "ada"})
		s.want(client.ErrInvalidToken, "after the logout")
	})
}

// A node that is shutting down refuses new leases, but it is still the nearest, and it still verifies.
func TestAWatcherLeavesANodeThatIsShuttingDown(t *testing.T) {
	in(t, func(t *testing.T) {
		c := cluster.New(t, 4, cluster.Options{Config: func(cfg *node.Config) {
			regions("eu", "eu", "eu", "us")(cfg)
			cfg.Replica = cfg.Region == "us"
		}})
		near := c.Members()[3]
		watcher := newWatcher(t, c, "watcher", func(cfg *client.Config) {
			cfg.Region, cfg.Addrs, cfg.CallStream = "us", []string{"http://" + near.Host + ":7400"}, client.CallStreamOn
		})
		s := watcher.openStream(t, "ada", lasting(0)...)
		time.Sleep(5 * time.Second)
		var stopping sync.WaitGroup
		defer stopping.Wait()
		stopping.Go(func() { c.Shutdown(near) })
		time.Sleep(750 * time.Millisecond) // the last lease lasts longer
		if !slices.ContainsFunc(c.Members()[:3], func(m *cluster.Member) bool {
			status, _ := m.Node().Services.Cluster.Status(t.Context(), &v1.StatusRequest{})
			return len(status.GetLeaseHolders()) > 0
		}) {
			t.Error("the watcher has no lease from another node")
		}
		logOut(t, c, &v1.RevokeRequest{User: "ada"})
		s.want(client.ErrInvalidToken, "after the logout")
	})
}
