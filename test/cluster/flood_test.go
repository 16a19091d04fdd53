package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"path"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/node"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/test/cluster"
	"github.com/keyquorum/keyquorum/test/internal/madeup"
)

// site is an application whose three nodes are 35 ms from it and from each other. ada is logged in.
type site struct {
	*testing.T
	c          *cluster.Cluster
	app        *service
	ada        *client.Token
	registries map[string]*prometheus.Registry
	// retries is how often each user repeats the logout.
	retries int
}

func newSite(t *testing.T) *site {
	t.Helper()
	return newSiteWith(t, nil)
}

func newSiteWith(t *testing.T, settings *v1.Settings) *site {
	t.Helper()
	s := &site{T: t, registries: map[string]*prometheus.Registry{}}
	s.c = cluster.New(t, 3, cluster.Options{Settings: settings, Config: func(cfg *node.Config) {
		s.registries[cfg.Name] = prometheus.NewRegistry()
		cfg.Registry = s.registries[cfg.Name]
	}})
	s.c.Net.SetWindow(4 << 20) // as TCP does on such links
	for _, m := range s.c.Members() {
		s.c.Net.Delay("app", m.Host, 35*time.Millisecond)
	}
	s.putNodesApart(35 * time.Millisecond)
	s.app = newService(t, s.c, "app", func(cfg *client.Config) { cfg.CookieName, cfg.CallStream = "s", client.CallStreamOn })
	s.ada = s.logIn("ada")
	time.Sleep(time.Second) // the client finds the leader
	return s
}

func (s *site) putNodesApart(delay time.Duration) {
	for _, m := range s.c.Members() {
		for _, other := range s.c.Followers() {
			s.c.Net.Delay(m.Host, other.Host, delay)
		}
	}
}

// screeningDistance is a delay between nodes at which a follower always screens within its second, so that the leader never has to.
// A token can wait for two rounds, each of up to twelve round trips while the leader is busy.
const screeningDistance = 15 * time.Millisecond

func (s *site) logIn(user string) *client.Token {
	token, err := s.app.Issue(s.Context(), user, nil, client.InSession("phone"), client.WithRefresh(0, 0))
	if err != nil {
		s.Errorf("log in: %v", err)
	}
	return token
}

func (s *site) visit(cookies string) (status int) {
	r, w := httptest.NewRequestWithContext(s.Context(), http.MethodGet, "/", nil), httptest.NewRecorder()
	r.Header.Set("Cookie", cookies)
	s.app.Require(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})).ServeHTTP(w, r)
	return w.Code
}

// served returns how many requests of each method the members have completed.
func (s *site) served(members ...*cluster.Member) map[string]int {
	byMethod := map[string]int{}
	for _, m := range members {
		families, err := s.registries[m.Name].Gather()
		if err != nil {
			s.Fatal(err)
		}
		for _, f := range families {
			for _, series := range f.GetMetric() {
				if f.GetName() == "keyquorum_rpc_requests_total" && series.GetCounter().GetValue() > 0 {
					byMethod[path.Base(series.GetLabel()[1].GetValue())] += int(series.GetCounter().GetValue())
				}
			}
		}
	}
	return byMethod
}

// use is one user's login, refresh and logout. The browser has a stale refresh cookie too.
func (s *site) use(user string) {
	token := s.logIn(user)
	for _, cookies := range []string{
		"s=" + token.Reveal(), madeup.Cookies(1, "s-refresh", madeup.Refresh, madeup.Past) + "; s-refresh=" + token.RevealRefresh(),
	} {
		if status := s.visit(cookies); status != http.StatusOK {
			s.Errorf("%s got the status %d for %.12s", user, status, cookies)
		}
	}
	for try := range 1 + s.retries {
		if err := s.app.RevokeToken(s.Context(), token.RevealRefresh()); err != nil {
			s.Errorf("logout %d: %v", try+1, err)
		}
	}
	if s.app.verifies(s.T, token.Reveal()) {
		s.Errorf("%s is still logged in", user)
	}
}

// floods has one anonymous request of each kind, which reports whether it was answered as it should be.
var floods = map[string]func(*site) bool{
	"eight refresh cookies": func(s *site) bool {
		return s.visit(madeup.Cookies(8, "s-refresh", madeup.Refresh, madeup.Past)) == http.StatusUnauthorized
	},
	"eight future refresh cookies": func(s *site) bool {
		return s.visit(madeup.Cookies(8, "s-refresh", madeup.Refresh, madeup.Future)) == http.StatusUnauthorized
	},
	"one future refresh cookie": func(s *site) bool {
		return s.visit(madeup.Cookies(1, "s-refresh", madeup.Refresh, madeup.Future)) == http.StatusUnauthorized
	},
	"a forgery for a real session": func(s *site) bool {
		return s.visit("s-refresh="+madeup.Forgery(s.ada.RevealRefresh())) == http.StatusUnauthorized
	},
	"eight future access cookies": func(s *site) bool {
		return s.visit(madeup.Cookies(8, "s", madeup.Access, madeup.Future)) == http.StatusUnauthorized
	},
	"a logout": func(s *site) bool { return s.app.RevokeToken(s.Context(), madeup.Refresh(madeup.Past)) == nil },
	"a logout with a future access token": func(s *site) bool {
		return s.app.RevokeToken(s.Context(), madeup.Access(madeup.Future)) == nil
	},
}

const floodRate, floodSeconds, floodUsers = 3000, 2, 50

// flood sends floodRate requests a second, while floodUsers come and go. It returns how many were answered wrongly.
func (s *site) flood(request func(*site) bool) int32 {
	var all sync.WaitGroup
	var wrong atomic.Int32
	for i := range floodRate * floodSeconds {
		all.Go(func() {
			if !request(s) {
				wrong.Add(1)
			}
		})
		if i%(floodRate/floodUsers) == 0 && i < floodRate {
			all.Go(func() { s.use(fmt.Sprint("user", i)) })
		}
		if i%3 == 0 {
			time.Sleep(3 * time.Second / floodRate)
		}
	}
	all.Wait()
	return wrong.Load()
}

func TestAFloodOfMadeUpTokensStaysAwayFromTheLeader(t *testing.T) {
	for name, request := range floods {
		t.Run(name, func(t *testing.T) {
			in(t, func(t *testing.T) {
				s := newSite(t)
				s.putNodesApart(screeningDistance)
				earlier := s.served(s.c.Leader())["forwarded"]
				if wrong := s.flood(request); wrong > 0 {
					t.Errorf("%d anonymous requests were not simply refused", wrong)
				}
				leader, all := s.served(s.c.Leader()), s.served(s.c.Members()...)
				t.Logf("the leader served %v; all nodes %v", leader, all)
				// The client has this many places for unscreened calls. A made-up token frees its place only in the step that
				// ends the trust, and the flood keeps it ended. So the bound is reached exactly, in any order of events.
				const trusted = 32
				if n := leader["Refresh"] + leader["Revoke"] + leader["Screen"] + leader["forwarded"] - earlier - 2*floodUsers; n > trusted {
					t.Errorf("%d calls with made-up tokens reached the leader", n)
				}
				if n := all["Screen"] + all["Verify"] + all["VerifyBatch"]; n > floodRate*floodSeconds {
					t.Errorf("%d requests caused %d checks", floodRate*floodSeconds, n)
				}
				if status := s.visit("s-refresh=" + s.ada.RevealRefresh()); status != http.StatusOK {
					t.Errorf("ada, whom the tokens name, got the status %d", status)
				}
			})
		})
	}
}

func TestAUserWhoRefreshesInALoopHoldsUpNobody(t *testing.T) {
	in(t, func(t *testing.T) {
		s := newSite(t)
		var served atomic.Int32
		wrong := s.flood(func(s *site) bool {
			status := s.visit("s-refresh=" + s.ada.RevealRefresh())
			if status == http.StatusOK {
				served.Add(1)
			}
			return status == http.StatusOK || status == http.StatusServiceUnavailable
		})
		reached := s.served(s.c.Leader())["Refresh"] - floodUsers
		t.Logf("of %d refreshes, %d reached the leader, and %d were served", floodRate*floodSeconds, reached, served.Load())
		if n := served.Load(); wrong > 0 || n < 600 || n > 600+10*(floodSeconds+1) || reached > floodRate {
			t.Errorf("%d were taken for a logout; the others are above", wrong)
		}
	})
}

func TestABrowserWithStaleCookiesGetsInIfNoFollowerScreens(t *testing.T) {
	in(t, func(t *testing.T) {
		s := newSite(t)
		for _, m := range s.c.Followers() {
			s.c.Net.Hold("app", m.Host)
		}
		stale := madeup.Cookies(7, "s-refresh", madeup.Refresh, madeup.Past)
		if status := s.visit(stale + "; s-refresh=" + s.ada.RevealRefresh()); status != http.StatusOK {
			t.Errorf("the status is %d", status)
		}
	})
}

func TestTokensThatNoNodeScreensInTimeAreNotSentOneByOne(t *testing.T) {
	in(t, func(t *testing.T) {
		s := newSite(t)
		for _, m := range s.c.Members() {
			s.c.Net.Hold("app", m.Host)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		time.AfterFunc(12*time.Second, s.c.Heal)
		r, w := httptest.NewRequestWithContext(ctx, http.MethodGet, "/", nil), httptest.NewRecorder()
		r.Header.Set("Cookie", madeup.Cookies(8, "s-refresh", madeup.Refresh, madeup.Past))
		s.app.Require(http.NotFoundHandler()).ServeHTTP(w, r)
		time.Sleep(15 * time.Second)
		if n := s.served(s.c.Members()...)["Refresh"]; n > 0 || w.Code != http.StatusServiceUnavailable {
			t.Errorf("the status is %d, after %d refreshes", w.Code, n)
		}
	})
}

// Old clients, and callers of the HTTP API, do not screen.
func TestAFollowerForwardsNoMadeUpToken(t *testing.T) {
	in(t, func(t *testing.T) {
		s := newSite(t)
		at, ctx := s.c.Follower().Node().Services, cluster.As(t.Context())
		before := s.served(s.c.Leader())["forwarded"]
		for _, made := range []string{madeup.Refresh(madeup.Past), madeup.Refresh(madeup.Future), madeup.Forgery(s.ada.RevealRefresh())} {
			if _, err := at.Logins.Refresh(ctx, &v1.RefreshRequest{RefreshToken: made}); !mustLogIn(err) {
				t.Errorf("a refresh: %v", err)
			}
			for _, made := range []string{made, madeup.Access(madeup.Past), madeup.Access(madeup.Future), "kqr_", "text"} {
				if res, err := at.Tokens.Revoke(ctx, &v1.RevokeRequest{Token: &made}); res.GetNote() == "" {
					t.Errorf("a logout: %v, %v", res, err)
				}
			}
		}
		if n := s.served(s.c.Leader())["forwarded"] - before; n > 0 {
			t.Errorf("%d calls were forwarded", n)
		}
	})
}

func TestAFollowerThatIsBehindPassesGenuineTokens(t *testing.T) {
	in(t, func(t *testing.T) {
		c := cluster.New(t, 3, cluster.Options{})
		leader, behind, ctx := c.Leader(), c.Follower(), cluster.As(t.Context())
		screen := func(h *handset) string {
			res, err := behind.Node().Services.Screen.Screen(ctx, &v1.ScreenRequest{Tokens: []string{h.access, "Bearer " + h.refresh}})
			return fmt.Sprint(res.GetFindings(), err)
		}
		c.Net.Delay(leader.Host, behind.Host, 100*time.Millisecond)
		newHandset(t, leader, &v1.LoginRequest{Session: "phone"}).mustRefresh(behind)
		if got := screen(newHandset(t, leader, &v1.LoginRequest{})); got != "[PASSED PASSED] <nil>" {
			t.Errorf("after catching up: %s", got)
		}
		h := newHandset(t, leader, &v1.LoginRequest{})
		if res, err := behind.Node().Services.Tokens.Revoke(ctx, &v1.RevokeRequest{Token: &h.refresh}); res.GetSessions() != 1 {
			t.Errorf("a logout: %v, %v", res, err)
		}
		c.Net.Hold(leader.Host, behind.Host)
		if got := screen(newHandset(t, leader, &v1.LoginRequest{})); got != "[AHEAD AHEAD] <nil>" {
			t.Errorf("without a way to catch up: %s", got)
		}
	})
}

// endingFloods has requests whose tokens no node can tell from that of a retry. ada's session has just ended.
var endingFloods = map[string]func(*site) bool{
	"a dead token":    func(s *site) bool { return s.app.RevokeToken(s.Context(), s.ada.RevealRefresh()) == nil },
	"the user's name": func(s *site) bool { return s.app.RevokeToken(s.Context(), madeup.Access(madeup.Past)) == nil },
	"strict mode":     func(s *site) bool { return s.app.RevokeToken(s.Context(), madeup.Access(madeup.Past)) == nil },
	"just expired": func(s *site) bool {
		return s.app.RevokeToken(s.Context(), madeup.AccessUntil(madeup.Past, time.Now().Add(-time.Second))) == nil
	},
	"refreshes": func(s *site) bool {
		_, err := s.app.Refresh(s.Context(), s.ada.RevealRefresh())
		return errors.Is(err, client.ErrInvalidToken)
	},
	"logouts at a follower": func(s *site) bool {
		res, _ := s.c.Followers()[0].Node().Services.Tokens.Revoke(cluster.As(s.Context()), &v1.RevokeRequest{Token: new(madeup.Access(madeup.Past))})
		return res.GetNote() != ""
	},
	"refreshes at a follower": func(s *site) bool {
		_, err := s.c.Followers()[0].Node().Services.Logins.Refresh(cluster.As(s.Context()), &v1.RefreshRequest{RefreshToken: s.ada.RevealRefresh()})
		return mustLogIn(err)
	},
}

func TestAFloodOfEndingTokensSharesItsWaits(t *testing.T) {
	for name, request := range endingFloods {
		t.Run(name, func(t *testing.T) {
			in(t, func(t *testing.T) {
				var s *site
				if name == "strict mode" { // where any unexpired token can be that of a key that has just ended
					s = newSiteWith(t, &v1.Settings{Mode: v1.Settings_STRICT})
				} else {
					s = newSite(t)
					if err := s.app.RevokeUser(t.Context(), "ada"); err != nil {
						t.Fatal(err)
					}
				}
				s.retries = 1
				began, position, earlier := time.Now(), s.c.Leader().View().Position(), s.served(s.c.Leader())
				if wrong := s.flood(request); wrong > 0 {
					t.Errorf("%d anonymous requests were not simply refused", wrong)
				}
				leader, entries := s.served(s.c.Leader()), int(s.c.Leader().View().Position()-position)
				t.Logf("in %v, the leader added %d entries and served %v", time.Since(began), entries, leader)
				// Each user makes four calls. The client and one follower can each ask for 20 waits a second.
				calls := 4*floodUsers + 32 + 2*20*(int(time.Since(began).Seconds())+1)
				n := -earlier["forwarded"] - earlier["Revoke"]
				for _, method := range []string{"Login", "Refresh", "Revoke", "Screen", "AwaitEnds", "forwarded"} {
					n += leader[method]
				}
				if n > calls || entries > 2*calls { // the others are ticks for the nodes' freshness
					t.Errorf("%d calls reached the leader, and it added %d log entries; want at most %d calls", n, entries, calls)
				}
			})
		})
	}
}

func TestARetryThatSharesItsWaitReturnsOnlyWhenTheEndIsFinal(t *testing.T) {
	for _, direct := range []bool{false, true} {
		in(t, func(t *testing.T) {
			s := newSite(t)
			at, behind, token := s.c.Followers()[0], s.c.Followers()[1], s.ada.Reveal()
			s.c.Net.Hold("app", behind.Host)
			time.Sleep(10 * time.Second) // the client turns to the other nodes
			s.c.Net.Hold(s.c.Leader().Host, behind.Host)
			ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
			defer cancel()
			if _, err := s.c.Leader().Node().Services.Tokens.Revoke(cluster.As(ctx), &v1.RevokeRequest{Token: &token}); err == nil {
				t.Fatal("the first logout did not wait")
			}
			valid := func() bool {
				res, _ := behind.Node().Services.Tokens.Verify(cluster.As(t.Context()), &v1.VerifyRequest{Token: token})
				return res.GetValid()
			}
			err := s.app.RevokeToken(t.Context(), "kqr_x") // the client begins to screen
			if err != nil || !valid() {
				t.Fatalf("the node that is behind does not accept the token, or a logout failed: %v", err)
			}
			if direct {
				_, err = at.Node().Services.Tokens.Revoke(cluster.As(t.Context()), &v1.RevokeRequest{Token: &token})
			} else {
				err = s.app.RevokeToken(t.Context(), token)
			}
			if err != nil || valid() {
				t.Errorf("direct: %t; the retry returned %v, and the token is valid: %t", direct, err, valid())
			}
		})
	}
}

// During an upgrade, a follower can screen while the leader is too old for the shared wait.
func TestARetryGoesToALeaderThatLacksTheSharedWait(t *testing.T) {
	in(t, func(t *testing.T) {
		s := newSite(t)
		var refused atomic.Int32
		transport := &http.Transport{DialContext: s.c.Net.Dialer("web")}
		defer transport.CloseIdleConnections()
		web := newService(t, s.c, "web", func(cfg *client.Config) {
			cfg.WrapTransport = func(http.RoundTripper) http.RoundTripper {
				return roundTrip(func(r *http.Request) (*http.Response, error) {
					if path.Base(r.URL.Path) == "AwaitEnds" {
						refused.Add(1)
						r = r.Clone(r.Context())
						r.URL.Path += "Unknown"
					}
					return transport.RoundTrip(r)
				})
			}
		})
		logOut := func(token string) {
			if err := web.RevokeToken(t.Context(), token); err != nil {
				t.Fatal(err)
			}
		}
		logOut(s.ada.Reveal())
		logOut("kqr_x") // the client begins to screen
		before := s.c.Leader().View().Position()
		revokes := s.served(s.c.Members()...)["Revoke"]
		logOut(s.ada.Reveal())
		if n := s.served(s.c.Members()...)["Revoke"] - revokes; refused.Load() == 0 || n != 1 || s.c.Leader().View().Position() == before {
			t.Errorf("after %d refusals of the shared wait, the retry made %d calls of Revoke", refused.Load(), n)
		}
	})
}

func TestASlowFloodStaysAwayFromTheLeader(t *testing.T) {
	in(t, func(t *testing.T) {
		s := newSite(t)
		for range 100 {
			floods["a logout"](s)
			time.Sleep(500 * time.Millisecond)
		}
		if n := s.served(s.c.Leader())["Revoke"]; n > 1 {
			t.Errorf("%d made-up tokens reached the leader", n)
		}
	})
}

func TestALoopOfLogoutsWithADeadTokenSoonWritesNothing(t *testing.T) {
	in(t, func(t *testing.T) {
		s := newSite(t)
		logOut := endingFloods["a dead token"]
		logOut(s)
		for range 3 {
			time.Sleep(2 * s.c.Leader().View().Settings().MaxStaleness)
			for _, m := range s.c.Members() { // a node notes the time when it is asked
				s.wantFinding(m, s.ada.RevealRefresh(), v1.ScreenResponse_ENDING, v1.ScreenResponse_ENDED)
			}
		}
		before := s.c.Leader().View().Position()
		for range 50 {
			if !logOut(s) {
				t.Error("a logout failed")
			}
		}
		if entries := s.c.Leader().View().Position() - before; entries > 15 { // regular ticks
			t.Errorf("50 logouts added %d log entries", entries)
		}
	})
}

func (s *site) wantFinding(at *cluster.Member, token string, want ...v1.ScreenResponse_Finding) {
	s.Helper()
	res, err := at.Node().Services.Screen.Screen(s.Context(), &v1.ScreenRequest{Tokens: []string{token}})
	if err != nil || !slices.Contains(want, res.GetFindings()[0]) {
		s.Errorf("%s found %v, %v; want %v", at.Name, res.GetFindings(), err, want)
	}
}

// Screening must not let a logout return before the end of its session is final.
func TestAnEndIsScreenedAsFinalOnlyOnceNoNodeCanLackIt(t *testing.T) {
	in(t, func(t *testing.T) {
		s := newSite(t)
		at := s.c.Follower()
		lapsing := s.c.Leader().MustIssue(t, "bob", 2*time.Second)
		if err := s.app.RevokeUser(t.Context(), "ada"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(4 * time.Second)
		for _, want := range []v1.ScreenResponse_Finding{v1.ScreenResponse_ENDING, v1.ScreenResponse_ENDING, v1.ScreenResponse_ENDED} {
			for _, token := range []string{s.ada.Reveal(), s.ada.RevealRefresh(), lapsing} {
				s.wantFinding(at, token, want)
			}
			s.wantFinding(at, madeup.Refresh(madeup.Past), v1.ScreenResponse_ENDED) // although it names ada
			time.Sleep(at.View().Settings().MaxStaleness)
		}
	})
}
