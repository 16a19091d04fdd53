package client_test

import (
	"sync"
	"sync/atomic"
	"testing"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/client/clienttest"
	"github.com/keyquorum/keyquorum/internal/testkit"
)

// This test has real nodes with real sockets. Each node is restarted in turn while callers verify and issue.
func TestRestartsOfARealClusterCauseNoErrors(t *testing.T) {
	testkit.Full(t)
	cluster := clienttest.NewCluster(t, 3)
	kq := cluster.Client(client.Config{MaxKept: -1}) // so that each verification asks a node
	alice := token(t, kq, "alice")
	var done atomic.Bool
	var calls, issued atomic.Int32
	var all sync.WaitGroup
	for range 8 {
		all.Go(func() {
			for !done.Load() {
				calls.Add(1)
				if _, err := kq.Verify(t.Context(), alice); err != nil {
					t.Errorf("verify: %v", err)
				}
			}
		})
	}
	all.Go(func() {
		for !done.Load() {
			issued.Add(1)
			if _, err := kq.Issue(t.Context(), "bob", nil); err != nil {
				t.Errorf("issue: %v", err)
			}
		}
	})
	for i := range cluster.Addrs() {
		cluster.Stop(i)
		cluster.Leader()
		cluster.Start(i)
	}
	done.Store(true)
	all.Wait()
	t.Logf("%d verified, %d issued", calls.Load(), issued.Load())
}
