package cluster_test

import (
	"testing"

	peerv1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/peer/v1"
	"github.com/keyquorum/keyquorum/test/cluster"
)

// That a node still leads proves nothing about its state: a new leader may not have applied all acknowledged writes.
func TestATickIsANewEntryOfTheLog(t *testing.T) {
	in(t, func(t *testing.T) {
		c := cluster.New(t, 3, cluster.Options{})
		leader, req := c.Leader(), &peerv1.TickRequest{NodeId: c.Follower().UUID, Waited: true}
		before, err := leader.Logs.LastIndex()
		if err != nil {
			t.Fatal(err)
		}
		tick, err := leader.Node().Services.Freshness.Tick(t.Context(), req)
		if err != nil || tick.GetPosition() <= before {
			t.Errorf("got position %d (%v), and the log had %d entries before the request", tick.GetPosition(), err, before)
		}
	})
}
