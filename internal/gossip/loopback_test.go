package gossip

import (
	"context"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
)

// debian is the machine n1, with these interfaces and "127.0.1.1 n1" in /etc/hosts. The last interface leads to n2.
type debian []netip.Addr

func (debian) lookUp(_ context.Context, address string) ([]netip.AddrPort, error) {
	if at, ok := map[string]string{"n1:7402": "127.0.1.1:7402", "n2:7402": "192.0.2.2:7402"}[address]; ok {
		return []netip.AddrPort{netip.MustParseAddrPort(at)}, nil
	}
	return nil, &net.DNSError{IsNotFound: true}
}

func (d debian) source(to netip.AddrPort) netip.Addr {
	if to.Addr().IsLoopback() {
		return d[0]
	}
	return d[len(d)-1]
}

func (d debian) addresses() []netip.Addr { return d }

func TestANameThatResolvesToLoopbackIsNotAdvertised(t *testing.T) {
	ip := netip.MustParseAddr
	machine := debian{ip("127.0.0.1"), ip("198.51.100.1"), ip("192.0.2.1")}
	for name, c := range map[string]struct {
		machine                        debian
		listen, advertise, seeds, want string
		warns                          bool
	}{
		"the route to a seed":  {machine, "0.0.0.0:1", "n1", "n1 unknown n2", "192.0.2.1:9", true},
		"no other seed":        {machine, "0.0.0.0:1", "n1", "n1", "198.51.100.1:9", true},
		"the bound address":    {machine, "198.51.100.1:1", "n1", "n2", "198.51.100.1:9", true},
		"no network":           {machine[:1], "0.0.0.0:1", "n1", "n1", "127.0.1.1:9", true},
		"bound to loopback":    {machine, "127.0.1.1:1", "n1", "n2", "127.0.1.1:9", false},
		"an explicit address":  {machine, "0.0.0.0:1", "127.0.1.1", "n2", "127.0.1.1:9", false},
		"explicitly localhost": {machine, "0.0.0.0:1", "localhost", "n2", "127.0.1.1:9", false},
	} {
		var log strings.Builder
		g := &Gossip{
			cfg:    Config{Listen: c.listen, Advertise: c.advertise, Seeds: strings.Fields(c.seeds)},
			listen: netip.MustParseAddrPort(c.listen), log: slog.New(slog.NewTextHandler(&log, nil)),
		}
		got := g.avoidLoopback(t.Context(), c.machine, netip.MustParseAddrPort("127.0.1.1:9"))
		if got.String() != c.want || strings.Contains(log.String(), "/etc/hosts") != c.warns {
			t.Errorf("%s: advertises %v, want %s; log: %s", name, got, c.want, &log)
		}
	}
}

func TestListeningAtANameThatResolvesToLoopbackIsReported(t *testing.T) {
	var dns names
	dns.use(t)
	dns.published.Store(true)
	boot(t, "a", func(c *Config) { c.Listen = "a.test:0" }).awaitsLog(1, "/etc/hosts")
}

func TestTheSystemKnowsItsAddresses(t *testing.T) {
	own := netip.MustParseAddrPort(boot(t, "a", nil).Addr())
	var s system
	if got, all := s.source(own), s.addresses(); got != own.Addr() || !slices.Contains(all, got) {
		t.Errorf("the route to %v starts at %v; the interfaces have %v", own, got, all)
	}
}
