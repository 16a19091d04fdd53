package rpcclient_test

import (
	"errors"
	"sync"
	"testing"
	"time"

	"connectrpc.com/connect"

	"github.com/keyquorum/keyquorum/internal/rpcclient"
	"github.com/keyquorum/keyquorum/internal/testkit"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1/keyquorumv1connect"
)

// loseLeader makes all nodes refuse requests and name no leader, until the returned function is called.
func (f *testCluster) loseLeader() (elect func()) {
	members := f.members.GetMembers()
	for _, n := range f.nodes {
		n.setAnswer(&v1.MembersResponse{Members: members})
		n.fail(refusal(f.t, connect.CodeUnavailable, "the cluster has no leader", &v1.Unavailable{Reason: v1.Unavailable_NO_LEADER}))
	}
	return func() {
		for _, n := range f.nodes {
			n.setAnswer(nil)
			n.fail(nil)
		}
	}
}

func TestNoLogInFailsWhileALeaderIsElected(t *testing.T) {
	testkit.Full(t)
	for name, opts := range map[string][]rpcclient.Option{"": nil, "without discovery": {rpcclient.WithoutDiscovery()}} {
		withNodes(t, 3, func(t *testing.T, f *testCluster) {
			c := f.clientOf(f.nodes, opts...)
			verify(t, c)
			rest(time.Second)
			elect := f.loseLeader()
			for _, n := range f.nodes {
				n.calls.Store(0)
				n.counter(keyquorumv1connect.ClusterServiceMembersProcedure).Store(0)
			}
			time.AfterFunc(7800*time.Millisecond, elect)
			const calls = 600
			var all sync.WaitGroup
			for i := range calls {
				all.Go(func() {
					rest(time.Duration(i) * 13 * time.Millisecond)
					if _, err := c.Issue(t.Context(), &v1.IssueRequest{User: "alice"}); err != nil {
						t.Errorf("%s: issue, %d ms after the leader was lost: %v", name, 13*i, err)
					}
				})
			}
			all.Wait()
			var sent, looked int32
			for _, n := range f.nodes {
				sent += n.calls.Load()
				looked += n.counter(keyquorumv1connect.ClusterServiceMembersProcedure).Load()
			}
			if opts == nil && (sent > 3*calls || looked > 120) {
				t.Errorf("%d calls were sent %d times, and the members were requested %d times", calls, sent, looked)
			}
		})
	}
}

// A call without a deadline must end too.
func TestTheWaitForALeaderHasALimit(t *testing.T) {
	for timeout, want := range map[time.Duration]time.Duration{0: 30 * time.Second, 3 * time.Second: 3 * time.Second} {
		withNodes(t, 3, func(t *testing.T, f *testCluster) {
			defer f.loseLeader()()
			begun := time.Now()
			_, err := f.client(rpcclient.WithTimeout(timeout)).Revoke(t.Context(), &v1.RevokeRequest{User: "alice"})
			if took := time.Since(begun); !errors.Is(err, rpcclient.ErrUnavailable) || took < want-time.Second || took > want+time.Second {
				t.Errorf("timeout %v: %v, after %v", timeout, err, took)
			}
		})
	}
}

// A service in an isolated region must answer its own callers quickly, since waiting requests would pile up.
func TestCallsInAnIsolatedRegionFailQuickly(t *testing.T) {
	calls := []string{"Verify", "Issue", "Revoke"}
	for _, region := range []string{"west", ""} {
		for _, known := range []bool{true, false} {
			withNodes(t, 5, func(t *testing.T, f *testCluster) {
				near, far := f.nodes[4], f.nodes[:4]
				near.region = "west"
				f.setMembers(f.nodes...)
				c := f.clientOf(f.nodes, rpcclient.WithRegion(region))
				if known {
					verify(t, c)
					rest(10 * time.Second)
				}
				near.setAnswer(&v1.MembersResponse{Members: f.members.GetMembers()})
				near.fail(refusal(t, connect.CodeUnavailable, "this node's state may be too old", &v1.Unavailable{Reason: v1.Unavailable_CUT_OFF}))
				for _, n := range far {
					n.hang()
				}
				for _, name := range calls {
					go methods[name](t.Context(), c)
				}
				rest(5 * time.Second)
				for range 100 {
					for _, name := range calls {
						begun := time.Now()
						err := methods[name](t.Context(), c)
						if took := time.Since(begun); !errors.Is(err, rpcclient.ErrUnavailable) || took > 10*time.Millisecond {
							t.Errorf("region %q, known %t: %s %v after the cut: %v, after %v", region, known, name, time.Since(begun), err, took)
						}
					}
					rest(100 * time.Millisecond)
				}
				near.fail(nil)
				verify(t, c) // the client notices immediately that the region is back
				near.fail(refusal(t, connect.CodeUnavailable, "this node's state may be too old", &v1.Unavailable{Reason: v1.Unavailable_CUT_OFF}))
				for _, n := range far {
					n.resume()
				}
				rest(1500 * time.Millisecond)
				verify(t, c) // it also notices that the other nodes are reachable
			})
		}
	}
}
