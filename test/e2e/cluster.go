//go:build unix

package e2e

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/internal/certs"
	"github.com/keyquorum/keyquorum/internal/certs/certstest"
	"github.com/keyquorum/keyquorum/internal/identity"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
	"github.com/keyquorum/keyquorum/internal/testkit"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/test/internal/process"
)

// Cluster is a set of nodes with one keyring.
type Cluster struct {
	Nodes []*Node

	t   testing.TB
	ca  *authority
	dir string
	// services counts the calls of StartServices.
	services int
}

// authority is the cluster's CA, and a client certificate that is allowed to do everything.
type authority struct {
	*certstest.CA
	caller certs.Files
}

func newAuthority(t testing.TB) *authority {
	ca := certstest.New(t)
	return &authority{ca, ca.Client(t, "tests", identity.Operator, identity.Issuer, identity.Verifier, identity.Auditor)}
}

// options returns the client options for that certificate; none if there is no authority.
func (a *authority) options() []rpcclient.Option {
	if a == nil {
		return nil
	}
	return []rpcclient.Option{rpcclient.WithTLS(rpcclient.TLSFiles{CA: a.caller.CA, Certificate: a.caller.Certificate, Key: a.caller.Key})}
}

// Start starts a cluster with the given number of nodes, and waits until all are voters and ready.
func Start(t testing.TB, nodes int) *Cluster {
	t.Helper()
	c := New(t, nodes)
	c.Found()
	return c
}

// New creates a keyring and nodes, and starts nothing. At the end of the test, processes that still run are killed. If the test
// failed, the nodes' output is shown.
func New(t testing.TB, nodes int) *Cluster {
	t.Helper()
	return prepare(t, nodes, newAuthority(t))
}

// NewInsecure is like New, for nodes without TLS and access control.
func NewInsecure(t testing.TB, nodes int) *Cluster {
	t.Helper()
	return prepare(t, nodes, nil)
}

func prepare(t testing.TB, nodes int, ca *authority) *Cluster {
	t.Helper()
	c := &Cluster{t: t, dir: t.TempDir(), ca: ca}
	t.Cleanup(c.end)
	if out, err := process.Command(testkit.Binary(t), "keyring", "init", c.Keyring()).CombinedOutput(); err != nil {
		t.Fatalf("keyring init: %v\n%s", err, out)
	}
	for range nodes {
		c.Add()
	}
	return c
}

// CA is the CA of a cluster with TLS.
func (c *Cluster) CA() *certstest.CA { return c.ca.CA }

// Keyring is the path of the master keyring, which all nodes use.
func (c *Cluster) Keyring() string { return filepath.Join(c.dir, "keyring") }

// Add creates one more node, and does not start it.
func (c *Cluster) Add() *Node {
	name := fmt.Sprintf("n%d", len(c.Nodes)+1)
	n := &Node{
		Name: name, Dir: filepath.Join(c.dir, name), Host: "127.0.0.1",
		t: c.t, ca: c.ca, keyring: c.Keyring(), log: filepath.Join(c.dir, name+".log"), seeds: c.seeds,
	}
	c.Nodes = append(c.Nodes, n)
	return n
}

// seeds returns the gossip addresses of all nodes that have one.
func (c *Cluster) seeds() string {
	var seeds []string
	for _, n := range c.Nodes {
		if n.gossip != "" {
			seeds = append(seeds, n.gossip)
		}
	}
	return strings.Join(seeds, ",")
}

// Found starts the nodes, founds the cluster at the first, and waits until all are voters.
func (c *Cluster) Found() {
	c.t.Helper()
	for _, n := range c.Nodes {
		n.Launch()
	}
	testkit.Await(c.t, "the cluster to be founded", func() bool {
		_, err := c.Nodes[0].API().Init(c.ctx(), &v1.InitRequest{})
		return err == nil
	})
	c.AwaitVoters(len(c.Nodes))
	for _, n := range c.Nodes {
		n.AwaitReady()
	}
}

// Env returns environment variables with which the command line is allowed to do everything.
func (c *Cluster) Env() map[string]string {
	if c.ca == nil {
		return nil
	}
	return map[string]string{
		"KEYQUORUM_TLS_CA": c.ca.caller.CA, "KEYQUORUM_TLS_CERT": c.ca.caller.Certificate, "KEYQUORUM_TLS_KEY": c.ca.caller.Key,
	}
}

// Addrs returns the nodes' present RPC addresses.
func (c *Cluster) Addrs() []string {
	var addresses []string
	for _, n := range c.Nodes {
		addresses = append(addresses, n.Addr())
	}
	return addresses
}

// Environ returns a whole environment for a program that uses the cluster: the variables of Env, and the nodes' addresses.
func (c *Cluster) Environ() []string {
	environ := []string{"KEYQUORUM_ADDR=" + strings.Join(c.Addrs(), ",")}
	for name, value := range c.Env() {
		environ = append(environ, name+"="+value)
	}
	return environ
}

// Application returns a client of the public package that is allowed to do everything. It is closed at the end of the test.
func (c *Cluster) Application() *client.Client {
	c.t.Helper()
	cfg := client.Config{Addrs: c.Addrs()}
	if c.ca != nil {
		cfg.CAFile, cfg.CertFile, cfg.KeyFile = c.ca.caller.CA, c.ca.caller.Certificate, c.ca.caller.Key
	}
	kq, err := client.New(cfg)
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(kq.Close)
	return kq
}

// AwaitVoters waits until the leader reports the given number of voters.
func (c *Cluster) AwaitVoters(want int) {
	c.t.Helper()
	testkit.Await(c.t, fmt.Sprintf("%d voters", want), func() bool {
		voters := 0
		for _, m := range c.Members() {
			if m.GetRole() == v1.Member_VOTER {
				voters++
			}
		}
		return voters == want
	})
}

// Members returns the members as the leader reports them.
func (c *Cluster) Members() []*v1.Member {
	c.t.Helper()
	var members []*v1.Member
	testkit.Await(c.t, "the leader to list the members", func() bool {
		res, err := c.Leader().API().Members(c.ctx())
		members = res.GetMembers()
		return err == nil
	})
	return members
}

// Leader waits until a node leads, and returns it.
func (c *Cluster) Leader() *Node {
	c.t.Helper()
	var leader *Node
	testkit.Await(c.t, "a leader", func() bool {
		leader = c.leading()
		return leader != nil
	})
	return leader
}

// leading returns the node that says it leads, in the highest term; nil if there is none.
func (c *Cluster) leading() *Node {
	var leader *Node
	var term uint64
	for _, n := range c.Nodes {
		if !n.Running() {
			continue
		}
		status, err := n.Status()
		if err == nil && status.GetReady() && status.GetLeaderId() == status.GetNode().GetNodeId() && status.GetTerm() > term {
			leader, term = n, status.GetTerm()
		}
	}
	return leader
}

// Followers returns the running nodes that do not lead.
func (c *Cluster) Followers() []*Node {
	c.t.Helper()
	leader := c.Leader()
	var followers []*Node
	for _, n := range c.Nodes {
		if n != leader && n.Running() {
			followers = append(followers, n)
		}
	}
	return followers
}

// Running returns the nodes whose processes run.
func (c *Cluster) Running() []*Node {
	var running []*Node
	for _, n := range c.Nodes {
		if n.Running() {
			running = append(running, n)
		}
	}
	return running
}

// Client returns an application's client with the nodes' present addresses.
func (c *Cluster) Client(opts ...rpcclient.Option) *rpcclient.Client {
	c.t.Helper()
	return c.ClientOf(c.Addrs(), opts...)
}

// ClientOf returns an application's client with the given addresses.
func (c *Cluster) ClientOf(addresses []string, opts ...rpcclient.Option) *rpcclient.Client {
	c.t.Helper()
	api, err := rpcclient.New(addresses, append(c.ca.options(), opts...)...)
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(api.Close)
	return api
}

// ctx returns a context for calls that can happen after the test's own context has ended.
func (c *Cluster) ctx() context.Context { return context.WithoutCancel(c.t.Context()) }

func (c *Cluster) end() {
	for _, n := range c.Nodes {
		if n.proc != nil {
			n.Kill()
		}
	}
	if !c.t.Failed() {
		return
	}
	for _, n := range c.Nodes {
		process.Show(c.t, n.Name, n.Log())
	}
}
