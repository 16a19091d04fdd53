// Package clienttest starts a real cluster for the tests of applications that use Keyquorum. The nodes run in the test's process, on
// loopback, and keep everything in memory. The cluster is ready in a fraction of a second, and is stopped at the end of the test.
//
//	kq := clienttest.New(t).Client(client.Config{Audience: "shop"})
//
// NewCluster starts several nodes. A test can stop and start them, to see how its service reacts. NewWith takes
// the cluster's settings. For a unit test of a handler, client.FakeUser needs no cluster.
//
// The cluster uses the real time, until a test calls Advance.
package clienttest

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/internal/seal"
	"github.com/keyquorum/keyquorum/internal/server/memnode"
)

// timeout is far longer than anything that the cluster does.
const timeout = 30 * time.Second

// Cluster is a cluster in this process. Its methods end the test if they fail, so only the test's own goroutine may call them.
type Cluster struct {
	t       testing.TB
	keyring *seal.Keyring
	members []*member
	clock   *memnode.Clock
}

// New starts a cluster of one node. The test's cleanup stops it.
func New(t testing.TB) *Cluster {
	t.Helper()
	return NewCluster(t, 1)
}

// NewCluster starts a cluster of several nodes, an odd number of which vote. The test's cleanup stops it. With three or more nodes, the
// cluster goes on working if one is stopped.
func NewCluster(t testing.TB, nodes int) *Cluster {
	t.Helper()
	if nodes < 1 {
		t.Fatalf("clienttest: a cluster of %d nodes", nodes)
	}
	return NewWith(t, Settings{Nodes: nodes})
}

// NewWith starts a cluster with settings, such as a longer MaxTTL. The test's cleanup stops it.
func NewWith(t testing.TB, settings Settings) *Cluster {
	t.Helper()
	if settings.Nodes < 0 {
		t.Fatalf("clienttest: Settings.Nodes is %d: it must not be negative", settings.Nodes)
	}
	settings.Nodes = max(settings.Nodes, 1)
	c := &Cluster{t: t, clock: memnode.NewClock()}
	keyring, err := seal.NewKeyring()
	c.must("make a keyring", err)
	c.keyring = keyring
	t.Cleanup(c.end)
	for i := range settings.Nodes {
		m := &member{Data: memnode.New(fmt.Sprintf("n%d", i+1))}
		c.members = append(c.members, m)
		c.must("listen", m.listen())
	}
	c.must("found the cluster", found(c.members, keyring, settings.state()))
	for _, m := range c.members {
		c.must("start "+m.Name, m.start(keyring, c.clock))
	}
	c.await("all nodes to be ready", c.ready)
	return c
}

func (c *Cluster) must(what string, err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatalf("clienttest: %s: %v", what, err)
	}
}

// ready reports whether all running nodes are ready and know the time.
func (c *Cluster) ready() bool {
	return !slices.ContainsFunc(c.running(), func(m *member) bool { return !m.ready(c.t.Context()) })
}

func (c *Cluster) running() []*member {
	return slices.DeleteFunc(slices.Clone(c.members), func(m *member) bool { return !m.running() })
}

// Addrs returns the nodes' addresses, HOST:PORT. Their indexes are those for Stop and Start.
func (c *Cluster) Addrs() []string {
	var addrs []string
	for _, m := range c.members {
		addrs = append(addrs, m.rpc)
	}
	return addrs
}

// Client returns a client of the cluster. It replaces the addresses in cfg. The test's cleanup closes the client.
func (c *Cluster) Client(cfg client.Config) *client.Client {
	c.t.Helper()
	cfg.Addrs = c.Addrs()
	made, err := client.New(cfg)
	c.must("make a client", err)
	c.t.Cleanup(made.Close)
	return made
}

// Leader waits for a leader, and returns its index.
func (c *Cluster) Leader() int {
	c.t.Helper()
	leader := -1
	c.await("a leader", func() bool {
		leader = slices.IndexFunc(c.members, func(m *member) bool { return m.running() && m.node.Leading() })
		return leader >= 0
	})
	return leader
}

// Stop stops a node gracefully. Start can start it again with its data.
func (c *Cluster) Stop(i int) {
	c.t.Helper()
	c.must("stop "+c.members[i].Name, c.members[i].stop())
}

// Start starts a stopped node again, with its address and its data, and waits until it is ready and has caught up. For that, a majority of
// the nodes must run: to test the loss of the whole cluster, use one node.
func (c *Cluster) Start(i int) {
	c.t.Helper()
	m := c.members[i]
	if m.running() {
		return
	}
	c.must("start "+m.Name, m.listen())
	c.must("start "+m.Name, m.start(c.keyring, c.clock))
	c.await(m.Name+" to be ready", func() bool { return m.ready(c.t.Context()) && c.agreed() })
}

// agreed reports whether all running nodes have the same state.
func (c *Cluster) agreed() bool {
	running := c.running()
	return !slices.ContainsFunc(running, func(m *member) bool {
		return m.node.View().Position() != running[0].node.View().Position()
	})
}

func (c *Cluster) await(what string, ok func() bool) {
	c.t.Helper()
	poll := time.NewTicker(2 * time.Millisecond)
	defer poll.Stop()
	deadline := time.Now().Add(timeout)
	for !ok() {
		if time.Now().After(deadline) {
			c.t.Fatalf("clienttest: timeout after %v while waiting for %s", timeout, what)
		}
		<-poll.C
	}
}

// end stops all nodes in parallel.
func (c *Cluster) end() {
	var all sync.WaitGroup
	for _, m := range c.members {
		all.Go(func() {
			if err := errors.Join(m.stop(), m.close()); err != nil {
				c.t.Errorf("clienttest: stop %s: %v", m.Name, err)
			}
		})
	}
	all.Wait()
}

// Advance lets time pass for the nodes, so that tokens expire and refresh tokens rotate. It takes up to about a second.
// Clients' caches notice only some seconds later: set Settings.NoLeases if a verified token has to expire at once,
// or if the test goes on to end its session or to change its claims.
func (c *Cluster) Advance(d time.Duration) {
	c.t.Helper()
	if d < 0 {
		c.t.Fatalf("clienttest: Advance by %v: it must not be negative", d)
	}
	c.clock.Advance(d)
	c.await("all nodes to be ready", c.ready)
}
