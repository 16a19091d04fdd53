package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/node"
	"github.com/keyquorum/keyquorum/node/members"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/test/cluster"
	"github.com/keyquorum/keyquorum/test/memnet"
)

// portFault is a firewall that blocks one port of one member.
type portFault struct {
	port      string
	atLeader  bool
	direction string // seen from the member: "in" blocks connections to its port, "out" those to the others' ports, "both" blocks all
	refused   bool
}

func (f portFault) String() string {
	text := "follower"
	if f.atLeader {
		text = "leader"
	}
	manner := "dropped"
	if f.refused {
		manner = "refused"
	}
	return strings.Join([]string{f.port, text, f.direction, manner}, " ")
}

// portFaults returns all combinations.
func portFaults() (all []portFault) {
	for _, port := range []string{"7400", "7401", "7402"} {
		for _, atLeader := range []bool{true, false} {
			for _, direction := range []string{"in", "out", "both"} {
				for _, refused := range []bool{false, true} {
					all = append(all, portFault{port, atLeader, direction, refused})
				}
			}
		}
	}
	return all
}

func (f portFault) begin(c *cluster.Cluster, m *cluster.Member, blocked *atomic.Pointer[silence]) {
	if f.port == "7402" { // the nodes of a test find each other without gossip messages
		blocked.Store(&silence{m.Host, f.direction})
	}
	if f.direction != "out" {
		c.Net.Block(memnet.Block{To: m.Host, Port: f.port, Refuse: f.refused})
	}
	if f.direction != "in" {
		c.Net.Block(memnet.Block{From: m.Host, Port: f.port, Refuse: f.refused})
	}
}

// Whatever happens to one port of one member, the other two continue: they verify without interruption, and write again after
// at most 5 s.
func TestAMajoritySurvivesTheFaultsOfOnePort(t *testing.T) {
	for _, f := range portFaults() {
		t.Run(f.String(), func(t *testing.T) {
			in(t, func(t *testing.T) {
				var blocked atomic.Pointer[silence]
				c := cluster.New(t, 3, cluster.Options{Config: func(cfg *node.Config) { cfg.Discovery = gossip{cfg.Discovery, hostOf(cfg.RPCAddress), &blocked} }})
				token := c.Leader().MustIssue(t, "ada", time.Hour)
				c.AwaitAgreed()
				victim := c.Follower()
				if f.atLeader {
					victim = c.Leader()
				}
				f.begin(c, victim, &blocked)
				for start := time.Now(); time.Since(start) < 13*time.Second; time.Sleep(250 * ms) {
					verify := working(c, func(ctx context.Context, m *cluster.Member) error {
						_, err := m.Verify(ctx, token)
						return err
					})
					if verify.count < 2 {
						t.Fatalf("%v after the fault, tokens are verified at %d members only: %v", time.Since(start), verify.count, verify.last)
					}
					write := working(c, func(ctx context.Context, m *cluster.Member) error {
						_, err := m.Issue(ctx, "bob", time.Hour)
						return err
					})
					if write.count < 2 && time.Since(start) > 5*time.Second {
						t.Fatalf("%v after the fault, tokens are issued at %d members only: %v", time.Since(start), write.count, write.last)
					}
				}
				ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
				defer cancel()
				if _, err := c.Leader().Revoke(ctx, "ada"); err != nil {
					t.Errorf("revoke: %v", err)
				}
			})
		})
	}
}

// block blocks the RPC ports of some members.
func block(c *cluster.Cluster, members ...*cluster.Member) {
	for _, m := range members {
		c.Net.Block(memnet.Block{To: m.Host, Port: "7400"})
	}
}

func TestAMemberThatCannotBeAskedDoesNotLead(t *testing.T) {
	in(t, func(t *testing.T) {
		c := cluster.New(t, 3, cluster.Options{})
		token := c.Leader().MustIssue(t, "ada", time.Hour)
		c.AwaitAgreed()
		cutOff := []*cluster.Member{c.Leader(), c.Follower()}
		block(c, cutOff...)
		c.Await("the third to lead", func() bool { return c.Leader() != cutOff[0] && c.Leader() != cutOff[1] })
		third := c.Leader()
		staysLed(t, third, time.Minute)
		for _, m := range c.Members() {
			if got := m.MustVerify(t, token); got != valid {
				t.Errorf("at %s: %v", m.Host, got)
			}
		}
		for _, m := range cutOff {
			if err := m.Ready(); err == nil || !strings.Contains(err.Error(), m.Host+":7400") {
				t.Errorf("%s, whose port is blocked, says that it is ready, or not why it is not: %v", m.Host, err)
			}
			_, err := third.Node().Services.Cluster.TransferLeadership(cluster.As(t.Context()), &v1.TransferLeadershipRequest{Node: m.Host})
			if !errors.Is(err, fault.ErrNotHandedOver) || !strings.Contains(err.Error(), m.Host+":7400") {
				t.Errorf("a transfer to %s: %v", m.Host, err)
			}
		}
		if _, err := third.Node().Services.Cluster.TransferLeadership(cluster.As(t.Context()), &v1.TransferLeadershipRequest{}); !errors.Is(err, fault.ErrNotHandedOver) {
			t.Errorf("a transfer to anybody, where nobody can take over: %v", err)
		}
		c.Heal()
		c.AwaitSettled()
	})
}

// If no other member could serve better, the leader keeps leading, and serves.
func TestALeaderStaysWhereNobodyCanBeAsked(t *testing.T) {
	in(t, func(t *testing.T) {
		c := cluster.New(t, 3, cluster.Options{})
		token := c.Leader().MustIssue(t, "ada", time.Hour)
		leader := c.Leader()
		block(c, c.Members()...)
		staysLed(t, leader, 2*time.Minute)
		if err := leader.Ready(); err != nil {
			t.Errorf("the one member that serves says that it does not: %v", err)
		}
		if got := leader.MustVerify(t, token); got != valid {
			t.Errorf("at the leader: %v", got)
		}
		c.Kill(leader)
		lost := time.Now()
		next := c.Leader()
		if took := time.Since(lost); took > 5*time.Second {
			t.Errorf("another led after %v only", took)
		}
		staysLed(t, next, time.Minute)
	})
}

// outcome is the number of members at which an operation works, and the last error.
type outcome struct {
	count int
	last  error
}

// working runs an operation at all members at the same time, with a timeout of half a second.
func working(c *cluster.Cluster, do func(context.Context, *cluster.Member) error) (o outcome) {
	ctx, cancel := context.WithTimeout(context.Background(), 500*ms)
	defer cancel()
	answers := make(chan error)
	for _, m := range c.Members() {
		go func() {
			err := do(ctx, m)
			if err != nil {
				err = fmt.Errorf("%s: %w", m.Host, err)
			}
			answers <- err
		}()
	}
	for range c.Members() {
		if err := <-answers; err != nil {
			o.last = err
		} else {
			o.count++
		}
	}
	return o
}

// gossip is the discovery of one member, from which others can disappear, as when a gossip port is blocked.
type gossip struct {
	members.Discovery
	self    string
	blocked *atomic.Pointer[silence]
}

// silence says whose gossip port is blocked, and in which direction, as in portFault.
type silence struct{ host, direction string }

// hears reports whether this member notices the one at the address.
func (g gossip) hears(address string) bool {
	s := g.blocked.Load()
	return s == nil || (g.self != s.host || s.direction == "out") && (hostOf(address) != s.host || s.direction == "in")
}

func (g gossip) Peers() []string {
	return slices.DeleteFunc(g.Discovery.Peers(), func(address string) bool { return !g.hears(address) })
}

func (g gossip) RaftAddress(id string) (string, bool) {
	address, ok := g.Discovery.RaftAddress(id)
	if !ok || !g.hears(address) {
		return "", false
	}
	return address, true
}

func hostOf(address string) string {
	host, _, _ := strings.Cut(address, ":")
	return host
}
