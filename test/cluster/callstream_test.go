package cluster_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/client"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/test/cluster"
)

// streamingService is a client with call streams.
type streamingService struct {
	*client.Client
	// streams counts its attempts to open one, and requests its other requests, except for look-ups of the members.
	streams, requests atomic.Int32
}

// newStreamingService returns a client on the host "service". proxy, unless nil, can change or refuse its requests.
func newStreamingService(
	t *testing.T, c *cluster.Cluster, proxy func(*http.Request) error, addrs ...string,
) *streamingService {
	t.Helper()
	s, transport := new(streamingService), &http.Transport{DialContext: c.Net.Dialer("service")}
	send := roundTrip(func(r *http.Request) (*http.Response, error) {
		switch path.Base(r.URL.Path) {
		case "Stream":
			s.streams.Add(1)
		case "Members":
		default:
			s.requests.Add(1)
		}
		if r = r.Clone(r.Context()); proxy != nil {
			if err := proxy(r); err != nil {
				return nil, err
			}
		}
		return transport.RoundTrip(r)
	})
	for _, m := range c.Members() {
		if len(addrs) == 0 || addrs[0] != "http://balancer:7400" {
			addrs = append(addrs, "http://"+m.Host+":7400")
		}
	}
	var err error
	s.Client, err = client.New(client.Config{
		Addrs: addrs, CallStream: client.CallStreamOn,
		WrapTransport: func(http.RoundTripper) http.RoundTripper { return send },
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close(); transport.CloseIdleConnections() })
	return s
}

// use logs a user in, refreshes the token, and verifies it until it comes from the cache.
func (s *streamingService) use(t *testing.T, user string) string {
	t.Helper()
	token, err := s.Issue(t.Context(), user, nil, client.WithRefresh(0, 0))
	if err == nil {
		token, err = s.Refresh(t.Context(), token.RevealRefresh())
	}
	for hits, end := s.Stats().Hits, time.Now().Add(time.Minute); err == nil && s.Stats().Hits == hits; {
		if _, err = s.Verify(t.Context(), token.Reveal()); time.Now().After(end) {
			err = errors.New("the token is not cached")
		}
		time.Sleep(10 * time.Millisecond)
	}
	if err != nil {
		t.Fatal(err)
	}
	return token.Reveal()
}

func (s *streamingService) losesAtLogout(t *testing.T, c *cluster.Cluster, user string) {
	t.Helper()
	token := s.use(t, user)
	took := logOut(t, c, &v1.RevokeRequest{User: user}).GetTook().AsDuration()
	if _, err := s.Verify(t.Context(), token); !errors.Is(err, client.ErrInvalidToken) || took > promptly {
		t.Errorf("after a logout of %v: %v", took, err)
	}
}

func TestCallsShareAStream(t *testing.T) {
	in(t, func(t *testing.T) {
		c := cluster.New(t, 1, cluster.Options{})
		s := newStreamingService(t, c, nil)
		for i := range 5 {
			s.use(t, fmt.Sprint("user-", i))
		}
		before := s.requests.Load()
		var calls sync.WaitGroup
		for i := range 600 {
			calls.Go(func() {
				user := fmt.Sprint("user-", i)
				token, err := s.Issue(t.Context(), user, map[string]string{"pad": string(bytes.Repeat([]byte("x"), i))})
				if err != nil {
					t.Error(err)
				} else if v, err := s.Verify(t.Context(), token.Reveal()); err != nil || v.User != user {
					t.Errorf("%s: got %v, %v", user, v, err)
				}
			})
		}
		calls.Wait()
		s.losesAtLogout(t, c, "ada")
		if requests := s.requests.Load() - before; requests > 0 || s.streams.Load() != 1 {
			t.Errorf("%d requests and %d streams", requests, s.streams.Load())
		}
		_, err := s.Issue(t.Context(), "ada", nil, client.WithTTL(999*time.Hour))
		if e, ok := errors.AsType[*client.Error](err); !ok || e.Field != "ttl" || e.RequestID == "" {
			t.Errorf("an error lacks its details: %#v", err)
		}
	})
}

// Only the followed node's verdicts can be cached, so a burst must not spill over to the others.
func TestABurstOfNewTokensIsCachedTheFirstTime(t *testing.T) {
	in(t, func(t *testing.T) {
		c := cluster.New(t, 3, cluster.Options{})
		s, tokens := newStreamingService(t, c, nil), make([]string, 1000)
		for i := range tokens {
			tokens[i] = c.Leader().MustIssue(t, fmt.Sprint("user-", i), time.Hour)
		}
		for _, m := range c.Members() {
			c.Net.Delay("service", m.Host, 2*time.Millisecond)
		}
		s.use(t, "ada")
		time.Sleep(time.Second)
		s.use(t, "bob")
		verifyAll := func() (hits uint64) {
			before := s.Stats().Hits
			var calls sync.WaitGroup
			for _, token := range tokens {
				calls.Go(func() {
					if _, err := s.Verify(t.Context(), token); err != nil {
						t.Error(err)
					}
				})
			}
			calls.Wait()
			return s.Stats().Hits - before
		}
		if first, second := verifyAll(), verifyAll(); first != 0 || second != uint64(len(tokens)) {
			t.Errorf("%d and then %d of %d tokens came from the cache", first, second, len(tokens))
		}
	})
}

func TestStreamsOutliveFailures(t *testing.T) {
	for name, fail := range map[string]func(*cluster.Cluster, *cluster.Member){
		"shutdown": func(c *cluster.Cluster, m *cluster.Member) { c.Shutdown(m); c.Restart(m) },
		"crash":    func(c *cluster.Cluster, m *cluster.Member) { c.Kill(m); c.Restart(m) },
		"reset":    func(c *cluster.Cluster, m *cluster.Member) { c.Net.Reset("service", m.Host) },
		"silence": func(c *cluster.Cluster, m *cluster.Member) {
			c.Net.Hold("service", m.Host)
			time.Sleep(5 * time.Second)
			c.Net.Heal()
		},
	} {
		t.Run(name, func(t *testing.T) {
			in(t, func(t *testing.T) {
				c := cluster.New(t, 3, cluster.Options{})
				s := newStreamingService(t, c, nil)
				ctx, stop := context.WithCancel(t.Context())
				var load sync.WaitGroup
				load.Go(func() {
					for ; ctx.Err() == nil; time.Sleep(100 * time.Millisecond) {
						if _, err := s.Issue(t.Context(), "bob", nil); err != nil {
							t.Error(err)
						}
					}
				})
				for _, m := range c.Members() {
					s.use(t, "eve")
					fail(c, m)
					time.Sleep(10 * time.Second)
				}
				s.use(t, "eve")
				before := s.requests.Load()
				time.Sleep(2 * time.Second)
				stop()
				load.Wait()
				if requests := s.requests.Load() - before; requests > 5 {
					t.Errorf("%d requests did not use a stream", requests)
				}
				s.losesAtLogout(t, c, "ada")
			})
		})
	}
}

func TestAHungStreamDoesNotDelayAShutdown(t *testing.T) {
	in(t, func(t *testing.T) {
		c := cluster.New(t, 1, cluster.Options{})
		s, m := newStreamingService(t, c, nil), c.Leader()
		s.use(t, "ada")
		time.Sleep(20 * time.Second) // the idle client returns its lease, and keeps its stream
		c.Net.Hold("service", m.Host)
		begun := time.Now()
		if c.Shutdown(m); time.Since(begun) > time.Second {
			t.Errorf("the shutdown took %v", time.Since(begun))
		}
	})
}

func TestAStreamGivesACacheBehindARoundRobinBalancer(t *testing.T) {
	in(t, func(t *testing.T) {
		c := cluster.New(t, 3, cluster.Options{})
		var turn atomic.Int32
		s := newStreamingService(t, c, func(r *http.Request) error {
			if r.URL.Hostname() != "balancer" {
				return errors.New("the nodes are not reachable directly")
			}
			r.URL.Host, r.Host = c.Members()[turn.Add(1)%3].Host+":7400", ""
			return nil
		}, "http://balancer:7400")
		for i := range 5 {
			s.losesAtLogout(t, c, fmt.Sprint("user-", i))
			time.Sleep(2 * time.Second)
		}
	})
}

func TestCallsAreRequestsWhereNoStreamOpens(t *testing.T) {
	for name, proxy := range map[string]func(*http.Request) error{
		"an old node": func(r *http.Request) error { r.URL.Path += "OfTheFuture"; return nil },
		"a buffering proxy": func(r *http.Request) error {
			_, err := io.ReadAll(r.Body)
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			in(t, func(t *testing.T) {
				c := cluster.New(t, 1, cluster.Options{})
				s := newStreamingService(t, c, func(r *http.Request) error {
					if path.Base(r.URL.Path) == "Stream" {
						return proxy(r)
					}
					return nil
				})
				for i := range 60 {
					s.losesAtLogout(t, c, fmt.Sprint("user-", i))
					time.Sleep(time.Second)
				}
				if n := s.streams.Load(); n < 2 || n > 8 {
					t.Errorf("%d attempts to open a stream in a minute", n)
				}
			})
		})
	}
}
