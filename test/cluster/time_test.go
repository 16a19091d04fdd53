package cluster_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/node/access"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/test/cluster"
	"github.com/keyquorum/keyquorum/test/memnet"
)

// advice is what "keyquorum status" says of the time.
func advice(m *cluster.Member) string {
	res, err := m.Node().Services.Cluster.Status(context.Background(), &v1.StatusRequest{})
	if err != nil {
		return err.Error()
	}
	return res.GetClock().GetAdvice()
}

// awaitIssue waits until a token is issued, and returns how long that took.
func awaitIssue(t *testing.T, c *cluster.Cluster) time.Duration {
	t.Helper()
	begun := time.Now()
	for time.Since(begun) < 2*time.Minute {
		if _, err := c.Leader().Issue(t.Context(), "someone", time.Minute); err == nil {
			return time.Since(begun)
		}
		time.Sleep(100 * time.Millisecond)
	}
	t.Fatalf("no token is issued after two minutes: %s", advice(c.Leader()))
	return 0
}

func TestClocksThatWereADayAheadForSecondsLeaveNoDamage(t *testing.T) {
	in(t, func(t *testing.T) {
		var clocks wrongClocks
		c := cluster.New(t, 3, cluster.Options{Wall: clocks.wall})
		time.Sleep(10 * time.Second)
		clocks.set(24*time.Hour, c.Members()...)
		time.Sleep(2 * time.Second)
		ahead := c.Leader().MustIssue(t, "ada", time.Minute)
		time.Sleep(6 * time.Second)
		clocks.mend()
		time.Sleep(2 * time.Second)

		leader := c.Leader()
		_, err := leader.Issue(t.Context(), "bob", time.Minute)
		if !errors.Is(err, fault.ErrTimeUnknown) || !strings.Contains(err.Error(), "ahead of the voters' clocks, and will be set back: try again in 5") {
			t.Errorf("while the log is a day ahead: %v", err)
		}
		if advice(c.Follower()) == "" {
			t.Error("the status says nothing of the time")
		}
		if _, err := leader.Revoke(t.Context(), "nobody"); errors.Is(err, fault.ErrTimeUnknown) {
			t.Errorf("revocation waits: %v", err)
		}

		awaitIssue(t, c)
		for _, m := range c.Members() {
			c.Await("the status to say nothing of the time", func() bool { return advice(m) == "" })
			if got := m.MustVerify(t, ahead); got == valid {
				t.Errorf("at %s: a token that is dated a day ahead is valid", m.Host)
			}
		}
		laterTokensExpireOnTime(t, c, c.Leader())
	})
}

func TestTheClocksCatchUpWithALogThatIsHalfAMinuteAhead(t *testing.T) {
	in(t, func(t *testing.T) {
		var clocks wrongClocks
		c := cluster.New(t, 3, cluster.Options{Wall: clocks.wall})
		time.Sleep(10 * time.Second)
		clocks.set(30*time.Second, c.Members()...)
		time.Sleep(5 * time.Second)
		token := c.Leader().MustIssue(t, "ada", time.Hour)
		clocks.mend()
		time.Sleep(2 * time.Second) // until the nodes have measured them
		if took := awaitIssue(t, c); took < 20*time.Second || took > 30*time.Second {
			t.Errorf("tokens were issued again after %v", took)
		}
		if got := c.Leader().MustVerify(t, token); got != valid {
			t.Errorf("nobody should be logged out: %v", got)
		}
	})
}

func TestClocksOfAMajorityFiveMinutesBehindLogNobodyOut(t *testing.T) {
	in(t, func(t *testing.T) {
		var clocks wrongClocks
		c := cluster.New(t, 3, cluster.Options{Wall: clocks.wall})
		time.Sleep(time.Minute)
		token := c.Leader().MustIssue(t, "ada", time.Hour)
		short := c.Leader().MustIssue(t, "bob", 50*time.Second)
		clocks.set(-5*time.Minute, c.Members()[1:]...)
		for round := range 10 {
			time.Sleep(20 * time.Second)
			for _, m := range c.Members() {
				if got := m.MustVerify(t, token); got != valid {
					t.Fatalf("at %s: the clocks of a majority are five minutes behind, and the token is %v", m.Host, got)
				}
				if got := m.MustVerify(t, short); (got == valid) != (round < 2) {
					t.Fatalf("at %s: the clocks of a majority are five minutes behind, and a token of 50 s is %v after %d s", m.Host, got, 20*(round+1))
				}
			}
		}
		if got := advice(c.Leader()); !strings.Contains(got, "keyquorum set-time") {
			t.Errorf("an operator has to decide, and the status says: %q", got)
		}
		clocks.mend()
		if took := awaitIssue(t, c); took > 5*time.Second {
			t.Errorf("with the clocks right, tokens were issued after %v only", took)
		}
		c.AwaitSettled()
		for _, m := range c.Members() {
			if got := m.MustVerify(t, token); got != valid {
				t.Errorf("at %s, afterwards: %v", m.Host, got)
			}
		}
	})
}

// Nobody can know whether a founder whose clock was always ahead is wrong, or the others.
func TestAnOperatorSetsTheTimeThatAFounderHadWrong(t *testing.T) {
	in(t, func(t *testing.T) {
		var clocks wrongClocks
		c := cluster.New(t, 3, cluster.Options{Wall: clocks.wall, Unfounded: true})
		clocks.set(time.Hour, c.Members()[0])
		c.Found(c.Members()[0])
		ahead := c.Members()[0].MustIssue(t, "ada", time.Minute)
		c.Await("three voters", func() bool { return strings.Contains(advice(c.Leader()), "keyquorum set-time") })
		time.Sleep(3 * time.Minute)
		if _, err := c.Leader().Issue(t.Context(), "bob", time.Minute); !errors.Is(err, fault.ErrTimeUnknown) {
			t.Errorf("before the operator has decided: %v", err)
		}
		for range 2 {
			_, err := c.Follower().Node().Services.Cluster.SetTime(cluster.As(t.Context()), &v1.SetTimeRequest{})
			if again := time.Until(c.Leader().View().Time()) < time.Minute; err != nil && !again {
				t.Fatal(err)
			}
		}
		if took := awaitIssue(t, c); took > 5*time.Second {
			t.Errorf("tokens were issued %v after the operator had decided", took)
		}
		if got := c.Follower().MustVerify(t, ahead); got == valid {
			t.Error("a token that is dated an hour ahead is valid")
		}
		laterTokensExpireOnTime(t, c, c.Leader())
	})
}

// While the leader waits for a node that is cut off, it dies, all nodes restart, or the clocks jump again.
func TestSettingTheTimeCanBeInterrupted(t *testing.T) {
	for _, what := range []string{"leader dies", "all restart", "clocks jump again"} {
		t.Run(what, func(t *testing.T) {
			in(t, func(t *testing.T) {
				var clocks wrongClocks
				c := cluster.New(t, 5, cluster.Options{Wall: clocks.wall})
				before := c.Leader().MustIssue(t, "ada", 24*time.Hour)
				time.Sleep(10 * time.Second)
				clocks.set(12*time.Hour, c.Members()...)
				time.Sleep(8 * time.Second)
				clocks.mend()
				c.Await("the time to be set back in a second", func() bool { return strings.Contains(advice(c.Leader()), "try again in 1s") })
				c.Partition(c.Follower()) // it was fresh a moment ago, so it has to be waited for
				c.Await("the time to be set back", func() bool { return !c.Leader().View().EndAfter().IsZero() })
				var ended []*cluster.Member
				switch what {
				case "leader dies":
					ended = []*cluster.Member{c.Leader()}
				case "all restart":
					ended = c.Members()
				default:
					clocks.set(18*time.Hour, c.Members()...)
					time.Sleep(8 * time.Second)
					clocks.mend()
					time.Sleep(2 * time.Second)
				}
				for _, m := range ended {
					c.Kill(m)
				}
				if what == "all restart" {
					for _, m := range ended {
						c.Restart(m)
					}
				}
				awaitIssue(t, c)
				c.Heal()
				for _, m := range c.Members() {
					if !slices.Contains(c.Running(), m) {
						c.Restart(m)
					}
				}
				c.AwaitSettled()
				if got := c.Leader().MustVerify(t, before); got != valid {
					t.Errorf("a session from before is logged out: %v", got)
				}
				laterTokensExpireOnTime(t, c, c.Leader())
			})
		})
	}
}

// An API token of an operator has expired. Then the clocks of a majority fall behind.
func TestAnExpiredAPITokenMakesNoOtherWhileTheClocksAreBehind(t *testing.T) {
	in(t, func(t *testing.T) {
		var clocks wrongClocks
		c := cluster.New(t, 3, cluster.Options{Wall: clocks.wall})
		old, err := c.Leader().Node().Services.Access.CreateAPIToken(cluster.As(t.Context()), &v1.CreateAPITokenRequest{
			Roles: []v1.APIToken_Role{v1.APIToken_OPERATOR}, Ttl: durationpb.New(30 * time.Second),
		})
		if err != nil {
			t.Fatal(err)
		}
		bearer := func() error {
			_, err := c.Leader().Node().Services.Access.(*access.Service).Bearer(t.Context(), old.GetToken())
			return err
		}
		time.Sleep(time.Minute)
		if bearer() == nil {
			t.Fatal("it does not expire")
		}
		thief := withAPIToken(t.Context(), old.GetId())
		if _, err := createOperatorToken(thief, c.Leader()); err == nil {
			t.Fatal("expired, it makes another one with right clocks")
		}
		clocks.set(-5*time.Minute, c.Members()[1:]...)
		time.Sleep(20 * time.Second)
		if bearer() == nil {
			t.Error("the expired API token is accepted again")
		}
		if _, err := createOperatorToken(thief, c.Leader()); err == nil {
			t.Error("the expired API token has made an operator's API token that never expires")
		}
	})
}

// While the clocks are ahead, a follower loses the other followers, but not the leader. It must not judge by the wrong time later: neither
// after the log's time was set back, nor after the clocks have caught up with it.
func TestANodeForgetsATimeThatTheLogContradicts(t *testing.T) {
	for _, ahead := range []time.Duration{24 * time.Hour, 50 * time.Second} {
		in(t, func(t *testing.T) {
			var clocks wrongClocks
			c := cluster.New(t, 5, cluster.Options{Wall: clocks.wall})
			time.Sleep(20 * time.Second)
			clocks.set(ahead, c.Members()...)
			time.Sleep(5 * time.Second)
			alone := c.Follower()
			for _, m := range c.Followers() {
				if m != alone {
					c.Net.Block(memnet.Block{From: alone.Host, To: m.Host, Port: "7400"})
				}
			}
			time.Sleep(3 * time.Second)
			clocks.mend()
			time.Sleep(2 * time.Second)
			awaitIssue(t, c) // with clocks that were 50 s ahead, the log's time now stands still for another fsm.MaxAhead
			token := c.Leader().MustIssue(t, "bob", 20*time.Second)
			res, err := alone.Verify(t.Context(), token) // it may refuse to judge
			if err == nil && !res.GetValid() {
				t.Errorf("clocks that were %v ahead: a new token is called %v by a node with all of the log", ahead, res.GetReason())
			}
		})
	}
}
