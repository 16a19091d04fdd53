// Package cluster runs whole Keyquorum clusters inside one test, in memory and under virtual time. Tests use it to kill the
// leader, to cut off a follower, to heal the network, or to wait until all members agree.
//
// It works only inside a testing/synctest bubble.
package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/hashicorp/raft"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/seal"
	"github.com/keyquorum/keyquorum/internal/testkit"
	"github.com/keyquorum/keyquorum/node"
	"github.com/keyquorum/keyquorum/node/consensus/raftstore"
	"github.com/keyquorum/keyquorum/rpc"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/test/memnet"
)

// Timeout is how long, in virtual time, the helpers wait for a condition.
const Timeout = time.Minute

// Options configure New. The zero value is a cluster with default settings.
type Options struct {
	// Settings are the cluster's initial settings. Fields that are not present have their defaults.
	Settings *v1.Settings
	// Wall returns a node's wall clock by the node's name. If Wall is nil or returns nil, the clock is time.Now.
	Wall func(name string) func() time.Time
	// Config can change a node's config before the node starts; nil changes nothing.
	Config func(*node.Config)
	// Unfounded starts the members without founding a cluster.
	Unfounded bool
}

// Cluster is a set of members on their own network.
type Cluster struct {
	t       testing.TB
	opts    Options
	Net     *memnet.Net
	Keyring *seal.Keyring
	log     *slog.Logger

	mu      sync.Mutex
	members []*Member
}

// Member is a node together with what outlives its process: its identity and its stores.
type Member struct {
	// Name is the node's name, and Host its host name. They are equal until the member is moved.
	Name      string
	Host      string
	UUID      string
	Logs      *Logs
	Snapshots *raftstore.Memory
	Audit     *Audit

	// keyring is the content of the member's keyring file; see GiveKeyring.
	keyring atomic.Pointer[seal.Keyring]
	cluster *Cluster
	node    atomic.Pointer[node.Node]
	stop    context.CancelFunc
	done    chan error
}

// Logs keeps a member's log in memory.
type Logs struct{ *raft.InmemStore }

// DeleteRange implements raft.LogStore. The one of Raft 1.8.0 leaves an empty log with the last index 2^64-1.
func (l *Logs) DeleteRange(from, to uint64) error {
	if last, err := l.LastIndex(); err != nil || last == 0 {
		return err
	}
	return l.InmemStore.DeleteRange(from, to)
}

// New starts n members, founds a cluster at the first, and waits until the cluster is settled: see AwaitSettled.
func New(t testing.TB, n int, opts Options) *Cluster {
	t.Helper()
	keyring, err := seal.NewKeyring()
	if err != nil {
		t.Fatal(err)
	}
	c := &Cluster{t: t, opts: opts, Net: memnet.New(), Keyring: keyring, log: slog.New(slog.DiscardHandler)}
	if testing.Verbose() {
		c.log = slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelInfo}))
	}
	t.Cleanup(c.stopAll)
	for range n {
		c.Add()
	}
	if !opts.Unfounded {
		c.Found(c.Members()[0])
		c.AwaitSettled()
	}
	return c
}

// Node returns the running node, or the last one that ran.
func (m *Member) Node() *node.Node { return m.node.Load() }

// Leading reports whether the member leads.
func (m *Member) Leading() bool { return m.Node().Leading() }

// View returns the member's state.
func (m *Member) View() *fsm.View { return m.Node().View() }

// Ready returns nil if the member can serve, and otherwise the reason why it cannot.
func (m *Member) Ready() error { return m.Node().Ready() }

// GiveKeyring replaces the member's keyring file. A running node reads it regularly, and every node when it starts.
func (m *Member) GiveKeyring(k *seal.Keyring) { m.keyring.Store(k) }

// Load implements seal.Provider.
func (m *Member) Load(context.Context) (*seal.Keyring, error) {
	if k := m.keyring.Load(); k != nil {
		return k.Clone(), nil
	}
	return nil, errors.New("the provider is gone")
}

// Found founds the cluster at m.
func (c *Cluster) Found(m *Member) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), Timeout)
	defer cancel()
	if _, err := m.Node().Services.Cluster.Init(rpc.WithOrigin(ctx, fsm.Origin{Actor: "test"}), &v1.InitRequest{Settings: c.opts.Settings}); err != nil {
		c.t.Fatalf("found the cluster: %v", err)
	}
}

// Add starts one more member, with empty stores.
func (c *Cluster) Add() *Member {
	c.t.Helper()
	m := c.Prepare()
	c.Start(m)
	return m
}

// Prepare creates one more member, with empty stores, and does not start it.
func (c *Cluster) Prepare() *Member {
	c.t.Helper()
	m := &Member{cluster: c, Host: fmt.Sprintf("n%d", len(c.Members())+1)}
	m.Name = m.Host
	m.keyring.Store(c.Keyring)
	c.mu.Lock()
	c.members = append(c.members, m)
	c.mu.Unlock()
	c.Empty(m)
	return m
}

// Empty gives a stopped member new stores, and with them a new identity.
func (c *Cluster) Empty(m *Member) {
	c.mu.Lock()
	defer c.mu.Unlock()
	m.UUID = uuid.NewString()
	m.Logs, m.Snapshots = &Logs{raft.NewInmemStore()}, raftstore.NewMemory()
	m.Audit = new(Audit)
}

// Start starts a stopped member with its existing stores.
func (c *Cluster) Start(m *Member) {
	c.t.Helper()
	n, err := node.New(c.config(m))
	if err != nil {
		c.t.Fatalf("start %s: %v", m.Host, err)
	}
	ctx, stop := context.WithCancel(context.Background())
	m.node.Store(n)
	c.mu.Lock()
	m.stop, m.done = stop, make(chan error, 1)
	c.mu.Unlock()
	done := m.done
	go func() { done <- n.Run(ctx) }()
}

func (c *Cluster) config(m *Member) node.Config {
	cfg := node.Config{
		Settings: node.Settings{Name: m.Name, KeyringInterval: time.Second}, ID: m.UUID,
		RPCAddress: m.Host + ":7400", RaftAddress: m.Host + ":7401",
		Dial:      c.Net.Dialer(m.Host),
		Discovery: discovery{c, m},
		Logs:      m.Logs, Stable: m.Logs, Snapshots: m.Snapshots,
		Keyring: m.keyring.Load().Clone(), KeyringProvider: m, Audit: m.Audit,
		Logger: c.log,
	}
	if c.opts.Wall != nil {
		cfg.Wall = c.opts.Wall(m.Host)
	}
	if c.opts.Config != nil {
		c.opts.Config(&cfg)
	}
	var err error
	if cfg.RPCListener, err = c.Net.Listen(cfg.RPCAddress); err != nil {
		c.t.Fatal(err)
	}
	if cfg.RaftListener, err = c.Net.Listen(cfg.RaftAddress); err != nil {
		c.t.Fatal(err)
	}
	return cfg
}

// discovery knows every member that was ever added to the cluster.
type discovery struct {
	c    *Cluster
	self *Member
}

func (d discovery) Peers() []string {
	var addresses []string
	d.c.mu.Lock()
	defer d.c.mu.Unlock()
	for _, m := range d.c.members {
		if m != d.self {
			addresses = append(addresses, m.Host+":7400")
		}
	}
	return addresses
}

func (d discovery) RaftAddress(id string) (string, bool) {
	d.c.mu.Lock()
	defer d.c.mu.Unlock()
	for _, m := range d.c.members {
		if m.stop != nil && m.UUID == id {
			return m.Host + ":7401", true
		}
	}
	return "", false
}

func (d discovery) Changed() <-chan struct{} { return nil }

// Members returns all members, running or not, in the order in which they were added.
func (c *Cluster) Members() []*Member {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.members)
}

// Running returns the running members.
func (c *Cluster) Running() []*Member {
	c.mu.Lock()
	defer c.mu.Unlock()
	var running []*Member
	for _, m := range c.members {
		if m.stop != nil {
			running = append(running, m)
		}
	}
	return running
}

// Leader waits until a running member leads, and returns it.
func (c *Cluster) Leader() *Member {
	c.t.Helper()
	var leader *Member
	c.Await("a leader", func() bool {
		for _, m := range c.Running() {
			if m.Leading() {
				leader = m
				return true
			}
		}
		return false
	})
	return leader
}

// Follower returns a running member that does not lead.
func (c *Cluster) Follower() *Member {
	c.t.Helper()
	followers := c.Followers()
	if len(followers) == 0 {
		c.t.Fatal("no follower runs")
	}
	return followers[0]
}

// Followers returns the running members that do not lead.
func (c *Cluster) Followers() []*Member {
	c.t.Helper()
	leader := c.Leader()
	return slices.DeleteFunc(c.Running(), func(m *Member) bool { return m == leader })
}

// Kill disconnects a member and ends it: nothing that it does from then on reaches any other member. Its stores are kept.
func (c *Cluster) Kill(m *Member) {
	c.t.Helper()
	c.Net.Stop(m.Host)
	c.End(m)
}

// Shutdown ends a member in an orderly way.
func (c *Cluster) Shutdown(m *Member) {
	c.t.Helper()
	if err := c.End(m); err != nil {
		c.t.Errorf("%s: %v", m.Host, err)
	}
	c.Net.Stop(m.Host)
}

// End ends a member, and returns the result of its Run.
func (c *Cluster) End(m *Member) error {
	c.mu.Lock()
	stop := m.stop
	m.stop = nil
	c.mu.Unlock()
	if stop == nil {
		return nil
	}
	stop()
	return <-m.done
}

// Ended waits until a member ends by itself, and returns the result of its Run.
func (m *Member) Ended() error {
	m.cluster.t.Helper()
	select {
	case err := <-m.done:
		m.cluster.mu.Lock()
		m.stop = nil
		m.cluster.mu.Unlock()
		m.cluster.Net.Stop(m.Host)
		return err
	case <-time.After(Timeout):
		m.cluster.t.Fatalf("%s did not end", m.Host)
		return nil
	}
}

// Move gives a stopped member another host name, as if its machine had a new address.
func (c *Cluster) Move(m *Member, host string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	m.Host = host
}

// Restart starts a member that was killed or shut down.
func (c *Cluster) Restart(m *Member) {
	c.t.Helper()
	c.Start(m)
}

// Partition disconnects the given members from all others. They can still reach each other.
func (c *Cluster) Partition(side ...*Member) {
	in := make(map[*Member]bool)
	for _, m := range side {
		in[m] = true
	}
	for _, a := range c.Members() {
		for _, b := range c.Members() {
			if in[a] && !in[b] {
				c.Net.Cut(a.Host, b.Host)
			}
		}
	}
}

// Heal restores all links.
func (c *Cluster) Heal() { c.Net.Heal() }

// Await waits until ok returns true. It fails the test after Timeout.
func (c *Cluster) Await(what string, ok func() bool) {
	c.t.Helper()
	if !testkit.Poll(5*time.Millisecond, Timeout, ok) {
		c.t.Fatalf("timed out after %v waiting for %s", Timeout, what)
	}
}

// AwaitSettled waits until all running members are ready, as many members vote as the settings want, and all have applied the
// same log.
func (c *Cluster) AwaitSettled() {
	c.t.Helper()
	c.Await("all members to be ready and agreed", func() bool {
		running := c.Running()
		wanted := fsm.DefaultSettings().WantedVoters
		for _, m := range running {
			if m.Ready() != nil {
				return false
			}
			wanted = m.View().Settings().WantedVoters
		}
		return c.voters() >= oddUpTo(min(wanted, len(running))) && c.agreed()
	})
}

// AwaitAgreed waits until all running members have applied the same log.
func (c *Cluster) AwaitAgreed() {
	c.t.Helper()
	c.Await("all members to apply the same log", c.agreed)
}

func (c *Cluster) agreed() bool {
	running := c.Running()
	for _, m := range running[1:] {
		if m.View().Position() != running[0].View().Position() {
			return false
		}
	}
	return true
}

func (c *Cluster) voters() (n int) {
	members, err := c.Leader().Node().Services.Cluster.Members(context.Background(), &v1.MembersRequest{})
	if err != nil {
		c.t.Fatal(err)
	}
	for _, m := range members.GetMembers() {
		if m.GetRole() == v1.Member_VOTER {
			n++
		}
	}
	return n
}

func oddUpTo(n int) int { return n - 1 + n%2 }

func (c *Cluster) stopAll() {
	for _, m := range c.Members() {
		_ = c.End(m)
	}
}
