package gossip

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"net"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/keyquorum/keyquorum/internal/testkit"
)

// maxWait is how long a test waits for an event. It does not measure speed.
const maxWait = 30 * time.Second

var quick = intervals{
	retryMin: 5 * time.Millisecond, retryMax: 20 * time.Millisecond, heal: 20 * time.Millisecond,
	resolve: time.Second, reclaim: time.Millisecond, leave: time.Second,
}

// node is a running Gossip of a test.
type node struct {
	*Gossip
	t    *testing.T
	net  *cable
	log  *testkit.Log
	stop func() // stops Run and waits for its end; can be called again
}

// boot starts a node on loopback that retries often, but takes long to report other nodes as dead. The seeds are addresses of
// other nodes.
func boot(t *testing.T, id string, change func(*Config), seeds ...string) *node {
	t.Helper()
	return bootAs(t, id, calm, change, seeds)
}

// bootNervous starts a node that quickly reports other nodes as dead, sometimes wrongly.
func bootNervous(t *testing.T, id string, change func(*Config), seeds ...string) *node {
	t.Helper()
	return bootAs(t, id, nervous, change, seeds)
}

func calm(conf *memberlist.Config) { conf.ProbeInterval = time.Hour }

func nervous(conf *memberlist.Config) {
	conf.ProbeInterval = 50 * time.Millisecond
	conf.ProbeTimeout = 25 * time.Millisecond
	conf.SuspicionMult = 2
	conf.AwarenessMaxMultiplier = 1
	conf.GossipToTheDeadTime = time.Nanosecond // as after a partition of several hours
}

func bootAs(t *testing.T, id string, mood func(*memberlist.Config), change func(*Config), seeds []string) *node {
	t.Helper()
	n := &node{t: t, net: &cable{}, log: &testkit.Log{}}
	cfg := Config{
		Listen: "127.0.0.1:0", Key: bytes.Repeat([]byte{7}, KeySize), Label: "test", Seeds: seeds,
		NodeID: id, RPCAddress: id + ".example:7400", RaftAddress: id + ".example:7401",
		Logger: slog.New(slog.NewTextHandler(n.log, &slog.HandlerOptions{Level: slog.LevelDebug})),
	}
	if change != nil {
		change(&cfg)
	}
	g, err := startOnce(t, cfg, func(conf *memberlist.Config) {
		n.tune(conf)
		mood(conf)
	})
	if err != nil {
		t.Fatal(err)
	}
	n.Gossip = g
	// t.Context() would end all nodes at once. Each would then wait for others to confirm that it leaves.
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- g.Run(ctx) }()
	n.stop = sync.OnceFunc(func() {
		cancel()
		select {
		case err := <-done:
			if err != nil {
				t.Errorf("%s: Run: %v", id, err)
			}
		case <-time.After(maxWait):
			t.Fatalf("%s: Run does not end", id)
		}
	})
	t.Cleanup(n.stop)
	return n
}

func (n *node) tune(conf *memberlist.Config) {
	conf.GossipInterval = 10 * time.Millisecond
	conf.TCPTimeout = time.Second
	n.net.NodeAwareTransport = conf.Transport.(memberlist.NodeAwareTransport)
	conf.Transport = n.net
}

// awaits waits until the node's peers are the nodes with these ids.
func (n *node) awaits(ids ...string) {
	n.t.Helper()
	var want []string
	for _, id := range ids {
		want = append(want, id+".example:7400")
	}
	n.awaitsPeers(want...)
}

func (n *node) awaitsPeers(want ...string) {
	n.t.Helper()
	n.awaitsThat(func() bool { return slices.Equal(n.Peers(), want) }, want)
}

func (n *node) awaitsThat(ok func() bool, want any) {
	n.t.Helper()
	end := time.After(maxWait)
	for !ok() {
		select {
		case <-n.Changed():
		case <-end:
			n.t.Fatalf("%s: the peers are %+v, want %v\n%s", n.cfg.NodeID, n.roster.nodes(), want, n.log)
		}
	}
}

// startOnce starts a node. If another process uses the port, it waits until the port is free.
func startOnce(t *testing.T, cfg Config, tune func(*memberlist.Config)) (g *Gossip, err error) {
	t.Helper()
	testkit.Within(maxWait, func() bool {
		g, err = start(cfg, quick, tune)
		return err == nil || !strings.Contains(err.Error(), "address already in use")
	})
	return g, err
}

// cable is a node's transport, which tests can disconnect from other nodes.
type cable struct {
	memberlist.NodeAwareTransport
	mu   sync.Mutex
	dead map[string]bool // addresses that cannot be reached
}

func (c *cable) cut(addrs ...string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.dead = make(map[string]bool)
	for _, a := range addrs {
		c.dead[a] = true
	}
}

func (c *cable) isCut(addr string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.dead[addr]
}

var errCut = errors.New("network is parted")

func (c *cable) WriteToAddress(b []byte, a memberlist.Address) (time.Time, error) {
	if c.isCut(a.Addr) {
		return time.Now(), nil // the packet is lost
	}
	return c.NodeAwareTransport.WriteToAddress(b, a)
}

func (c *cable) WriteTo(b []byte, addr string) (time.Time, error) {
	return c.WriteToAddress(b, memberlist.Address{Addr: addr})
}

func (c *cable) DialAddressTimeout(a memberlist.Address, timeout time.Duration) (net.Conn, error) {
	if c.isCut(a.Addr) {
		return nil, errCut
	}
	return c.NodeAwareTransport.DialAddressTimeout(a, timeout)
}

func (c *cable) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	return c.DialAddressTimeout(memberlist.Address{Addr: addr}, timeout)
}

// partition disconnects two groups of nodes.
func partition(left, right []*node) {
	for _, n := range left {
		n.net.cut(addrs(right)...)
	}
	for _, n := range right {
		n.net.cut(addrs(left)...)
	}
}

func heal(nodes ...*node) {
	for _, n := range nodes {
		n.net.cut()
	}
}

func addrs(nodes []*node) []string {
	var out []string
	for _, n := range nodes {
		out = append(out, n.Addr())
	}
	return out
}

// awaitsLog waits until the node has logged the text so many times.
func (n *node) awaitsLog(times int, text string) {
	n.t.Helper()
	if !testkit.Within(maxWait, func() bool { return strings.Count(n.log.String(), text) >= times }) {
		n.t.Fatalf("%q was not logged %d times:\n%s", text, times, n.log)
	}
}

// noneLeft waits until no other goroutine runs code of memberlist or of this package.
func noneLeft(t *testing.T) {
	t.Helper()
	var left []string
	if !testkit.Within(maxWait, func() bool { left = goroutines(); return len(left) == 0 }) {
		t.Fatalf("%d goroutines are left:\n%s", len(left), strings.Join(left, "\n\n"))
	}
}

func goroutines() []string {
	buf := make([]byte, 1<<20)
	all := strings.Split(string(buf[:runtime.Stack(buf, true)]), "\n\n")
	return slices.DeleteFunc(all, func(stack string) bool {
		ours := strings.Contains(stack, "hashicorp/memberlist.") || strings.Contains(stack, "internal/gossip.")
		return !ours || strings.Contains(stack, "testing.tRunner(")
	})
}
