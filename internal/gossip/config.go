package gossip

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"strconv"
	"strings"

	"github.com/hashicorp/memberlist"

	"github.com/keyquorum/keyquorum/internal/refusal"
)

// KeySize is the length of Config.Key in bytes.
const KeySize = 32

// DefaultPort is the port of a seed that names none.
const DefaultPort = 7402

// Config configures a Gossip. All fields without a stated default are required.
type Config struct {
	// Listen is the HOST:PORT to bind, for TCP and UDP. With port 0 the system chooses one.
	Listen string
	// Advertise is the HOST, or HOST:PORT, at which other nodes reach this one. If empty, it is the bound address, or the machine's
	// private one if Listen is 0.0.0.0.
	Advertise string
	// Key encrypts and authenticates all gossip. It has KeySize bytes, and is the same on all nodes.
	Key []byte
	// Label tells clusters in one network apart; the same on all nodes, at most 255 bytes.
	Label string
	// Seeds are gossip addresses of other nodes, each HOST:PORT or HOST; none if empty. Names are looked up again at each attempt, and
	// can have several addresses. The node's own address does no harm.
	Seeds []string
	// NodeID is the node's unique id.
	NodeID string
	// RPCAddress and RaftAddress are the HOST:PORT at which other nodes reach this node's requests port and Raft port.
	RPCAddress, RaftAddress string
	// Logger also receives memberlist's own messages; nil for none.
	Logger *slog.Logger
	// Refused counts packets and connections without the key; nil for nothing.
	Refused *refusal.Log
}

// check reports every problem at once.
func (c Config) check() error {
	var faults []error
	for _, address := range []string{c.RPCAddress, c.RaftAddress} {
		if err := checkAddress(address); err != nil {
			faults = append(faults, fmt.Errorf("gossip: address for other nodes: %w", err))
		}
	}
	if n := len(c.meta().encode()); n > memberlist.MetaMaxSize {
		faults = append(faults, fmt.Errorf("gossip: the addresses for other nodes are too long: %d bytes encoded, at most %d are possible", n, memberlist.MetaMaxSize))
	}
	for _, seed := range c.Seeds {
		if _, _, err := splitHostPort(withPort(seed, DefaultPort)); err != nil {
			faults = append(faults, fmt.Errorf("gossip: seed %q: %w", seed, err))
		}
	}
	return errors.Join(faults...)
}

func (c Config) meta() meta { return meta{c.RPCAddress, c.RaftAddress} }

func splitHostPort(addr string) (host string, port uint16, err error) {
	host, text, err := net.SplitHostPort(addr)
	if err != nil {
		return "", 0, fmt.Errorf("must be HOST:PORT: %w", err)
	}
	n, err := strconv.ParseUint(text, 10, 16)
	if err != nil {
		return "", 0, fmt.Errorf("port %q must be a number from 0 to 65535", text)
	}
	return host, uint16(n), nil
}

// withPort adds a port to an address that is only a host.
func withPort(addr string, port uint16) string {
	if ip, err := netip.ParseAddr(addr); err == nil {
		return netip.AddrPortFrom(ip, port).String()
	}
	if strings.Contains(addr, ":") {
		return addr
	}
	return net.JoinHostPort(addr, strconv.Itoa(int(port)))
}

// resolveListen looks up the address to bind: memberlist binds every interface if it gets a name.
func (c Config) resolveListen(ctx context.Context) (netip.AddrPort, error) {
	listen := c.Listen
	if strings.HasPrefix(listen, ":") {
		listen = "0.0.0.0" + listen
	}
	at, err := lookUpOne(ctx, listen)
	if err != nil {
		return at, fmt.Errorf("gossip: listen address: %w", err)
	}
	return at, nil
}

// resolveAdvertise looks up the address for other nodes. It is invalid if none is given, and has port 0 for the bound one.
func (c Config) resolveAdvertise(ctx context.Context) (at netip.AddrPort, err error) {
	if c.Advertise == "" {
		return at, nil
	}
	if at, err = lookUpOne(ctx, withPort(c.Advertise, 0)); err != nil {
		return at, fmt.Errorf("gossip: advertised address: %w", err)
	}
	if at.Addr().IsUnspecified() {
		return at, fmt.Errorf("gossip: other nodes cannot reach the advertised address %s", at.Addr())
	}
	return at, nil
}

// lookUp returns the addresses of HOST:PORT.
func lookUp(ctx context.Context, addr string) ([]netip.AddrPort, error) {
	host, port, err := splitHostPort(addr)
	if err != nil {
		return nil, err
	}
	ips, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	if err != nil {
		return nil, fmt.Errorf("look up %q: %w", host, err)
	}
	found := make([]netip.AddrPort, 0, len(ips))
	for _, ip := range ips {
		found = append(found, netip.AddrPortFrom(ip.Unmap(), port))
	}
	return found, nil
}

// lookUpOne prefers IPv4, which all nodes of a mixed network can reach.
func lookUpOne(ctx context.Context, addr string) (netip.AddrPort, error) {
	found, err := lookUp(ctx, addr)
	if err != nil {
		return netip.AddrPort{}, err
	}
	for _, a := range found {
		if a.Addr().Is4() {
			return a, nil
		}
	}
	return found[0], nil // a look-up without an error has an address
}
