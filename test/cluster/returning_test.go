package cluster_test

import (
	"context"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/keyquorum/keyquorum/node"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/test/cluster"
)

func frequentSnapshots(cfg *node.Config) {
	cfg.SnapshotInterval, cfg.SnapshotThreshold, cfg.TrailingLogs = time.Second, 10, 10
}

// truncateLogs writes until no running member has any of the present entries in its log.
func truncateLogs(t *testing.T, c *cluster.Cluster) {
	t.Helper()
	present := c.Leader().View().Position()
	for _, m := range c.Running() {
		c.Await(m.Name+" to truncate its log", func() bool {
			c.Leader().MustIssue(t, "filler", time.Hour)
			time.Sleep(50 * time.Millisecond)
			first, _ := m.Logs.FirstIndex()
			return first > present+1
		})
	}
}

func logOutPromptly(t *testing.T, at *cluster.Member) {
	t.Helper()
	begun := time.Now()
	if _, err := at.Revoke(t.Context(), "ada"); err != nil || time.Since(begun) > 250*time.Millisecond {
		t.Fatalf("a log-out took %v: %v", time.Since(begun), err)
	}
}

func TestANodeWithASnapshotReturns(t *testing.T) {
	for _, tt := range []struct {
		crash, leads bool
		away         time.Duration
	}{
		{away: 0},
		{away: 2 * time.Second},
		{away: 30 * time.Second},
		{away: 2 * time.Second, leads: true},
		{away: 7 * time.Second, crash: true},
		{away: 33 * time.Second, crash: true},
		{away: 30 * time.Second, crash: true, leads: true},
	} {
		t.Run(fmt.Sprintf("crash=%t,leads=%t,%v", tt.crash, tt.leads, tt.away), func(t *testing.T) {
			in(t, func(t *testing.T) {
				c := cluster.New(t, 3, cluster.Options{Config: frequentSnapshots})
				truncateLogs(t, c)
				m := c.Follower()
				if tt.leads {
					m = c.Leader()
				}
				hungService(t, c, m)
				if tt.crash {
					crashWithLeases(t, c, m)
				} else {
					c.Shutdown(m)
				}
				time.Sleep(tt.away)
				leader, other := c.Leader(), c.Follower()
				c.Restart(m)
				for range 70 {
					logOutPromptly(t, leader)
					time.Sleep(10 * time.Millisecond)
				}
				if err := m.Ready(); err != nil {
					t.Fatal(err)
				}
				c.Shutdown(other)
				logOutPromptly(t, leader)
			})
		})
	}
}

// For up to 6.25 s after a crash, logouts wait for the node even if it stays away. Its return must not prolong that.
func TestAnEarlyReturnFromACrashDoesNotProlongTheWait(t *testing.T) {
	const longest = 6250*time.Millisecond + 250*time.Millisecond
	for _, away := range []time.Duration{3200 * time.Millisecond, 4500 * time.Millisecond, 6 * time.Second} {
		in(t, func(t *testing.T) {
			c := cluster.New(t, 3, cluster.Options{Config: func(cfg *node.Config) {
				frequentSnapshots(cfg)
				cfg.Timing.Drain = time.Millisecond // or the crash itself would take seconds
			}})
			truncateLogs(t, c)
			time.Sleep(10 * time.Second) // a new leader knows less
			leader, m := c.Leader(), c.Follower()
			hungService(t, c, m)
			crashed := time.Now()
			crashWithLeases(t, c, m)
			time.Sleep(time.Until(crashed.Add(away)))
			c.Restart(m)
			if _, err := leader.Revoke(t.Context(), "ada"); err != nil || time.Since(crashed) > longest {
				t.Errorf("after a return at %v, a logout ended %v after the crash: %v", away, time.Since(crashed), err)
			}
		})
	}
}

// crashWithLeases kills a member. Its disk keeps the mark that it has granted leases, which Kill alone lets it clear.
func crashWithLeases(t *testing.T, c *cluster.Cluster, m *cluster.Member) {
	t.Helper()
	key := []byte("KeyquorumLeases")
	mark, err := m.Logs.GetUint64(key)
	if err != nil || mark == 0 {
		t.Fatalf("%s has granted no lease: %v", m.Name, err)
	}
	c.Kill(m)
	if err := m.Logs.SetUint64(key, mark); err != nil {
		t.Fatal(err)
	}
}

// The new leader has never heard from the node, which says nothing about the node's leases.
func TestANewLeaderDoesNotEndTheLeasesOfARestartedNode(t *testing.T) {
	in(t, func(t *testing.T) {
		c := cluster.New(t, 3, cluster.Options{Config: func(cfg *node.Config) { cfg.Timing.Drain = time.Millisecond }})
		time.Sleep(10 * time.Second)
		m := c.Follower()
		s, token := hungService(t, c, m)
		crashWithLeases(t, c, m)
		next := c.Follower()
		transfer := &v1.TransferLeadershipRequest{Node: next.UUID}
		if _, err := c.Leader().Node().Services.Cluster.TransferLeadership(cluster.As(t.Context()), transfer); err != nil {
			t.Fatal(err)
		}
		c.Await("the next leader", next.Leading)
		c.Restart(m)
		c.Await("the node to be ready", func() bool { return m.Ready() == nil })
		if !s.verifies(t, token) {
			t.Fatal("the service has no lease any more: the test shows nothing")
		}
		if _, err := next.Revoke(t.Context(), "ada"); err != nil {
			t.Fatal(err)
		}
		if s.verifies(t, token) {
			t.Error("the service accepts the token after the revocation")
		}
	})
}

// narrowConn sends 10 kB a second.
type narrowConn struct{ net.Conn }

func (c narrowConn) Write(b []byte) (int, error) {
	time.Sleep(time.Duration(len(b)) * time.Second / 10_000)
	return c.Conn.Write(b)
}

func TestASlowFollowerCatchesUpAndSaysSo(t *testing.T) {
	in(t, func(t *testing.T) {
		var narrow atomic.Value
		c := cluster.New(t, 3, cluster.Options{Config: func(cfg *node.Config) {
			frequentSnapshots(cfg)
			dial := cfg.Dial
			cfg.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
				conn, err := dial(ctx, network, address)
				if err == nil && narrow.Load() == address {
					conn = narrowConn{conn}
				}
				return conn, err
			}
		}})
		leader, slow := c.Leader(), c.Follower()
		token := leader.MustIssue(t, "eve", time.Hour)
		truncateLogs(t, c)
		c.Shutdown(slow)
		for i := range 1000 {
			leader.MustIssue(t, fmt.Sprint("user-", i), time.Hour)
		}
		truncateLogs(t, c)
		narrow.Store(slow.Host + ":7401")
		c.Restart(slow)
		warnings := func(m *cluster.Member) []string {
			status, _ := m.Node().Services.Cluster.Status(t.Context(), &v1.StatusRequest{})
			return status.GetWarnings()
		}
		var said strings.Builder
		c.Await("the follower to catch up", func() bool {
			logOutPromptly(t, leader)
			time.Sleep(200 * time.Millisecond)
			_, err := slow.Verify(t.Context(), token)
			fmt.Fprintln(&said, err, slow.Ready(), warnings(slow), warnings(leader))
			return err == nil
		})
		for _, want := range []string{
			"bytes of a snapshot from the leader; ask another node", "or more log entries; ask another node",
			"it is catching up: it has received", "[this node is catching up",
			slow.Name + " is catching up: it is being sent a snapshot", "it has installed a snapshot",
		} {
			if !strings.Contains(said.String(), want) {
				t.Errorf("nobody said %q:\n%s", want, &said)
			}
		}
		if strings.Contains(said.String(), "in a row") {
			t.Errorf("one snapshot was not enough:\n%s", &said)
		}
		time.Sleep(time.Second)
		if left := append(warnings(slow), warnings(leader)...); len(left) > 0 {
			t.Errorf("warnings after catching up: %q", left)
		}
		truncateLogs(t, c)
	})
}

func TestADistantFollowerKeepsUpWithManySmallEntries(t *testing.T) {
	in(t, func(t *testing.T) {
		c := cluster.New(t, 3, cluster.Options{})
		leader, far := c.Leader(), c.Follower()
		c.Net.Delay(leader.Host, far.Host, 100*time.Millisecond)
		for range 1500 {
			leader.MustIssue(t, "ada", time.Hour)
			time.Sleep(time.Millisecond)
		}
		written := leader.View().Position()
		time.Sleep(time.Second)
		if got := far.View().Position(); got < written {
			t.Errorf("a second after the last write, the follower is at %d of %d", got, written)
		}
	})
}

// laggingLogs takes 400 ms to store entries.
type laggingLogs struct{ raft.LogStore }

func (l laggingLogs) StoreLogs(entries []*raft.Log) error {
	time.Sleep(400 * time.Millisecond)
	return l.LogStore.StoreLogs(entries)
}

func TestANodeThatAlwaysLagsStillBecomesReady(t *testing.T) {
	in(t, func(t *testing.T) {
		lagging := false
		c := cluster.New(t, 3, cluster.Options{Config: func(cfg *node.Config) {
			if lagging {
				cfg.Logs = laggingLogs{cfg.Logs}
			}
		}})
		leader, m := c.Leader(), c.Follower()
		c.Shutdown(m)
		lagging = true
		c.Restart(m)
		c.Await("the node to be ready", func() bool {
			leader.MustIssue(t, "ada", time.Hour)
			time.Sleep(50 * time.Millisecond)
			return m.Ready() == nil
		})
	})
}
