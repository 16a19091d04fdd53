package raftnet

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/hashicorp/raft"
)

// What TCPConfig's zero fields stand for.
const (
	DefaultTimeout  = 5 * time.Second
	DefaultMaxConns = 512
)

// maxPool is how many idle connections are kept for each node.
const maxPool = 4

// TCPConfig is what NewTCP works with.
//
// Whoever can connect to the Raft port can lead the cluster. So Listener and Dial should use TLS with nodes' certificates; without it, the
// port belongs in a private network. Raft needs 260 KiB for each connection, and limits neither the size of requests nor idle time. So
// it gets a connection only after the other side has sent the id of the node that it wants, and MaxConns limits all connections.
type TCPConfig struct {
	Config
	// Listener accepts connections from other nodes. The transport owns it.
	Listener net.Listener
	// Dial connects to other nodes; net.Dialer's if nil.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
	// Advertise is the HOST:PORT at which other nodes reach Listener; the Listener's own address if empty.
	Advertise string
	// LocalID is this node's id. If it is set, each connection begins with the id of the node that it is for, and other nodes close it:
	// a node that lost its data directory, and so its vote, must not answer as the node that it was. All members of a cluster set it, or
	// none.
	LocalID raft.ServerID
	// Timeout is for connecting, and for each request with its answer, which includes a follower's fsync; DefaultTimeout if zero. A
	// snapshot can take longer: it fails if no byte is sent or received for that long.
	Timeout time.Duration
	// MaxConns is how many incoming connections can be open; DefaultMaxConns if zero. A quarter is for those that have not sent an id yet.
	// A new connection beyond that closes the one that has been idle for the longest.
	MaxConns int
	// FallbackAddress returns a second HOST:PORT for a node that does not answer at the first; empty for none. It may be nil.
	FallbackAddress func(id raft.ServerID) raft.ServerAddress
	// Refused is called for each incoming connection that is not for this node; it may be nil.
	Refused func(from net.Addr, err error)
	// WrapTransport wraps Raft's transport below the repairs, where a simulation loses, delays and repeats messages; nil for nothing.
	WrapTransport func(Inner) Inner
}

func (c TCPConfig) withDefaults() TCPConfig {
	c.Config = c.Config.withDefaults()
	if c.Dial == nil {
		c.Dial = new(net.Dialer).DialContext
	}
	c.Timeout = cmp.Or(c.Timeout, DefaultTimeout)
	c.MaxConns = cmp.Or(c.MaxConns, DefaultMaxConns)
	if c.Advertise == "" && c.Listener != nil {
		c.Advertise = c.Listener.Addr().String()
	}
	if c.FallbackAddress == nil {
		c.FallbackAddress = func(raft.ServerID) raft.ServerAddress { return "" }
	}
	if c.Refused == nil {
		c.Refused = func(net.Addr, error) {}
	}
	return c
}

func (c TCPConfig) validate() error {
	if c.Listener == nil {
		return errors.New("raft transport: no listener given")
	}
	host, _, err := net.SplitHostPort(c.Advertise)
	if err != nil {
		return fmt.Errorf("raft transport: the address for other nodes must be HOST:PORT: %w", err)
	}
	if ip := net.ParseIP(host); host == "" || ip != nil && ip.IsUnspecified() {
		return fmt.Errorf("raft transport: other nodes cannot reach %q: advertise a host they can", c.Advertise)
	}
	return nil
}

// NewTCP makes the transport of a node: Raft's own TCP transport with the repairs. Close also closes the listener and all connections. If
// NewTCP fails, the caller still owns the listener.
func NewTCP(cfg TCPConfig) (*Transport, error) {
	cfg = cfg.withDefaults()
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	var inner Inner = raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Logger:          cfg.Logger,
		Stream:          newStream(cfg),
		MaxPool:         maxPool,
		MaxRPCsInFlight: 1,
		Timeout:         cfg.Timeout,
	})
	if cfg.WrapTransport != nil {
		inner = cfg.WrapTransport(inner)
	}
	t := Wrap(inner, cfg.Config)
	t.sendsRecipient = cfg.LocalID != ""
	return t, nil
}
