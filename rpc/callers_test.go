package rpc_test

import (
	"context"
	"net/http"
	"strings"
	"sync"
	"testing"

	"golang.org/x/sync/errgroup"

	"github.com/keyquorum/keyquorum/internal/identity"
	"github.com/keyquorum/keyquorum/rpc"
)

// One caller cannot use all places. It is refused and told when to retry.
func TestACallerHasAShare(t *testing.T) {
	s := secureServer(t, func(c *rpc.Config) { c.Limits = rpc.Limits{Reads: 4} })
	release, inside := make(chan struct{}), make(chan struct{}, 4)
	s.node.do = func(ctx context.Context) {
		inside <- struct{}{}
		select {
		case <-release:
		case <-ctx.Done():
		}
	}
	greedy, modest := s.as(t, s.ca.Client(t, "greedy", identity.Operator)), s.as(t, s.ca.Client(t, "modest", identity.Operator))
	const status = "keyquorum.v1.ClusterService/Status"
	var calls errgroup.Group
	for range 3 {
		calls.Go(func() error { s.post(t, greedy, status, ""); return nil })
	}
	for range 3 {
		<-inside
	}
	code, body := s.post(t, greedy, status, "")
	if code != http.StatusTooManyRequests || !strings.Contains(body, "cert:greedy already has 3 read requests") || !strings.Contains(body, "RetryAt") {
		t.Errorf("the fourth request of one caller: %d, %s", code, body)
	}
	calls.Go(func() error {
		if code, body := s.post(t, modest, status, ""); code != http.StatusOK {
			t.Errorf("the first request of another caller: %d, %s", code, body)
		}
		return nil
	})
	<-inside
	close(release)
	_ = calls.Wait()
	if code, body := s.post(t, greedy, status, ""); code != http.StatusOK {
		t.Errorf("after its other requests were answered: %d, %s", code, body)
	}
}

// Services can share credentials. Each has a question that waits, and a revocation waits for those that cannot ask.
func TestTheShareOfACallerDoesNotLimitWhoFollows(t *testing.T) {
	s := secureServer(t, func(c *rpc.Config) { c.Limits = rpc.Limits{CallerRequests: 1} })
	var both sync.WaitGroup
	both.Add(2)
	s.node.do = func(context.Context) { both.Done(); both.Wait() }
	services := s.as(t, s.ca.Client(t, "services", identity.Verifier))
	var calls errgroup.Group
	for range 2 {
		calls.Go(func() error {
			code, body := s.send(t, services, "keyquorum.v1.LeaseService/Follow", "", `{"callerId": "MDEyMzQ1Njc4OWFiY2RlZg=="}`)
			if code != http.StatusOK {
				both.Done()
				t.Errorf("%d, %s", code, body)
			}
			return nil
		})
	}
	_ = calls.Wait()
}

func TestACallerHasARate(t *testing.T) {
	s := secureServer(t, func(c *rpc.Config) { c.Limits = rpc.Limits{CallerRate: 2} })
	greedy, modest := s.as(t, s.ca.Client(t, "greedy", identity.Operator)), s.as(t, s.ca.Client(t, "modest", identity.Operator))
	node := s.as(t, s.ca.Node(t, "n2", "127.0.0.1"))
	refused := 0
	for range 20 {
		if code, _ := s.post(t, greedy, "keyquorum.v1.ClusterService/Status", ""); code == http.StatusTooManyRequests {
			refused++
		}
		if code, body := s.post(t, node, "keyquorum.peer.v1.ClockService/Clock", ""); code != http.StatusOK {
			t.Fatalf("a request of a node: %d, %s", code, body)
		}
	}
	if refused == 0 {
		t.Error("20 requests were allowed at a rate of 2 per second")
	}
	if code, body := s.post(t, modest, "keyquorum.v1.ClusterService/Status", ""); code != http.StatusOK {
		t.Errorf("a request of another caller: %d, %s", code, body)
	}
}
