package rpcclient_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"connectrpc.com/connect"

	"github.com/keyquorum/keyquorum/internal/rpcclient"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1/keyquorumv1connect"
)

func TestNodesInTheOwnRegionArePreferred(t *testing.T) {
	withNodes(t, 4, func(t *testing.T, f *testCluster) {
		f.nodes[2].region, f.nodes[3].region = "west", "west"
		f.setMembers(f.nodes...)
		c := f.client(rpcclient.WithRegion("west"))
		stop := f.load(c)
		rest(2 * time.Second)
		f.resetCounts()
		rest(10 * time.Second)
		if far := f.nodes[0].verifyCount() + f.nodes[1].verifyCount(); far != 0 {
			t.Errorf("nodes in another region were asked %d times", far)
		}
		f.nodes[2].kill()
		f.nodes[3].kill()
		rest(5 * time.Second)
		if far := f.nodes[0].verifyCount() + f.nodes[1].verifyCount(); far == 0 {
			t.Error("nodes in another region were not asked, although none of the own region was left")
		}
		f.nodes[2].start()
		rest(40 * time.Second)
		f.resetCounts()
		rest(5 * time.Second)
		stop()
		if far := f.nodes[0].verifyCount() + f.nodes[1].verifyCount(); far != 0 {
			t.Errorf("nodes in another region were asked %d times after a node of the own region was back", far)
		}
	})
}

func TestAFailingNodeIsEjectedAndReturns(t *testing.T) {
	withNodes(t, 3, func(t *testing.T, f *testCluster) {
		c := f.client()
		stop := f.load(c)
		rest(2 * time.Second)
		f.nodes[1].fail(refusal(t, connect.CodeUnavailable, "this node is behind"))
		rest(time.Second)
		f.resetCounts()
		rest(28 * time.Second)
		// After each probe, one call tries the node and fails, however many callers there are. The ejections get longer: 1, 2, 4,
		// 8, 16 s, or half of that.
		if n := f.nodes[1].verifyCount(); n > 8 {
			t.Errorf("the failing node was asked %d times in 28 s, of about 3580 calls", n)
		}
		f.nodes[1].fail(nil)
		rest(31 * time.Second)
		f.resetCounts()
		rest(10 * time.Second)
		stop()
		if mine, other := f.nodes[1].verifyCount(), f.nodes[0].verifyCount(); mine*3 < other {
			t.Errorf("the node that came back was asked %d times, another %d times", mine, other)
		}
	})
}

// While there is no leader, a node cannot verify a forged token whose revision is ahead of its state. It still verifies all other
// tokens, so it must not be ejected for that.
func TestATokenAheadOfANodesStateDoesNotEjectIt(t *testing.T) {
	withNodes(t, 3, func(t *testing.T, f *testCluster) {
		c := f.client()
		stop := f.load(c)
		rest(2 * time.Second)
		stop()
		f.resetCounts()
		f.nodes[1].fail(refusal(t, connect.CodeUnavailable, "the token is ahead of this node's state", &v1.Unavailable{Reason: v1.Unavailable_TOKEN_AHEAD}))
		for range 1000 {
			_, _ = c.Verify(t.Context(), &v1.VerifyRequest{Token: "ahead"}) // this fails if no other node can be asked
			rest(10 * time.Millisecond)
		}
		if mine, other := f.nodes[1].verifyCount(), f.nodes[0].verifyCount(); mine*3 < other {
			t.Errorf("the node was asked %d times, another %d times", mine, other)
		}
	})
}

func TestADeadNodeIsProbedWithoutCallersRequests(t *testing.T) {
	withNodes(t, 3, func(t *testing.T, f *testCluster) {
		var paid atomic.Int32
		c := f.client(rpcclient.WithInterceptors(connect.UnaryInterceptorFunc(func(next connect.UnaryFunc) connect.UnaryFunc {
			return func(ctx context.Context, req connect.AnyRequest) (connect.AnyResponse, error) {
				if req.Peer().Addr == "n2:7400" && req.Spec().Procedure == keyquorumv1connect.TokenServiceVerifyProcedure {
					paid.Add(1)
				}
				return next(ctx, req)
			}
		})))
		stop := f.load(c)
		rest(time.Second)
		f.nodes[1].kill()
		rest(2 * time.Second)
		paid.Store(0)
		rest(30 * time.Second)
		stop()
		if n := paid.Load(); n != 0 {
			t.Errorf("%d verifications went to the dead node first", n)
		}
	})
}

func TestIfAllNodesFailTheyAreStillTried(t *testing.T) {
	withNodes(t, 2, func(t *testing.T, f *testCluster) {
		c := f.client()
		for _, n := range f.nodes {
			n.kill()
		}
		begun := time.Now()
		if _, err := c.Verify(t.Context(), &v1.VerifyRequest{Token: "good"}); !errors.Is(err, rpcclient.ErrUnavailable) {
			t.Fatal(err)
		}
		if took := time.Since(begun); took > time.Second {
			t.Errorf("the call failed only after %v", took)
		}
		f.nodes[1].start()
		verify(t, c)
	})
}

func TestWritesGoToTheLeader(t *testing.T) {
	withNodes(t, 3, func(t *testing.T, f *testCluster) {
		c := f.client()
		verify(t, c)
		rest(time.Second)
		issue := func(want *testNode) {
			t.Helper()
			for range 10 {
				if res, err := c.Issue(t.Context(), &v1.IssueRequest{User: "alice"}); err != nil || res.GetToken() != want.host {
					t.Fatalf("issued by %q, want %s: %v", res.GetToken(), want.host, err)
				}
			}
		}
		issue(f.nodes[0])
		f.setMembers(f.nodes[2], f.nodes[0], f.nodes[1])
		rest(10 * time.Second)
		issue(f.nodes[2])
		f.nodes[2].kill()
		if _, err := c.Issue(t.Context(), &v1.IssueRequest{User: "alice"}); err != nil {
			t.Errorf("after the leader has stopped: %v", err)
		}
	})
}

func TestWritesReachTheLeaderIfOneNodeDoesNotKnowIt(t *testing.T) {
	withNodes(t, 3, func(t *testing.T, f *testCluster) {
		cutOff := f.nodes[2]
		cutOff.region = "west"
		f.setMembers(f.nodes...)
		cutOff.setAnswer(&v1.MembersResponse{Members: f.members.GetMembers()})
		c := f.client(rpcclient.WithRegion("west"))
		verify(t, c)
		rest(2 * time.Second)
		for range 30 {
			rest(time.Second)
			if res, err := c.Rotate(t.Context(), &v1.RotateRequest{User: "alice"}); err != nil || res.GetKeyId() != f.nodes[0].host {
				t.Errorf("rotated by %q, want the leader: %v", res.GetKeyId(), err)
			}
		}
	})
}

func TestInitGoesToTheFirstAddressOnly(t *testing.T) {
	withNodes(t, 3, func(t *testing.T, f *testCluster) {
		c := f.client()
		verify(t, c)
		rest(time.Second)
		f.nodes[0].kill()
		if _, err := c.Init(t.Context(), &v1.InitRequest{}); !errors.Is(err, rpcclient.ErrUnavailable) {
			t.Errorf("%v, want %v", err, rpcclient.ErrUnavailable)
		}
	})
}
