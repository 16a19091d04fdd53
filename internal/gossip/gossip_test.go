package gossip

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/keyquorum/keyquorum/internal/testkit"
)

func TestNodesFindEachOtherThroughOneSeed(t *testing.T) {
	a := boot(t, "a", nil)
	b := boot(t, "b", nil, a.Addr())
	c := boot(t, "c", nil, a.Addr())
	a.awaits("b", "c")
	b.awaits("a", "c")
	c.awaits("a", "b")
	want := peer{meta{"b.example:7400", "b.example:7401"}, b.Addr()}
	if got := a.roster.nodes(); len(got) != 2 || got["b"] != want {
		t.Errorf("%+v, want %+v for b", got, want)
	}
}

func TestASeedThatStartsLater(t *testing.T) {
	first := boot(t, "first", nil)
	addr := first.Addr()
	first.stop()
	b := boot(t, "b", nil, addr, "name.invalid:7402")
	b.awaitsLog(1, "no other node was reached")
	a := boot(t, "a", func(c *Config) { c.Listen = addr })
	a.awaits("b")
	b.awaits("a")
	b.awaitsLog(1, "reached other nodes")
}

func TestANodeIgnoresItsOwnAddressInTheSeeds(t *testing.T) {
	a := boot(t, "a", nil)
	addr := a.Addr()
	a.stop()
	a = boot(t, "a", func(c *Config) { c.Listen = addr }, addr)
	b := boot(t, "b", nil, addr)
	a.awaits("b")
	b.awaits("a")
}

func TestAnotherKeyOrLabelIsAnotherCluster(t *testing.T) {
	others := map[string]func(*Config){
		"key":    func(c *Config) { c.Key = bytes.Repeat([]byte{8}, KeySize) },
		"no key": func(c *Config) { c.Key = nil },
		"label":  func(c *Config) { c.Label = "other" },
	}
	for name, change := range others {
		t.Run(name, func(t *testing.T) {
			a := boot(t, "a", nil)
			b := boot(t, "b", change, a.Addr())
			b.awaitsLog(1, "no other node was reached")
			b.awaitsLog(3, "a node was not reached")
			if !a.roster.alone() || !b.roster.alone() {
				t.Errorf("the two clusters merged: %v, %v", a.roster.nodes(), b.roster.nodes())
			}
		})
	}
}

// stranger is a node that has the key, but sends invalid metadata.
type stranger struct {
	delegate
	meta []byte
}

func (s *stranger) NodeMeta(int) []byte { return s.meta }

func TestNodesWithInvalidMetadataAreIgnored(t *testing.T) {
	rubbish := map[string][]byte{
		"nothing":           nil,
		"newer version":     []byte("2 x.example:7400 x.example:7401"),
		"noise":             bytes.Repeat([]byte{'1', 0xff}, 100),
		"unusable address":  meta{"http://x/", "x.example:7401"}.encode(),
		"no Raft address":   meta{"x.example:7400", ""}.encode(),
		"address of nobody": meta{":7400", "x.example:7401"}.encode(),
	}
	a := boot(t, "a", nil)
	b := boot(t, "b", nil, a.Addr())
	for name, buf := range rubbish {
		t.Run(name, func(t *testing.T) {
			joinAsStranger(t, "stranger "+name, buf, a)
			a.awaitsLog(1, `node="stranger `+name)
			a.awaits("b")
		})
	}
	a.awaits("b")
	b.awaits("a")
}

func joinAsStranger(t *testing.T, name string, buf []byte, to *node) {
	t.Helper()
	conf := memberlist.DefaultLocalConfig()
	conf.Name, conf.Label, conf.SecretKey = name, to.cfg.Label, to.cfg.Key
	conf.BindAddr, conf.BindPort = "127.0.0.1", 0
	conf.Delegate = &stranger{meta: buf}
	conf.LogOutput = &testkit.Log{}
	list, err := memberlist.Create(conf)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = list.Shutdown() })
	if _, err := list.Join([]string{to.Addr()}); err != nil {
		t.Fatal(err)
	}
}

// With these intervals, the nodes would not notice by themselves that another one is gone.
func TestANodeThatStopsTellsTheOthers(t *testing.T) {
	a := boot(t, "a", nil)
	b := boot(t, "b", nil, a.Addr())
	a.awaits("b")
	b.awaits("a")
	b.stop()
	a.awaits()
}

func TestACrashedNodeReturnsWithAnotherAddress(t *testing.T) {
	a := bootNervous(t, "a", nil)
	b := bootNervous(t, "b", nil, a.Addr())
	c := bootNervous(t, "c", nil, a.Addr())
	c.awaits("a", "b")
	if err := b.Close(); err != nil { // it does not tell the others that it leaves
		t.Fatal(err)
	}
	a.awaits("c")
	c.awaits("a")
	b.stop()
	b = bootNervous(t, "b", func(c *Config) { c.RPCAddress = "elsewhere.example:7400" }, a.Addr())
	c.awaitsPeers("a.example:7400", "elsewhere.example:7400")
	b.awaits("a", "c")
}

func TestTheClusterIsWholeAgainAfterAPartition(t *testing.T) {
	a := bootNervous(t, "a", nil)
	b := bootNervous(t, "b", nil, a.Addr())
	c := bootNervous(t, "c", nil, a.Addr())
	d := bootNervous(t, "d", nil, c.Addr())
	all := []*node{a, b, c, d}
	a.awaits("b", "c", "d")
	d.awaits("a", "b", "c")
	partition(all[:2], all[2:])
	a.awaits("b")
	b.awaits("a")
	c.awaits("d")
	d.awaits("c")
	heal(all...)
	a.awaits("b", "c", "d")
	b.awaits("a", "c", "d")
	c.awaits("a", "b", "d")
	d.awaits("a", "b", "c")
}

// The node has no seeds, and no other node has its address as a seed. It finds the others only at their last known addresses.
func TestWithoutSeedsLostNodesAreFoundAtTheirLastAddresses(t *testing.T) {
	a, b := bootNervous(t, "a", nil), bootNervous(t, "b", nil)
	if _, err := b.list.Join([]string{a.Addr()}); err != nil { // they join only once
		t.Fatal(err)
	}
	a.awaits("b")
	b.awaits("a")
	partition([]*node{a}, []*node{b})
	a.awaits()
	b.awaits()
	heal(a, b)
	a.awaits("b")
	b.awaits("a")
}

func TestRaftAddresses(t *testing.T) {
	a := boot(t, "a", nil)
	b := boot(t, "b", nil, a.Addr())
	b.awaits("a")
	if address, ok := b.RaftAddress("a"); !ok || address != "a.example:7401" {
		t.Errorf("the Raft address of a: %q, %v", address, ok)
	}
	a.awaits("b") // otherwise it does not tell b that it leaves
	a.stop()
	b.awaits()
	if address, ok := b.RaftAddress("a"); ok {
		t.Errorf("a node that left has %q", address)
	}
}

func TestUnusableAddressesAreRefused(t *testing.T) {
	for _, bad := range []string{"", "host", "host:0", ":7400", "host:port", "ho st:7400"} {
		if err := checkAddress(bad); err == nil {
			t.Errorf("%q was accepted", bad)
		}
	}
}

func TestANodeIsNotItsOwnPeer(t *testing.T) {
	a := boot(t, "a", nil)
	b := boot(t, "reborn", func(c *Config) { c.RPCAddress = "a.example:7400" }, a.Addr())
	c := boot(t, "c", nil, a.Addr())
	c.awaits("a")
	a.awaits("c")
	b.awaits("c")
}

func TestRunEndsEvenIfASeedDoesNotAnswer(t *testing.T) {
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	accepted := make(chan struct{})
	go func() {
		if conn, err := silent.Accept(); err == nil {
			defer conn.Close()
			close(accepted)
			_, _ = conn.Read(make([]byte, 1<<20))
			_, _ = conn.Read(make([]byte, 1))
		}
	}()
	cfg := minimal("127.0.0.1:0")
	cfg.Seeds = []string{silent.Addr().String()}
	g, err := start(cfg, quick, func(conf *memberlist.Config) { conf.TCPTimeout = time.Hour })
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- g.Run(ctx) }()
	<-accepted
	cancel()
	select {
	case err := <-done:
		if err != nil {
			t.Error(err)
		}
	case <-time.After(maxWait):
		t.Fatal("Run still waits for the seed")
	}
}

func TestNoGoroutineIsLeft(t *testing.T) {
	a := boot(t, "a", nil)
	b := boot(t, "b", nil, a.Addr(), "127.0.0.1:1")
	a.awaits("b")
	b.awaits("a")
	a.stop()
	b.stop()
	noneLeft(t)
	if l, err := net.Listen("tcp", a.Addr()); err != nil {
		t.Errorf("the address is still in use: %v", err)
	} else {
		l.Close()
	}
}

func TestCloseWithoutRun(t *testing.T) {
	g, err := New(minimal("127.0.0.1:0"))
	if err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if err := g.Close(); err != nil {
			t.Error(err)
		}
	}
	if err := g.Run(t.Context()); !errors.Is(err, ErrClosed) {
		t.Errorf("Run after Close: %v", err)
	}
	noneLeft(t)
}

func TestListeningOnANameUsesOnlyItsAddress(t *testing.T) {
	g, err := New(minimal("localhost:0"))
	if err != nil {
		t.Fatal(err)
	}
	defer g.Close()
	if addr := netip.MustParseAddrPort(g.own); !addr.Addr().IsLoopback() {
		t.Errorf("the advertised address is %v", addr)
	}
	if host, _, _ := net.SplitHostPort(g.Addr()); host != "localhost" {
		t.Errorf("Addr = %v", g.Addr())
	}
}

func TestAdvertise(t *testing.T) {
	for advertise, want := range map[string]string{
		"localhost": "127.0.0.1:", "127.0.0.2": "127.0.0.2:", "127.0.0.3:99": "127.0.0.3:99", "::1": "[::1]:",
	} {
		cfg := minimal("0.0.0.0:0")
		cfg.Advertise = advertise
		g, err := New(cfg)
		if err != nil {
			t.Errorf("%s: %v", advertise, err)
			continue
		}
		if !strings.HasPrefix(g.own, want) || strings.HasSuffix(g.own, ":0") {
			t.Errorf("%s: advertised as %s", advertise, g.own)
		}
		g.Close()
	}
}

// minimal returns a Config with all required fields.
func minimal(listen string) Config {
	return Config{Listen: listen, Key: make([]byte, KeySize), NodeID: "a", RPCAddress: "a.example:7400", RaftAddress: "a.example:7401"}
}

func TestAllErrorsOfAConfigAreReported(t *testing.T) {
	cfg := minimal("127.0.0.1:0")
	cfg.RPCAddress, cfg.RaftAddress, cfg.Seeds = "host", strings.Repeat("n", 600)+":1", []string{"a:b:c", "host:99999"}
	_, err := New(cfg)
	if err == nil {
		t.Fatal("accepted")
	}
	for _, part := range []string{"address for other nodes", "too long", `seed "a:b:c"`, `seed "host:99999"`} {
		if !strings.Contains(err.Error(), part) {
			t.Errorf("%q is not named in:\n%v", part, err)
		}
	}
	cfg = minimal("127.0.0.1:0")
	cfg.Key = nil
	if _, err := New(cfg); err == nil || !strings.Contains(err.Error(), "the key has 0 bytes") {
		t.Errorf("no key: %v", err)
	}
	if _, err := New(minimal("nowhere")); err == nil || !strings.Contains(err.Error(), "listen address") {
		t.Errorf("no port to listen on: %v", err)
	}
	for _, advertise := range []string{"0.0.0.0", "a:b:c"} {
		cfg := minimal("127.0.0.1:0")
		cfg.Advertise = advertise
		if _, err := New(cfg); err == nil {
			t.Errorf("advertising %q was accepted", advertise)
		}
	}
}

func TestOnlyTheLatestLostNodesAreRemembered(t *testing.T) {
	r := newRoster("self", slog.New(slog.DiscardHandler))
	for i := range maxGone + 10 {
		r.NotifyLeave(&memberlist.Node{Name: string(rune('A' + i)), Addr: net.IPv4(10, 0, 0, byte(i)), Port: 1})
	}
	if got := r.missing(); len(got) != maxGone || slices.Contains(got, "10.0.0.0:1") {
		t.Errorf("%d lost nodes are remembered: %v", len(got), got)
	}
}

// Unknown callers that keep connections open do not block members for long, and do not fill the log.
func TestConnectionsOfUnknownCallersAreLimited(t *testing.T) {
	a := boot(t, "a", nil)
	var strangers []net.Conn
	for range 3 * maxStreams {
		c, err := net.Dial("tcp", a.Addr())
		if err != nil {
			t.Fatal(err)
		}
		strangers = append(strangers, c)
	}
	turnedAway, until := 0, time.Now().Add(500*time.Millisecond) // memberlist itself would wait longer
	for _, c := range strangers {                                // the first connections stay open
		if err := c.SetReadDeadline(until); err != nil {
			t.Fatal(err)
		}
		if _, err := c.Read(make([]byte, 1)); !errors.Is(err, os.ErrDeadlineExceeded) {
			turnedAway++
		}
	}
	if turnedAway < 2*maxStreams {
		t.Errorf("%d of %d connections were closed, want %d", turnedAway, len(strangers), 2*maxStreams)
	}
	b := boot(t, "b", nil, a.Addr()) // while the remaining connections are still open
	b.awaits("a")
	a.awaits("b")
	for _, c := range strangers {
		c.Close()
	}
}
