package rpcclient_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"connectrpc.com/connect"

	"github.com/keyquorum/keyquorum/internal/rpcclient"
)

// A synctest bubble fails its test if goroutines are left at the end.
func TestCloseLeavesNoGoroutine(t *testing.T) {
	withNodes(t, 3, func(t *testing.T, f *testCluster) {
		c := f.client()
		verify(t, c)
		rest(time.Second)
		f.nodes[0].kill()
		f.nodes[1].hang()
		defer f.nodes[1].resume()
		for range 20 {
			verify(t, c)
		}
		rest(3 * time.Second) // probes and requests for the members are in flight
		c.Close()
		verify(t, c) // the client still works
	})
}

func TestCloseWaitsForBackgroundRequests(t *testing.T) {
	withNodes(t, 1, func(t *testing.T, f *testCluster) {
		var working atomic.Int32
		c := f.client(rpcclient.WithInterceptors(connect.UnaryInterceptorFunc(func(next connect.UnaryFunc) connect.UnaryFunc {
			return func(ctx context.Context, req connect.AnyRequest) (connect.AnyResponse, error) {
				working.Add(1)
				defer working.Add(-1)
				defer rest(time.Millisecond) // like an interceptor that writes a log
				return next(ctx, req)
			}
		})))
		verify(t, c)
		f.nodes[0].hang()
		defer f.nodes[0].resume()
		for working.Load() == 0 {
			rest(100 * time.Millisecond)
		}
		c.Close()
		if n := working.Load(); n != 0 {
			t.Errorf("%d requests were still in flight", n)
		}
	})
}

// A command-line tool may not call Close.
func TestInOrderHasNoBackgroundRequests(t *testing.T) {
	withNodes(t, 2, func(t *testing.T, f *testCluster) {
		c, err := rpcclient.New([]string{"n1:7400", "n2:7400"}, rpcclient.InOrder(), rpcclient.WithDialer(f.net.Dialer("app")))
		if err != nil {
			t.Fatal(err)
		}
		f.nodes[0].kill()
		for range 5 {
			verify(t, c)
		}
	})
}
