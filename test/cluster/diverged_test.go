package cluster_test

import (
	"errors"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/internal/problem"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/test/cluster"
)

// damage changes a user's key in a member's memory, as a hardware fault would. The log stays the same on all members.
func damage(t *testing.T, m *cluster.Member, by byte) {
	t.Helper()
	u, ok := m.View().Session("damaged", "")
	if !ok {
		t.Fatalf("%s does not know the user", m.Host)
	}
	u.Active.Sealed[len(u.Active.Sealed)-1] ^= by
}

func TestANodeWhoseStateDiffersFromTheMajoritysEnds(t *testing.T) {
	for name, choose := range map[string]func(*cluster.Cluster) *cluster.Member{
		"a follower": (*cluster.Cluster).Follower,
		"the leader": (*cluster.Cluster).Leader,
	} {
		t.Run(name, func(t *testing.T) {
			in(t, func(t *testing.T) {
				c := cluster.New(t, 3, cluster.Options{})
				token := c.Leader().MustIssue(t, "ada", time.Hour)
				c.Leader().MustIssue(t, "damaged", time.Hour)
				c.AwaitAgreed()
				wrong := choose(c)
				damage(t, wrong, 1)
				if _, err := c.Leader().Revoke(t.Context(), "damaged"); err != nil {
					t.Fatal(err)
				}

				began := time.Now()
				if err := wrong.Ended(); !errors.Is(err, fault.ErrDiverged) {
					t.Errorf("it ended with %v", err)
				}
				if took := time.Since(began); took > 5*time.Second {
					t.Errorf("it went on for %v", took)
				}
				for _, m := range c.Running() {
					if got := m.MustVerify(t, token); got != v1.VerifyResponse_NONE {
						t.Errorf("%s: %v", m.Host, got)
					}
				}
				c.Restart(wrong) // its log is correct
				c.AwaitSettled()
				time.Sleep(10 * time.Second) // virtual
				if err := wrong.Ready(); err != nil {
					t.Errorf("after a restart: %v", err)
				}
			})
		})
	}
}

// Without a majority, it is unknown which state is right. Tokens are then verified only from the leader's state.
func TestWithoutAMajorityOnlyTheLeadersStateCounts(t *testing.T) {
	in(t, func(t *testing.T) {
		c := cluster.New(t, 3, cluster.Options{})
		leader := c.Leader()
		token := leader.MustIssue(t, "ada", time.Hour)
		leader.MustIssue(t, "damaged", time.Hour)
		c.AwaitAgreed()
		for i, m := range c.Followers() {
			damage(t, m, byte(1+i))
		}
		if _, err := leader.Revoke(t.Context(), "damaged"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(20 * time.Second) // virtual
		if len(c.Running()) != 3 || c.Leader() != leader {
			t.Fatal("a member ended, or lost its leadership")
		}
		if got := leader.MustVerify(t, token); got != v1.VerifyResponse_NONE {
			t.Errorf("the leader: %v", got)
		}
		for _, m := range c.Followers() {
			if res, err := m.Verify(t.Context(), token); err == nil {
				t.Errorf("%s, whose state is not the leader's, answers %v", m.Host, res)
			}
		}
		if got := having(t, c, problem.Diverged); got != 3 {
			t.Errorf("%d members report that their states differ", got)
		}
		for _, m := range c.Followers() {
			c.Kill(m)
			c.Restart(m) // its log is correct
		}
		c.Await("the reports to end", func() bool { return having(t, c, problem.Diverged) == 0 })
	})
}
