package cluster_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/internal/testkit"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/test/cluster"
)

// arrivals are the ways in which a front gets to know a token. Each prepares a user elsewhere, and returns what the user
// then does at the front.
var arrivals = map[string]func(f *front, other *service, user string) func() (*client.Token, error){
	"first sight": func(f *front, other *service, user string) func() (*client.Token, error) {
		token, err := other.Issue(f.t.Context(), user, nil, client.WithRefresh(0, 0))
		succeed(f.t, err)
		return func() (*client.Token, error) {
			_, err := f.Verify(f.t.Context(), token.Reveal())
			return token, err
		}
	},
	"issue": func(f *front, _ *service, user string) func() (*client.Token, error) {
		return func() (*client.Token, error) { return f.Issue(f.t.Context(), user, nil) }
	},
	"login": func(f *front, _ *service, user string) func() (*client.Token, error) {
		return func() (*client.Token, error) { return f.Issue(f.t.Context(), user, nil, client.WithRefresh(0, 0)) }
	},
	"login with a session id": func(f *front, _ *service, user string) func() (*client.Token, error) {
		return func() (*client.Token, error) {
			return f.Issue(f.t.Context(), user, nil, client.InSession("phone"), client.WithRefresh(0, 0))
		}
	},
	"refresh": func(f *front, other *service, user string) func() (*client.Token, error) {
		token, err := other.Issue(f.t.Context(), user, nil, client.WithRefresh(0, 0))
		succeed(f.t, err)
		return func() (*client.Token, error) { return f.Refresh(f.t.Context(), token.RevealRefresh()) }
	},
}

// follow has the front take its lease from a node.
func (f *front) follow(m *cluster.Member) {
	f.tamper.Store(new(roundTrip(func(r *http.Request) (*http.Response, error) {
		if strings.HasSuffix(r.URL.Path, "/Follow") && r.URL.Hostname() != m.Host {
			return nil, errors.New("the front is to follow another node")
		}
		return nil, nil //nolint:nilnil // the node answers
	})))
	f.verifies(f.t, f.c.Leader().MustIssue(f.t, "first", time.Hour))
	f.awaitLease()
	f.tamper.Store(nil)
	time.Sleep(15 * time.Second) // until the front trusts the other nodes again
}

// The followed node fails, new users keep arriving, and after a delay one more node fails, or both.
func TestGraceCoversUsersWhoArriveBetweenTwoFailures(t *testing.T) {
	ways := map[string]func(*cluster.Cluster, *cluster.Member){
		"killed": (*cluster.Cluster).Kill, "hung": func(c *cluster.Cluster, m *cluster.Member) { c.Net.Freeze(m.Host) },
	}
	delays := []int{2000, 3000}
	if testkit.ByLevel(false, false, true) {
		delays = []int{10, 30, 100, 300, 1000, 1500, 2000, 2500, 3000, 3500, 4000, 5000, 7000}
	}
	for way, fail := range ways {
		for _, first := range []string{"leader", "follower"} {
			for _, delay := range delays {
				for _, then := range []string{"one", "both"} {
					t.Run(fmt.Sprint(way, "/", first, "/", delay, "ms/", then), func(t *testing.T) {
						in(t, func(t *testing.T) {
							arriveBetween(t, fail, first == "leader", time.Duration(delay)*time.Millisecond, then == "both")
						})
					})
				}
			}
		}
	}
}

func arriveBetween(t *testing.T, fail func(*cluster.Cluster, *cluster.Member), leader bool, delay time.Duration, both bool) {
	const rounds, cacherDelay = 5, 250 * time.Millisecond
	c := cluster.New(t, 3, cluster.Options{})
	f, other, members := newFront(t, c), newService(t, c, "other"), append(c.Followers(), c.Leader())
	if leader {
		slices.Reverse(members)
	}
	f.follow(members[0])
	type user struct {
		name   string
		after  time.Duration
		arrive func() (*client.Token, error)
		token  *client.Token
		// leased is set if the front had a lease when the user arrived, and served is when it answered.
		leased bool
		served time.Time
	}
	var users []*user
	for how, prepare := range arrivals {
		for i := range time.Duration(rounds) {
			u := &user{after: (delay - time.Millisecond) * i / (rounds - 1)}
			u.name = fmt.Sprint(how, " after ", u.after)
			u.arrive = prepare(f, other, u.name)
			users = append(users, u)
		}
	}
	time.Sleep(time.Second)

	var calls sync.WaitGroup
	var over atomic.Bool
	fail(c, members[0])
	for _, u := range users {
		calls.Go(func() {
			time.Sleep(u.after)
			u.leased = f.Stats().LeaseAge >= 0
			if token, err := u.arrive(); err == nil && !over.Load() {
				u.token, u.served = token, time.Now()
			}
		})
	}
	leaseEnd := time.Now() // of the first node's lease, as far as the second failure lets it run
	for begun := leaseEnd; time.Since(begun) < delay; time.Sleep(10 * time.Millisecond) {
		if f.Stats().LeaseAge >= time.Since(begun) {
			leaseEnd = time.Now()
		}
	}
	over.Store(true)
	second := time.Now()
	if fail(c, members[1]); both {
		fail(c, members[2])
	}
	calls.Wait()
	time.Sleep(20 * time.Second)

	served, missed := 0, 0
	for _, u := range users {
		if u.token == nil {
			continue
		}
		// Whoever arrives under a lease needs some node to answer once more: the followed one, or any after that lease.
		excused := u.leased && (second.Sub(u.served) < cacherDelay || both && second.Sub(leaseEnd) < cacherDelay)
		if got := f.read(u.token); got == marked {
			served++
		} else if missed++; !excused || got != unavailable {
			t.Errorf("%s, with a lease: %v, %v before the second failure: got %s", u.name, u.leased, second.Sub(u.served), got)
		}
	}
	if t.Logf("%d users were served, and %d excused", served, missed); served == 0 && delay >= 3*time.Second {
		t.Error("nobody has arrived")
	}
	for _, m := range members {
		c.Net.Thaw(m.Host)
	}
}

// eachArrival runs a test with a front that has had a lease, and a user who is about to arrive there.
func eachArrival(t *testing.T, test func(t *testing.T, f *front, other *service, arrive func() *client.Token)) {
	t.Helper()
	for how, prepare := range arrivals {
		t.Run(how, func(t *testing.T) {
			inFront(t, func(t *testing.T, f *front) {
				other := newService(t, f.c, "other")
				f.follow(f.c.Leader())
				succeed(t, other.RevokeUser(t.Context(), "first")) // or, after a move, the node would report all ended keys
				arrive := prepare(f, other, "ada")
				test(t, f, other, func() *client.Token {
					token, err := arrive()
					succeed(t, err)
					return token
				})
			})
		})
	}
}

// withoutCaching keeps the front from caching tokens.
func (f *front) withoutCaching() {
	f.intercept("/VerifyBatch", http.StatusServiceUnavailable, busyError)
	f.tamper.Store(new(withoutKept(*f.tamper.Load())))
}

func TestGraceCoversATokenThatArrivesWithoutALease(t *testing.T) {
	eachArrival(t, func(t *testing.T, f *front, _ *service, arrive func() *client.Token) {
		f.loseLease()
		ended := time.Now()
		time.Sleep(10 * time.Second)
		ada := arrive()
		f.intercept("", http.StatusServiceUnavailable, cutOffError)
		f.awaitGrace()
		f.expect(marked, "in an outage that begins at once", ada)
		if _, err := f.Verify(t.Context(), ada.Reveal()); !errors.Is(err, client.ErrUnavailable) {
			t.Errorf("Verify: %v", err)
		}
		time.Sleep(time.Until(ended.Add(graceLength)))
		f.expect(unavailable, "the grace after the last lease", ada)
	})
}

// The lease ends while the node is out of the cacher's reach. Then it is gone altogether.
func TestGraceCoversATokenThatArrivesUnderTheLastLease(t *testing.T) {
	eachArrival(t, func(_ *testing.T, f *front, _ *service, arrive func() *client.Token) {
		f.withoutCaching()
		ada, uncached := arrive(), *f.tamper.Load()
		f.intercept("/Follow", http.StatusServiceUnavailable, busyError)
		unleased := *f.tamper.Load()
		f.tamper.Store(new(roundTrip(func(r *http.Request) (*http.Response, error) {
			if f.Stats().LeaseAge >= 0 && !strings.HasSuffix(r.URL.Path, "/Follow") {
				return uncached(r)
			}
			return unleased(r)
		})))
		f.c.Await("the end of the lease", func() bool { return f.Stats().LeaseAge < 0 })
		time.Sleep(time.Second)
		f.tamper.Store(nil)
		f.cutOff()
		f.expect(marked, "in the outage", ada)
	})
}

// The node does not know that the front has the token, so it reports no logout.
func TestGraceLacksAnUncachedTokenThatIsLoggedOutUnderALease(t *testing.T) {
	for _, when := range []string{"under the lease", "before the lease"} {
		t.Run(when, func(t *testing.T) {
			eachArrival(t, func(t *testing.T, f *front, other *service, arrive func() *client.Token) {
				var ada *client.Token
				if when == "before the lease" {
					f.loseLease()
					ada = arrive()
					f.withoutCaching()
					time.Sleep(10 * time.Second)
				} else {
					f.withoutCaching()
					ada = arrive()
				}
				if f.Stats().LeaseAge < 0 {
					t.Fatal("the front has no lease")
				}
				succeed(t, other.RevokeUser(t.Context(), "ada"))
				f.cutOff()
				f.expect(unavailable, "after the logout", ada)
			})
		})
	}
}

// withoutKept has nodes answer Verify as if the front followed another node.
func withoutKept(next roundTrip) roundTrip {
	return func(r *http.Request) (*http.Response, error) {
		if !strings.HasSuffix(r.URL.Path, "/Verify") {
			return next(r)
		}
		var req v1.VerifyRequest
		body, err := io.ReadAll(r.Body)
		if err := errors.Join(err, proto.Unmarshal(body, &req)); err != nil {
			return nil, err
		}
		req.CallerId = nil
		body, err = proto.Marshal(&req)
		r.Body, r.ContentLength = io.NopCloser(bytes.NewReader(body)), int64(len(body))
		return nil, err
	}
}

// The node grants a lease, and the front is cut off before, or just after, it has verified the token there.
func TestGraceCarriesATokenOverToTheNextLease(t *testing.T) {
	for _, when := range []string{"before", "after"} {
		t.Run(when, func(t *testing.T) {
			eachArrival(t, func(_ *testing.T, f *front, _ *service, arrive func() *client.Token) {
				f.loseLease()
				ada := arrive()
				time.Sleep(time.Second)
				var cut atomic.Bool
				f.tamper.Store(new(roundTrip(func(r *http.Request) (*http.Response, error) {
					if f.Stats().LeaseAge >= 0 || when == "before" && strings.HasSuffix(r.URL.Path, "/VerifyBatch") {
						cut.Store(true)
					}
					if cut.Load() {
						return nil, errors.New("no route to host")
					}
					return nil, nil //nolint:nilnil // the node answers
				})))
				f.awaitGrace()
				f.expect(marked, "in the outage", ada)
			})
		})
	}
}

func TestGraceSoonTakesTheLeaseOfABusyNode(t *testing.T) {
	inFront(t, func(t *testing.T, f *front) {
		f.follow(f.c.Leader())
		f.loseLease()
		f.login("ada", "phone")
		f.withoutCaching()
		if time.Sleep(6 * time.Second); f.Stats().LeaseAge < 0 {
			t.Error("the front has no lease")
		}
	})
}

func TestGraceDelaysNoLeaseForAnExpiredToken(t *testing.T) {
	inFront(t, func(t *testing.T, f *front) {
		f.follow(f.c.Leader())
		f.loseLease()
		time.Sleep(time.Until(f.login("ada", "phone", client.WithTTL(20*time.Second)).ExpiresAt) + time.Second)
		var batches atomic.Int32
		f.tamper.Store(new(roundTrip(func(r *http.Request) (*http.Response, error) {
			if strings.HasSuffix(r.URL.Path, "/VerifyBatch") {
				batches.Add(1)
			}
			return nil, nil //nolint:nilnil // the node answers
		})))
		if f.awaitLease(); batches.Load() != 1 {
			t.Errorf("the token was sent %d times", batches.Load())
		}
	})
}

// The node has a lease to give, but has lost its leader before it has heard of the login.
func TestGraceTakesNoLeaseFromANodeThatIsBehindALogin(t *testing.T) {
	for range 10 { // whether the front finds that node in time is a matter of chance
		in(t, func(t *testing.T) {
			c := cluster.New(t, 3, cluster.Options{})
			f, leader, followers := newFront(t, c), c.Leader(), c.Followers()
			f.follow(followers[0])
			f.loseLease()
			c.Net.Cut(leader.Host, followers[0].Host)
			ada, err := f.Issue(t.Context(), "ada", nil)
			succeed(t, err)
			c.Kill(leader)
			c.Kill(followers[1])
			f.tamper.Store(nil)
			time.Sleep(20 * time.Second)
			f.expect(marked, "in the outage", ada)
		})
	}
}

func TestGraceLacksATokenWithoutALeaseWhoseEndTheFrontKnowsOf(t *testing.T) {
	for name, end := range map[string]func(*testing.T, *front, *service, *client.Token){
		"refused": func(t *testing.T, f *front, other *service, ada *client.Token) {
			succeed(t, other.RevokeUser(t.Context(), "ada"))
			if f.verifies(t, ada.Reveal()) {
				t.Fatal("a revoked token is valid")
			}
		},
		"logged out here": func(t *testing.T, f *front, _ *service, ada *client.Token) {
			succeed(t, f.RevokeToken(t.Context(), ada.Reveal()))
		},
		"logged out before a lease": func(t *testing.T, f *front, other *service, _ *client.Token) {
			succeed(t, other.RevokeUser(t.Context(), "ada"))
			f.tamper.Store(nil)
			f.awaitLease()
		},
	} {
		t.Run(name, func(t *testing.T) {
			eachArrival(t, func(t *testing.T, f *front, other *service, arrive func() *client.Token) {
				f.loseLease()
				ada := arrive()
				time.Sleep(time.Second)
				end(t, f, other, ada)
				f.tamper.Store(nil)
				f.cutOff()
				f.expect(unavailable, "in the outage", ada)
			})
		})
	}
}
