package gossip

import (
	"context"
	"net"
	"net/netip"
	"strings"
)

// network is what this machine knows about names and routes.
type network interface {
	// lookUp returns the addresses of HOST:PORT.
	lookUp(ctx context.Context, address string) ([]netip.AddrPort, error)
	// source returns the local address of the route to a destination; the zero value if there is no route.
	source(to netip.AddrPort) netip.Addr
	// addresses returns the addresses of the network interfaces.
	addresses() []netip.Addr
}

// avoidLoopback returns the address to advertise, given the one that Config.Advertise resolves to. Debian maps the
// machine's own name to 127.0.1.1 in /etc/hosts. Gossip spreads IP addresses, so other machines would send this node's
// messages to themselves.
func (g *Gossip) avoidLoopback(ctx context.Context, n network, resolved netip.AddrPort) netip.AddrPort {
	const advice = "map the name to this machine's network address in /etc/hosts"
	if g.listen.Addr().IsLoopback() {
		if isMachineName(g.cfg.Listen) {
			g.log.Warn("gossip: the listen address resolves to loopback, which other machines cannot reach: "+advice,
				"listen", g.cfg.Listen, "resolved", g.listen.Addr())
		}
		return resolved
	}
	if !resolved.Addr().IsLoopback() || !isMachineName(g.cfg.Advertise) {
		return resolved
	}
	log := g.log.With("advertise", g.cfg.Advertise, "resolved", resolved.Addr())
	ip := g.networkAddress(ctx, n)
	if !ip.IsValid() {
		log.Warn("gossip: this node's name resolves to loopback, which other machines cannot reach: " + advice)
		return resolved
	}
	log.Warn("gossip: this node's name resolves to loopback, so another address is advertised; if it is wrong, "+advice,
		"address", ip)
	return netip.AddrPortFrom(ip, resolved.Port())
}

// networkAddress returns the bound address, else the one that leads to a seed, else that of the first interface. It
// returns the zero value if the machine has only loopback.
func (g *Gossip) networkAddress(ctx context.Context, n network) netip.Addr {
	if !g.listen.Addr().IsUnspecified() {
		return g.listen.Addr()
	}
	for _, seed := range g.cfg.Seeds {
		found, _ := n.lookUp(ctx, withPort(seed, DefaultPort)) // joining reports the error
		for _, to := range found {
			if ip := n.source(to); ip.IsGlobalUnicast() {
				return ip
			}
		}
	}
	for _, ip := range n.addresses() {
		if ip.IsGlobalUnicast() {
			return ip
		}
	}
	return netip.Addr{}
}

// isMachineName reports whether the host of HOST or HOST:PORT is neither an IP address nor localhost.
func isMachineName(address string) bool {
	host, _, _ := net.SplitHostPort(withPort(address, 0))
	_, err := netip.ParseAddr(host)
	return err != nil && !strings.HasSuffix("."+strings.ToLower(strings.TrimSuffix(host, ".")), ".localhost")
}

// system is the operating system's network.
type system struct{}

func (system) lookUp(ctx context.Context, address string) ([]netip.AddrPort, error) {
	return lookUp(ctx, address)
}

func (system) source(to netip.AddrPort) netip.Addr {
	conn, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(to)) // selects a route, and sends nothing
	if err != nil {
		return netip.Addr{}
	}
	defer conn.Close()
	local, _ := netip.ParseAddrPort(conn.LocalAddr().String())
	return local.Addr()
}

func (system) addresses() (ips []netip.Addr) {
	all, _ := net.InterfaceAddrs() // the caller warns if there are none
	for _, a := range all {
		if prefix, err := netip.ParsePrefix(a.String()); err == nil {
			ips = append(ips, prefix.Addr())
		}
	}
	return ips
}
