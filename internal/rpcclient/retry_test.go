package rpcclient_test

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"connectrpc.com/connect"

	"github.com/keyquorum/keyquorum/internal/rpcclient"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// A load balancer answers 503. The leader, which cannot be reached, is no reason to try again at once.
func TestRetriesBehindALoadBalancerAreLimited(t *testing.T) {
	withNodes(t, 2, func(t *testing.T, f *testCluster) {
		f.setMembers(f.nodes[1])
		f.nodes[1].kill()
		var asked atomic.Int32
		f.intercept = func(w http.ResponseWriter, r *http.Request) bool {
			if strings.HasSuffix(r.URL.Path, "/Members") {
				return false
			}
			asked.Add(1)
			w.WriteHeader(http.StatusServiceUnavailable)
			return true
		}
		c := f.clientOf(f.nodes[:1])
		_, _ = c.Verify(t.Context(), &v1.VerifyRequest{Token: "good"})
		rest(10 * time.Second)
		asked.Store(0)
		if _, err := c.Issue(t.Context(), &v1.IssueRequest{User: "alice"}); !errors.Is(err, rpcclient.ErrUnavailable) || asked.Load() > 10 {
			t.Errorf("%d requests, then %v", asked.Load(), err)
		}
	})
}

func TestAWriteWaitsForALeaderToBeElected(t *testing.T) {
	withNodes(t, 3, func(t *testing.T, f *testCluster) {
		for _, n := range f.nodes {
			n.fail(refusal(t, connect.CodeUnavailable, "the cluster has no leader"))
		}
		time.AfterFunc(time.Second, func() {
			for _, n := range f.nodes {
				n.fail(nil)
			}
		})
		if _, err := f.client().Issue(t.Context(), &v1.IssueRequest{User: "alice"}); err != nil {
			t.Error(err)
		}
	})
}

// Two nodes have just been restarted, and the third one is shutting down.
func TestAWriteReachesNodesThatWereRestartedAMomentAgo(t *testing.T) {
	withNodes(t, 3, func(t *testing.T, f *testCluster) {
		c := f.clientOf(f.nodes)
		verify(t, c)
		rest(time.Second)
		f.nodes[2].fail(refusal(t, connect.CodeUnavailable, "this node is shutting down", &v1.Unavailable{Reason: v1.Unavailable_BUSY}))
		for _, n := range f.nodes[:2] {
			n.kill()
		}
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		if _, err := c.Issue(ctx, &v1.IssueRequest{User: "alice"}); err == nil {
			t.Fatal("a node has answered")
		}
		for _, n := range f.nodes[:2] {
			n.start()
		}
		if _, err := c.Issue(t.Context(), &v1.IssueRequest{User: "alice"}); err != nil {
			t.Error(err)
		}
	})
}

func TestTheClientWaitsUntilRetryAt(t *testing.T) {
	withNodes(t, 1, func(t *testing.T, f *testCluster) {
		free := time.Now().Add(3 * time.Second)
		f.nodes[0].fail(refusal(t, connect.CodeUnavailable, "not now", &v1.RetryAt{Time: timestamp(free)}))
		time.AfterFunc(2*time.Second, func() { f.nodes[0].fail(nil) })
		c := f.client()
		if _, err := c.Issue(t.Context(), &v1.IssueRequest{User: "alice"}); err != nil || time.Now().Before(free) {
			t.Errorf("%v before RetryAt: %v", time.Until(free), err)
		}
		f.nodes[0].fail(refusal(t, connect.CodeUnavailable, "not now", &v1.RetryAt{Time: timestamp(time.Now().Add(time.Hour))}))
		begun := time.Now()
		_, err := c.Issue(t.Context(), &v1.IssueRequest{User: "alice"})
		if took := time.Since(begun); !errors.Is(err, rpcclient.ErrUnavailable) || took > time.Second {
			t.Errorf("the client waited although RetryAt is after the deadline: %v, %v", took, err)
		}
	})
}

// If a node says when a limit ends, nothing was done yet, so every call may be repeated at that time.
func TestTheClientWaitsUntilALimitEnds(t *testing.T) {
	for name, call := range methods {
		withNodes(t, 1, func(t *testing.T, f *testCluster) {
			limit := func(until time.Duration) {
				f.nodes[0].fail(refusal(t, connect.CodeResourceExhausted, "too many requests", &v1.RetryAt{Time: timestamp(time.Now().Add(until))}))
			}
			if name == "Members" {
				return // testCluster answers it
			}
			free := time.Now().Add(3 * time.Second)
			limit(3 * time.Second)
			time.AfterFunc(2*time.Second, func() { f.nodes[0].fail(nil) })
			c := f.client()
			if err := call(t.Context(), c); err != nil || time.Now().Before(free) {
				t.Errorf("%s: %v before RetryAt: %v", name, time.Until(free), err)
			}
			limit(time.Hour)
			begun := time.Now()
			if err := call(t.Context(), c); !errors.Is(err, rpcclient.ErrResourceExhausted) || time.Since(begun) > time.Second {
				t.Errorf("%s: the client waited although RetryAt is after the deadline: %v, %v", name, time.Since(begun), err)
			}
			f.nodes[0].fail(refusal(t, connect.CodeResourceExhausted, "too long"))
			f.resetCounts()
			if err := call(t.Context(), c); !errors.Is(err, rpcclient.ErrResourceExhausted) || f.nodes[0].verifyCount() > 1 {
				t.Errorf("%s: the call was repeated although RetryAt is missing: %v", name, err)
			}
		})
	}
}

func TestALimitOfAllNodesEndsInAnError(t *testing.T) {
	withNodes(t, 3, func(t *testing.T, f *testCluster) {
		for _, n := range f.nodes {
			n.fail(refusal(t, connect.CodeResourceExhausted, "too many requests", &v1.RetryAt{Time: timestamp(time.Now().Add(time.Second))}))
		}
		if err := methods["Verify"](t.Context(), f.client()); !errors.Is(err, rpcclient.ErrResourceExhausted) {
			t.Error(err)
		}
		if n := f.nodes[0].verifyCount() + f.nodes[1].verifyCount() + f.nodes[2].verifyCount(); n > 8 {
			t.Errorf("the request was sent %d times", n)
		}
	})
}

// If the cluster is in trouble, its clients must not multiply its load.
func TestTheRetryBudgetLimitsRepeatedRequests(t *testing.T) {
	withNodes(t, 3, func(t *testing.T, f *testCluster) {
		for _, n := range f.nodes {
			n.fail(refusal(t, connect.CodeUnavailable, "the cluster has no leader"))
		}
		c := f.client(rpcclient.WithRetryBudget(0.2, 1), rpcclient.WithoutDiscovery())
		const calls = 500
		for range calls {
			if _, err := c.Issue(t.Context(), &v1.IssueRequest{User: "alice"}); !errors.Is(err, rpcclient.ErrUnavailable) {
				t.Fatal(err)
			}
			rest(10 * time.Millisecond)
		}
		var sent int
		for _, n := range f.nodes {
			sent += int(n.calls.Load())
		}
		// The budget allows 0.2 retries for each call, ten from the start, and one for each second.
		elapsed := 0.01*calls + 10 // the pauses between calls, and the first backoffs
		if most := calls + int(0.2*calls+10+elapsed); sent > most || sent < calls+10 {
			t.Errorf("%d requests were sent for %d calls, want at most %d", sent, calls, most)
		}
	})
}

func TestWithoutABudgetNothingIsRepeated(t *testing.T) {
	withNodes(t, 2, func(t *testing.T, f *testCluster) {
		for _, n := range f.nodes {
			n.fail(refusal(t, connect.CodeUnavailable, "this node is behind"))
		}
		c := f.client(rpcclient.WithRetryBudget(0, 0))
		if _, err := c.Verify(t.Context(), &v1.VerifyRequest{Token: "good"}); !errors.Is(err, rpcclient.ErrUnavailable) {
			t.Error(err)
		}
		if n := f.nodes[0].verifyCount() + f.nodes[1].verifyCount(); n != 1 {
			t.Errorf("the request was sent %d times", n)
		}
	})
}

// A gateway's refusal may not come from the cluster, so other addresses are asked. But the same gateway is not asked again.
func TestAGatewaysRefusalIsNotRepeated(t *testing.T) {
	withNodes(t, 1, func(t *testing.T, f *testCluster) {
		var asked atomic.Int32
		l, err := f.net.Listen("gateway:7400")
		if err != nil {
			t.Fatal(err)
		}
		s := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			asked.Add(1)
			w.WriteHeader(http.StatusUnauthorized)
		})}
		go s.Serve(l)
		defer s.Close()
		c := f.clientOf([]*testNode{{host: "gateway"}}, rpcclient.WithoutDiscovery())
		if _, err := c.Verify(t.Context(), &v1.VerifyRequest{Token: "good"}); !errors.Is(err, rpcclient.ErrUnauthenticated) || asked.Load() != 1 {
			t.Errorf("%v, after %d requests", err, asked.Load())
		}
	})
}

func TestUnusedRetryBudgetExpires(t *testing.T) {
	withNodes(t, 2, func(t *testing.T, f *testCluster) {
		c := f.client(rpcclient.WithRetryBudget(0.2, 0), rpcclient.WithoutDiscovery())
		for range 500 {
			verify(t, c)
		}
		rest(2 * time.Minute)
		f.resetCounts()
		for _, n := range f.nodes {
			n.fail(refusal(t, connect.CodeUnavailable, "this node is behind"))
		}
		for range 4 {
			if _, err := c.Verify(t.Context(), &v1.VerifyRequest{Token: "good"}); !errors.Is(err, rpcclient.ErrUnavailable) {
				t.Error(err)
			}
		}
		if n := f.nodes[0].verifyCount() + f.nodes[1].verifyCount(); n != 4 {
			t.Errorf("4 calls were sent %d times, with the budget of calls two minutes earlier", n)
		}
	})
}

func TestRefusedRequestsAreNotRepeated(t *testing.T) {
	for _, code := range []connect.Code{connect.CodeInvalidArgument, connect.CodeNotFound, connect.CodePermissionDenied, connect.CodeUnauthenticated} {
		withNodes(t, 3, func(t *testing.T, f *testCluster) {
			for _, n := range f.nodes {
				n.fail(refusal(t, code, "no", &v1.RetryAt{Time: timestamp(time.Now().Add(time.Second))}))
			}
			if err := methods["Verify"](t.Context(), f.client()); err == nil {
				t.Error("no error")
			}
			if n := f.nodes[0].verifyCount() + f.nodes[1].verifyCount() + f.nodes[2].verifyCount(); n != 1 {
				t.Errorf("%s: the request was sent %d times", code, n)
			}
		})
	}
}

func TestRotateIsNotRepeatedIfItsOutcomeIsUnknown(t *testing.T) {
	for name, call := range methods {
		withNodes(t, 2, func(t *testing.T, f *testCluster) {
			for _, n := range f.nodes {
				n.fail(refusal(t, connect.CodeUnknown, "leadership was lost", &v1.OutcomeUnknown{}))
			}
			if name == "Members" {
				return // testCluster answers it
			}
			if err := call(t.Context(), f.client(rpcclient.WithoutDiscovery())); err == nil {
				t.Fatal("no error")
			}
			sent := f.nodes[0].calls.Load() + f.nodes[1].calls.Load()
			if (name == once) != (sent == 1) {
				t.Errorf("%s was sent %d times", name, sent)
			}
		})
	}
}

func TestHangingNodesLeaveTimeForOthers(t *testing.T) {
	withNodes(t, 3, func(t *testing.T, f *testCluster) {
		c := f.client()
		for range 20 {
			verify(t, c)
		}
		rest(time.Second)
		f.nodes[0].hang()
		f.nodes[1].hang()
		defer f.nodes[0].resume()
		defer f.nodes[1].resume()
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		if _, err := c.Verify(ctx, &v1.VerifyRequest{Token: "good"}); err != nil {
			t.Error(err)
		}
	})
}

// Requests that time out do not count as measured latencies. Otherwise, a node that does not answer would get longer timeouts.
func TestTimeoutsDoNotMakeLaterTimeoutsLonger(t *testing.T) {
	withNodes(t, 2, func(t *testing.T, f *testCluster) {
		c := f.client(rpcclient.WithoutDiscovery())
		free := time.Now().Add(2 * time.Second)
		for _, n := range f.nodes {
			n.stall = func(ctx context.Context) {
				if time.Now().Before(free) {
					<-ctx.Done()
				}
			}
		}
		verify(t, c)
		if late := time.Since(free); late > time.Second {
			t.Errorf("the answer came %v after the nodes began to answer", late)
		}
	})
}

// Revoke waits up to 25 s for nodes that do not answer. The client must neither cancel nor repeat the request, and must not treat
// the leader as slow.
func TestARevocationMayTakeLong(t *testing.T) {
	withNodes(t, 3, func(t *testing.T, f *testCluster) {
		for _, opts := range [][]rpcclient.Option{nil, {rpcclient.InOrder()}} {
			c := f.client(opts...)
			var sent int32
			for _, n := range f.nodes {
				sent -= n.calls.Load()
				n.stall = func(context.Context) { rest(25 * time.Second) }
			}
			err := revoke(t.Context(), c)
			for _, n := range f.nodes {
				sent += n.calls.Load()
				n.stall = nil
			}
			if err != nil || sent != 1 {
				t.Errorf("%v; the request was sent %d times", err, sent)
			}
		}
		c := f.client(rpcclient.WithTimeout(3 * time.Second))
		for _, n := range f.nodes {
			n.stall = func(context.Context) { rest(10 * time.Second) }
		}
		start := time.Now()
		if _, err := c.Revoke(t.Context(), &v1.RevokeRequest{User: "alice"}); !errors.Is(err, rpcclient.ErrOutcomeUnknown) || time.Since(start) != 3*time.Second {
			t.Errorf("with WithTimeout: %v after %v", err, time.Since(start))
		}
		rest(10 * time.Second)
	})
}

func TestASlowWriteIsNotRepeated(t *testing.T) {
	withNodes(t, 2, func(t *testing.T, f *testCluster) {
		for _, n := range f.nodes {
			n.stall = func(context.Context) { rest(4 * time.Second) }
		}
		res, err := f.client().UpdateSettings(t.Context(), &v1.UpdateSettingsRequest{Order: 1})
		sent := f.nodes[0].calls.Load() + f.nodes[1].calls.Load()
		if err != nil || sent != 1 {
			t.Errorf("%v, %v; the request was sent %d times", res, err, sent)
		}
	})
}
