package rpcclient_test

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptrace"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"connectrpc.com/connect"

	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

func (s *testNode) refuse(why error, reason v1.Unavailable_Reason) {
	s.fail(refusal(s.cluster.t, connect.CodeUnavailable, why.Error(), &v1.Unavailable{Reason: reason}))
}

// timed returns how long a call of the method takes, and its error.
func timed(ctx context.Context, c *rpcclient.Client, method string) (time.Duration, error) {
	begun := time.Now()
	err := methods[method](ctx, c)
	return time.Since(begun), err
}

func TestCallsWaitForANodeThatRestarts(t *testing.T) {
	for _, nodes := range []int{1, 3} { // the others stay down
		withNodes(t, nodes, func(t *testing.T, f *testCluster) {
			c, n := f.clientOf(f.nodes, rpcclient.WithRetryBudget(0, 0)), f.nodes[0]
			verify(t, c)
			for _, other := range f.nodes[1:] {
				other.kill()
			}
			var all sync.WaitGroup
			for i := range 60 {
				all.Go(func() {
					rest(time.Duration(i) * 100 * time.Millisecond)
					if _, err := timed(t.Context(), c, []string{"Verify", "Issue", "Revoke"}[i%3]); err != nil {
						t.Errorf("%d nodes, call %d: %v", nodes, i, err)
					}
				})
			}
			n.refuse(fault.ErrShuttingDown, v1.Unavailable_BUSY)
			rest(2 * time.Second)
			n.kill()
			rest(2 * time.Second)
			n.refuse(fault.ErrStale, v1.Unavailable_CUT_OFF)
			n.start()
			rest(time.Second)
			n.refuse(fault.ErrTimeUnknown, v1.Unavailable_BUSY)
			rest(time.Second)
			n.fail(nil)
			back := time.Now()
			if all.Wait(); time.Since(back) > time.Second {
				t.Errorf("%d nodes: the last call ended %v after the restart", nodes, time.Since(back))
			}
		})
	}
}

func TestANewClientWaitsForTheOnlyNodeToStart(t *testing.T) {
	withNodes(t, 1, func(t *testing.T, f *testCluster) {
		f.nodes[0].refuse(fault.ErrStale, v1.Unavailable_CUT_OFF)
		time.AfterFunc(5*time.Second, func() { f.nodes[0].fail(nil) })
		verify(t, f.client())
	})
}

func TestOnlyWhatIsSafeIsSentAgainAfterARestart(t *testing.T) {
	for _, test := range []struct {
		method string
		back   bool
		want   error
	}{
		{"Verify", true, nil},
		{"Revoke", true, nil},
		{"Revoke", false, rpcclient.ErrOutcomeUnknown},
		{"Rotate", true, rpcclient.ErrOutcomeUnknown},
	} {
		withNodes(t, 1, func(t *testing.T, f *testCluster) {
			var held atomic.Bool
			f.intercept = func(_ http.ResponseWriter, r *http.Request) bool {
				if !strings.HasSuffix(r.URL.Path, test.method) || held.Swap(true) {
					return false
				}
				rest(time.Second)
				panic(http.ErrAbortHandler)
			}
			c := f.client()
			rest(time.Second)
			if err := methods["Issue"](t.Context(), c); err != nil {
				t.Fatal(err)
			}
			var all sync.WaitGroup
			all.Go(func() {
				if err := methods[test.method](t.Context(), c); !errors.Is(err, test.want) {
					t.Errorf("%+v: %v", test, err)
				}
			})
			rest(500 * time.Millisecond)
			f.nodes[0].kill()
			if rest(3 * time.Second); test.back {
				f.nodes[0].start()
			}
			all.Wait()
		})
	}
}

func TestALastingOutageFailsQuicklyAndEndsAtOnce(t *testing.T) {
	withNodes(t, 1, func(t *testing.T, f *testCluster) {
		c, n := f.client(), f.nodes[0]
		verify(t, c)
		for range 2 {
			n.refuse(fault.ErrShuttingDown, v1.Unavailable_BUSY)
			time.AfterFunc(time.Second, n.kill)
			took, err := timed(t.Context(), c, "Verify")
			if e, _ := errors.AsType[*rpcclient.Error](err); took < 9*time.Second || !errors.Is(err, rpcclient.ErrUnavailable) || e.RequestID != "" {
				t.Errorf("after %v: %v; want the failed connection after the whole wait", took, err)
			}
			for range 10 {
				rest(20 * time.Second)
				if took, err := timed(t.Context(), c, "Issue"); took > 100*time.Millisecond || !errors.Is(err, rpcclient.ErrUnavailable) {
					t.Errorf("later in the outage, after %v: %v", took, err)
				}
			}
			n.fail(nil)
			n.start()
			if took, err := timed(t.Context(), c, "Verify"); took > 100*time.Millisecond || err != nil {
				t.Errorf("with the node back, after %v: %v", took, err)
			}
		}
	})
}

func TestAnOutageThatEndedUnseenIsForgotten(t *testing.T) {
	withNodes(t, 1, func(t *testing.T, f *testCluster) {
		c := f.client()
		verify(t, c)
		f.nodes[0].kill()
		if err := methods["Verify"](t.Context(), c); err == nil {
			t.Fatal("no error")
		}
		rest(2 * time.Minute)
		time.AfterFunc(3*time.Second, f.nodes[0].start)
		verify(t, c)
	})
}

type roundTrip func(*http.Request) (*http.Response, error)

func (f roundTrip) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

// The client knows this error of net/http only by its text, so the test makes net/http produce it.
func TestACallWaitsForANodeThatClosesAnIdleConnectionAsTheCallTakesIt(t *testing.T) {
	withNodes(t, 1, func(t *testing.T, f *testCluster) {
		var armed atomic.Bool
		stop := &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) {
			_ = f.nodes[0].server.Close()
			rest(10 * time.Millisecond)
			time.AfterFunc(3*time.Second, f.nodes[0].start)
		}}
		c := f.client(rpcclient.WithWrapper(func(next http.RoundTripper) http.RoundTripper {
			return roundTrip(func(r *http.Request) (*http.Response, error) {
				if strings.HasSuffix(r.URL.Path, "Verify") && armed.Swap(false) {
					r = r.WithContext(httptrace.WithClientTrace(r.Context(), stop))
				}
				return next.RoundTrip(r)
			})
		}))
		verify(t, c)
		armed.Store(true)
		if took, err := timed(t.Context(), c, "Verify"); err != nil || took < 3*time.Second {
			t.Errorf("after %v: %v", took, err)
		}
		rest(3 * time.Second) // the node starts, even if the call has failed
	})
}

func TestNoCallWaitsForWhatIsNoRestart(t *testing.T) {
	for name, prepare := range map[string]func(*testCluster) *rpcclient.Client{
		"a wrong address": func(f *testCluster) *rpcclient.Client { f.nodes[0].kill(); return f.client() },
		"the command line": func(f *testCluster) *rpcclient.Client {
			c := f.client(rpcclient.InOrder())
			verify(f.t, c)
			f.nodes[0].kill()
			return c
		},
		"a wrapper that refuses": func(f *testCluster) *rpcclient.Client {
			var open atomic.Bool
			c := f.client(rpcclient.WithWrapper(func(next http.RoundTripper) http.RoundTripper {
				return roundTrip(func(r *http.Request) (*http.Response, error) {
					if open.Load() {
						return nil, errors.New("the circuit breaker is open")
					}
					return next.RoundTrip(r)
				})
			}))
			verify(f.t, c)
			open.Store(true)
			return c
		},
		"overload": func(f *testCluster) *rpcclient.Client {
			c := f.client()
			verify(f.t, c)
			f.nodes[0].refuse(fault.ErrOverloaded, v1.Unavailable_BUSY)
			return c
		},
	} {
		withNodes(t, 1, func(t *testing.T, f *testCluster) {
			if took, err := timed(t.Context(), prepare(f), "Verify"); took > time.Second || !errors.Is(err, rpcclient.ErrUnavailable) {
				t.Errorf("%s: after %v: %v", name, took, err)
			}
		})
	}
}

// More calls wait than a lane has slots. They take turns, and so do not flood a node that starts.
func TestWaitingCallsAreLimitedAndTakeTurns(t *testing.T) {
	withNodes(t, 1, func(t *testing.T, f *testCluster) {
		const room, calls = 600, 650
		c, n := f.client(), f.nodes[0]
		c.LeaveRoomToWait(room)
		n.refuse(fault.ErrStale, v1.Unavailable_CUT_OFF)
		var failed atomic.Int32
		var all sync.WaitGroup
		for range calls {
			rest(3 * time.Millisecond)
			all.Go(func() {
				if methods["Verify"](t.Context(), c) != nil {
					failed.Add(1)
				}
			})
		}
		rest(time.Second)
		n.verifyCount()
		rest(time.Second)
		if sent := n.verifyCount(); sent > 50 {
			t.Errorf("%d attempts in a second", sent)
		}
		n.fail(nil)
		if all.Wait(); failed.Load() != calls-room {
			t.Errorf("%d of %d calls failed, with room for %d", failed.Load(), calls, room)
		}
	})
}
