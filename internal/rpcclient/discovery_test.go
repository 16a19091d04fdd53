package rpcclient_test

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"

	"github.com/keyquorum/keyquorum/internal/rpcclient"
	"github.com/keyquorum/keyquorum/internal/testkit"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1/keyquorumv1connect"
)

func TestTheClientFindsAndFollowsTheMembers(t *testing.T) {
	withNodes(t, 3, func(t *testing.T, f *testCluster) {
		c := f.clientOf(f.nodes[:1])
		if got := c.Addresses(); len(got) != 1 {
			t.Errorf("before the first call, the addresses are %v", got)
		}
		verify(t, c)
		rest(time.Second)
		want := []string{"http://n1:7400", "http://n2:7400", "http://n3:7400"}
		if got := c.Addresses(); !slices.Equal(got, want) {
			t.Errorf("the addresses are %v, want %v", got, want)
		}
		f.setMembers(f.nodes[1], f.addNode("n4"))
		rest(10 * time.Second)
		want = []string{"http://n2:7400", "http://n4:7400", "http://n1:7400"} // the configured address comes last
		if got := c.Addresses(); !slices.Equal(got, want) {
			t.Errorf("after the members changed, the addresses are %v, want %v", got, want)
		}
	})
}

func TestAfterAFailureTheMembersAreRequestedImmediately(t *testing.T) {
	withNodes(t, 2, func(t *testing.T, f *testCluster) {
		c := f.client()
		stop := f.load(c)
		rest(time.Second)
		f.setMembers(f.nodes[1], f.addNode("n3"))
		f.nodes[0].kill()
		rest(500 * time.Millisecond)
		stop()
		if got := c.Addresses(); !slices.Contains(got, "http://n3:7400") {
			t.Errorf("half a second after a failure, the addresses are %v", got)
		}
	})
}

// Another node may now have the address of a stopped node, and name only itself as a member.
func TestOneAnswerDoesNotRemoveTheOtherNodes(t *testing.T) {
	testkit.Full(t)
	withNodes(t, 3, func(t *testing.T, f *testCluster) {
		c := f.clientOf(f.nodes)
		stop := f.load(c)
		rest(2 * time.Second)
		f.nodes[1].setAnswer(f.nodes[1].alone(""))
		want := []string{"http://n1:7400", "http://n2:7400", "http://n3:7400"}
		for range 120 {
			rest(time.Second)
			if got := c.Addresses(); !slices.Equal(got, want) {
				t.Fatalf("the addresses are %v, want %v", got, want)
			}
			for _, n := range f.nodes {
				if n.verifyCount() == 0 {
					t.Fatalf("%s was no longer asked", n.host)
				}
			}
		}
		stop()
	})
}

// If a client has learned only of a wrong node, it gets the right members from its configured addresses.
func TestTheConfiguredAddressesAreAskedForTheMembersToo(t *testing.T) {
	withNodes(t, 3, func(t *testing.T, f *testCluster) {
		f.setMembers(f.nodes[2])
		c := f.client()
		verify(t, c)
		rest(time.Second)
		f.setMembers(f.nodes[0], f.nodes[1])
		f.nodes[2].setAnswer(f.nodes[2].alone(""))
		stop := f.load(c)
		rest(20 * time.Second)
		stop()
		if got := c.Addresses(); !slices.Equal(got, []string{"http://n1:7400", "http://n2:7400"}) {
			t.Errorf("the addresses are %v", got)
		}
	})
}

// Behind a load balancer, the client knows the members' addresses and cannot reach them.
func TestMembersThatCannotBeReachedAreNotUsed(t *testing.T) {
	withNodes(t, 3, func(t *testing.T, f *testCluster) {
		f.setMembers(f.nodes[1], f.nodes[2])
		f.nodes[1].hang()
		f.nodes[2].kill()
		c := f.clientOf(f.nodes[:1])
		for range 100 {
			rest(100 * time.Millisecond)
			began := time.Now()
			verify(t, c)
			if _, err := c.Issue(t.Context(), &v1.IssueRequest{User: "alice"}); err != nil {
				t.Error(err)
			}
			if took := time.Since(began); took > 10*time.Millisecond {
				t.Fatalf("the calls took %v", took)
			}
		}
		f.nodes[1].resume()
		rest(10 * time.Second)
		if got := c.Addresses(); !slices.Equal(got, []string{"http://n2:7400", "http://n1:7400"}) {
			t.Errorf("a member can be reached now, and the addresses are %v", got)
		}
	})
}

func TestTheOnlyGivenNodeCanDieEarly(t *testing.T) {
	withNodes(t, 3, func(t *testing.T, f *testCluster) {
		c := f.clientOf(f.nodes[:1])
		verify(t, c)
		rest(100 * time.Millisecond) // the other members have answered, and are first used after the next look-up
		f.nodes[0].kill()
		f.setMembers(f.nodes[1], f.nodes[2])
		rest(time.Minute)
		verify(t, c)
	})
}

// Another cluster's node can be at the address of a member. It refuses this client.
func TestAMemberIsNotUsedBecauseItRefuses(t *testing.T) {
	withNodes(t, 2, func(t *testing.T, f *testCluster) {
		f.intercept = func(_ http.ResponseWriter, r *http.Request) bool {
			if r.Host == "n2:7400" {
				r.URL.Path = keyquorumv1connect.TokenServiceSessionsProcedure
			}
			return false
		}
		f.nodes[1].fail(refusal(t, connect.CodeUnauthenticated, "who are you?"))
		c := f.clientOf(f.nodes[:1])
		for range 100 {
			rest(300 * time.Millisecond)
			verify(t, c)
		}
	})
}

func TestANodeOfAnotherClusterIsNotAskedUntilItReturns(t *testing.T) {
	testkit.Full(t)
	withNodes(t, 3, func(t *testing.T, f *testCluster) {
		f.members.ClusterId = "c-1"
		c := f.clientOf(f.nodes)
		stop := f.load(c)
		rest(2 * time.Second)
		f.nodes[1].setAnswer(f.nodes[1].alone("c-2"))
		rest(40 * time.Second)
		f.resetCounts()
		rest(30 * time.Second)
		if n := f.nodes[1].verifyCount(); n > 3 {
			t.Errorf("another cluster's node was asked %d times", n)
		}
		f.nodes[1].setAnswer(nil)
		rest(40 * time.Second)
		f.resetCounts()
		rest(10 * time.Second)
		stop()
		if mine, other := f.nodes[1].verifyCount(), f.nodes[0].verifyCount(); mine*3 < other {
			t.Errorf("the node that came back was asked %d times, another %d times", mine, other)
		}
	})
}

func TestMembersWithoutAClusterIDAreIgnoredIfTheIDIsKnown(t *testing.T) {
	withNodes(t, 2, func(t *testing.T, f *testCluster) {
		f.members.ClusterId = "c-1"
		c := f.clientOf(f.nodes[:1])
		verify(t, c)
		rest(time.Second)
		f.setMembers(f.nodes[0], f.addNode("n3"))
		rest(20 * time.Second)
		if got := c.Addresses(); slices.Contains(got, "http://n3:7400") {
			t.Errorf("the addresses are %v", got)
		}
	})
}

func TestListsWithTooManyMembersAreIgnored(t *testing.T) {
	for _, c := range []struct{ members, text, believed int }{
		{256, 200, 256}, {257, 200, 0}, {20000, 200, 0}, {256, 8 << 10, 0},
	} {
		withNodes(t, 1, func(t *testing.T, f *testCluster) {
			ownAnswer, text := &v1.MembersResponse{LeaderId: "id-0"}, strings.Repeat("x", 200)
			for i := range c.members {
				ownAnswer.Members = append(ownAnswer.Members, &v1.Member{
					NodeId: fmt.Sprintf("id-%d", i), RpcAddress: fmt.Sprintf("%s-%d:1", text, i), RaftAddress: text, Region: text,
					Name: strings.Repeat("x", c.text), Role: v1.Member_VOTER,
				})
			}
			f.nodes[0].setAnswer(ownAnswer)
			app := f.client()
			verify(t, app)
			rest(time.Second)
			if got := app.Unreached(); got != c.believed {
				t.Errorf("of %d members with names of %d bytes, the client has %d, want %d", c.members, c.text, got, c.believed)
			}
		})
	}
}

func TestAnAbsentMemberIsNotAsked(t *testing.T) {
	withNodes(t, 3, func(t *testing.T, f *testCluster) {
		f.members.Members[2].Role = v1.Member_ABSENT
		c := f.client()
		verify(t, c)
		rest(time.Second)
		if got := c.Addresses(); slices.Contains(got, "http://n3:7400") {
			t.Errorf("the addresses are %v", got)
		}
	})
}

func TestARemovedNodeIsNotProbed(t *testing.T) {
	testkit.Full(t)
	withNodes(t, 3, func(t *testing.T, f *testCluster) {
		stop := f.load(f.clientOf(f.nodes[:1]))
		rest(time.Second)
		f.nodes[1].kill()
		rest(2 * time.Second)
		f.setMembers(f.nodes[0], f.nodes[2])
		rest(40 * time.Second)
		f.nodes[1].start()
		asked := f.nodes[1].counter(keyquorumv1connect.ClusterServiceMembersProcedure)
		asked.Store(0)
		rest(time.Minute)
		stop()
		if n := asked.Load(); n != 0 {
			t.Errorf("it was probed %d times", n)
		}
	})
}

// Otherwise, all services that start at the same time would begin with the same node.
func TestNewClientsBeginWithARandomNode(t *testing.T) {
	withNodes(t, 3, func(t *testing.T, f *testCluster) {
		for range 90 {
			verify(t, f.clientOf(f.nodes, rpcclient.WithoutDiscovery()))
		}
		for _, n := range f.nodes {
			if got := n.verifyCount(); got < 10 {
				t.Errorf("only %d of 90 began with %s", got, n.host)
			}
		}
	})
}

func TestWithoutDiscoveryOnlyTheConfiguredNodesAreAsked(t *testing.T) {
	withNodes(t, 3, func(t *testing.T, f *testCluster) {
		stop := f.load(f.client(rpcclient.WithoutDiscovery()))
		rest(20 * time.Second)
		stop()
		if n := f.nodes[2].verifyCount(); n != 0 {
			t.Errorf("a node that is not configured was asked %d times", n)
		}
		if f.nodes[0].verifyCount() == 0 || f.nodes[1].verifyCount() == 0 {
			t.Error("not all configured nodes were asked")
		}
	})
}
