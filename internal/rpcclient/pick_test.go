package rpcclient

import (
	"context"
	"errors"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// serve makes a node take some time for calls that begin together.
func (h *health) serve(calls int, k kind, o outcome, took time.Duration) {
	for range calls {
		h.begin(time.Now())
	}
	time.Sleep(took)
	for range calls {
		h.end(k, o, took)
	}
}

// The node changes between silent and responsive while it is being picked, as when an answer arrives after a timeout.
func TestANodeIsPickedWhileItsHealthChanges(t *testing.T) {
	only := new(node)
	nodes := newRoster([]*node{only})
	var changes sync.WaitGroup
	var done atomic.Bool
	defer changes.Wait()
	defer done.Store(true)
	changes.Go(func() {
		for !done.Load() {
			for _, o := range []outcome{unanswered, healthy} {
				only.beginAnyway()
				only.end(write, o, 0)
			}
		}
	})
	for i := range 100_000 {
		if nodes.pick(write, nil, false, nil) == nil {
			t.Fatalf("pick %d found no node", i)
		}
	}
}

func TestACallThatAskedNoNodeFails(t *testing.T) {
	c, err := New([]string{"127.0.0.1:1"}, WithoutDiscovery())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	c.roster.Store(newRoster(nil))
	if res, err := c.Revoke(t.Context(), &v1.RevokeRequest{User: "ada"}); !errors.Is(err, ErrUnavailable) {
		t.Errorf("%v, %v; want %v", res, err, ErrUnavailable)
	}
}

func TestNewAddressesDuringALookUpLeaveANodeToAsk(t *testing.T) {
	refuse := func(context.Context, string, string) (net.Conn, error) { return nil, net.ErrClosed }
	c, err := New([]string{"balancer"}, WithoutDiscovery(), WithDialer(refuse))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	found := c.membership(c.roster.Load().all[0], &v1.MembersResponse{Members: []*v1.Member{{RpcAddress: "n1:7400", Role: v1.Member_VOTER}}})
	if err := c.SetAddresses([]string{"n1"}); err != nil {
		t.Fatal(err)
	}
	if c.use(found); !slices.Equal(c.Addresses(), []string{"http://n1:7400"}) {
		t.Errorf("the addresses are %v", c.Addresses())
	}
}

// Only the followed node's verdicts can be cached, so it takes more than a pause to send verifications elsewhere.
func TestVerificationsStayAtTheFollowedNodeWhileItKeepsUp(t *testing.T) {
	const fast, slow = time.Millisecond, 100 * time.Millisecond
	answers := func(times ...time.Duration) func(*node) {
		return func(n *node) {
			for _, took := range times {
				n.serve(1, quick, healthy, took)
			}
		}
	}
	for name, c := range map[string]struct {
		past  func(*node)
		stays bool
	}{
		"after a pause":        {func(n *node) { n.serve(8, quick, healthy, slow) }, true},
		"after several pauses": {answers(slow, slow, fast, slow), true},
		"while it is slow":     {answers(fast, slow, slow, slow), false},
		"while short calls time out": {func(n *node) {
			for range 3 {
				n.serve(1, quick, unclear, 20*fast)
			}
		}, false},
		"while it answers only other calls": {func(n *node) {
			n.begin(time.Now())
			n.serve(1, write, healthy, slow)
		}, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			followed, other := new(node), new(node)
			other.serve(1, quick, healthy, fast)
			c.past(followed)
			picked := newRoster([]*node{followed, other}).pick(quick, nil, false, followed)
			if stays := picked == followed; stays != c.stays {
				t.Errorf("%s: the followed node is asked: %t", name, stays)
			}
		})
	}
}
