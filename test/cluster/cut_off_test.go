package cluster_test

import (
	"slices"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/test/cluster"
)

// TestWhatACutOffMemberCostsRevocations repeatedly cuts off one follower of five members. It measures a revocation directly
// after that, and a second one. It prints the times with -v.
func TestWhatACutOffMemberCostsRevocations(t *testing.T) {
	in(t, func(t *testing.T) {
		c := cluster.New(t, 5, cluster.Options{})
		revoke := func(expired uint32) time.Duration {
			begun := time.Now()
			res, err := c.Leader().Revoke(t.Context(), "ada")
			took := time.Since(begun)
			if err != nil || res.GetFinality().GetExpiredNodes() != expired || res.GetFinality().GetAppliedNodes() != 5-expired {
				t.Errorf("%v, %v; it took %v", res, err, took)
			}
			return took
		}
		const rounds = 40
		var healthy, first, later []time.Duration
		for i := range rounds {
			c.Leader().MustIssue(t, "ada", time.Hour)
			healthy = append(healthy, revoke(0))
			c.Partition(c.Followers()[i%4])
			time.Sleep(time.Duration(i) * 17 * ms) // at a different moment in the members' intervals each time
			first = append(first, revoke(1))
			later = append(later, revoke(1))
			c.Heal()
			c.AwaitSettled()
		}
		for _, m := range []struct {
			when          string
			took          []time.Duration
			least, atMost time.Duration
		}{
			{"all is well", healthy, 0, 10 * ms},
			{"a follower was cut off just before", first, bound / 2, window + 10*ms},
			{"it has been for longer than it can be fresh", later, 0, 10 * ms},
		} {
			slices.Sort(m.took)
			t.Logf("%s: p50 %v, max %v", m.when, m.took[rounds/2], m.took[rounds-1])
			if m.took[0] < m.least || m.took[rounds-1] > m.atMost {
				t.Errorf("%s, revocations took from %v to %v, where %v to %v was expected", m.when, m.took[0], m.took[rounds-1], m.least, m.atMost)
			}
		}
	})
}
