// Package memnet is an in-memory network in which tests can cause faults. Whole clusters run on it, with the real code of
// Raft's transport and of net/http. It also works in a testing/synctest bubble, where time is virtual.
//
// Hosts have names ("n1"), and addresses are HOST:PORT ("n1:7401"). A link is the connection from one host to another, in one
// direction. A host can always reach itself. The faults:
//
//   - A link is cut (Cut, CutOneWay, Isolate). Data is lost without an error: writes succeed, reads block, and dials block
//     until their context ends. Data that had arrived can still be read. The other end does not notice a Close either. When the
//     link is healed, a connection that has lost data is reset at both ends, so no stream ever has a gap. An idle connection
//     survives.
//   - A link is held (Hold). Data waits, in order, and arrives when the link is healed. Writes block once the connection's
//     buffer is full.
//   - A port is blocked (Block), as by a firewall. Data to this port is lost or refused, and other ports still work.
//   - A host is frozen (Freeze), as if it were paused. All its links are held, also those to hosts that appear later.
//   - A link is slow (Delay). Resets are not delayed.
//   - Connections are reset (Reset), as by a middlebox that has lost their state.
//   - A host is stopped (Stop), as if its process were killed. Its listeners and connections are gone. The other ends see a
//     reset, unless a link between them is cut. New connections are refused, as at any port without a listener.
//
// Like TCP, a stream never loses, reorders or corrupts data.
//
// In a synctest bubble, create the Net inside the bubble. All methods are safe for concurrent use.
package memnet

import (
	"context"
	"fmt"
	"net"
	"os"
	"strconv"
	"sync"
	"syscall"
	"time"
)

// DialTimeout is how long dialling over a cut link blocks, unless its context ends before.
const DialTimeout = 30 * time.Second

const (
	backlog   = 128   // connections waiting to be accepted
	firstPort = 49152 // the first port that is assigned to clients and for port 0
)

// Net is a network. Create it with New.
type Net struct {
	mu        sync.Mutex // guards all fields of the Net, its listeners and its connections
	changed   *sync.Cond // signals changes of the network to waiting dials
	listeners map[string]*listener
	conns     []*conn // in the order of their creation, so that faults always affect them in the same order
	ports     map[string]int
	lives     map[string]int // how often each host was stopped
	links     map[link]*state
	isolated  map[string]bool
	frozen    map[string]bool
	blocks    []Block
	window    int
	traffic   Traffic
	sent      map[string]Sent // by host
}

// New returns a network without hosts. A host exists once it listens or dials.
func New() *Net {
	n := &Net{
		listeners: make(map[string]*listener),
		ports:     make(map[string]int),
		lives:     make(map[string]int),
		links:     make(map[link]*state),
		isolated:  make(map[string]bool),
		frozen:    make(map[string]bool),
		window:    defaultWindow,
		sent:      make(map[string]Sent),
	}
	n.changed = sync.NewCond(&n.mu)
	return n
}

// Addr is an address in a Net, HOST:PORT.
type Addr string

// Network returns "tcp", which a Net imitates.
func (Addr) Network() string  { return "tcp" }
func (a Addr) String() string { return string(a) }

func (a Addr) host() string {
	host, _, _ := net.SplitHostPort(string(a))
	return host
}

func (a Addr) port() string {
	_, port, _ := net.SplitHostPort(string(a))
	return port
}

// Listen listens at addr, which must name a host. Port 0 selects a free port. It returns syscall.EADDRINUSE if the address is
// in use.
func (n *Net) Listen(addr string) (net.Listener, error) {
	host, port, err := net.SplitHostPort(addr)
	if err != nil || host == "" {
		return nil, opError("listen", nil, Addr(addr), &net.AddrError{Err: "want HOST:PORT with a host", Addr: addr})
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if port == "0" {
		addr = n.freePort(host)
	}
	if n.listeners[addr] != nil {
		return nil, opError("listen", nil, Addr(addr), os.NewSyscallError("bind", syscall.EADDRINUSE))
	}
	l := &listener{net: n, addr: Addr(addr), ready: sync.NewCond(&n.mu)}
	n.listeners[addr] = l
	n.changed.Broadcast()
	return l, nil
}

func (n *Net) freePort(host string) string {
	if n.ports[host] == 0 {
		n.ports[host] = firstPort
	}
	n.ports[host]++
	return net.JoinHostPort(host, strconv.Itoa(n.ports[host]-1))
}

// Dialer returns a dial function for connections from a host, for example for net/http's DialContext. It stops working when
// Stop is called for the host. So remaining goroutines of a killed node can reach no other node, and a restarted node needs a
// new Dialer.
func (n *Net) Dialer(from string) func(ctx context.Context, network, address string) (net.Conn, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	life := n.lives[from]
	return func(ctx context.Context, _, address string) (net.Conn, error) {
		c, err := n.dial(ctx, from, life, Addr(address))
		if err != nil {
			return nil, opError("dial", nil, Addr(address), err)
		}
		return c, nil
	}
}

func (n *Net) dial(ctx context.Context, from string, life int, to Addr) (*conn, error) {
	if to.host() == "" {
		return nil, &net.AddrError{Err: "want HOST:PORT with a host", Addr: string(to)}
	}
	ctx, cancel := context.WithTimeout(ctx, DialTimeout)
	defer cancel()
	defer context.AfterFunc(ctx, n.wakeDials)()
	if err := n.roundTrip(ctx, from, to.host()); err != nil {
		return nil, err
	}

	n.mu.Lock()
	defer n.mu.Unlock()
	for {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		if n.lives[from] != life {
			return nil, fmt.Errorf("host %s was stopped: %w", from, net.ErrClosed)
		}
		block := n.blocked(from, to.host(), to.port())
		if block != nil && block.Refuse {
			return nil, os.NewSyscallError("connect", syscall.ECONNREFUSED)
		}
		if block == nil && n.open(from, to.host()) && n.open(to.host(), from) {
			l := n.listeners[string(to)]
			if l == nil {
				return nil, os.NewSyscallError("connect", syscall.ECONNREFUSED)
			}
			if len(l.queue) < backlog {
				return n.connect(from, l), nil
			}
		}
		n.changed.Wait()
	}
}

func (n *Net) wakeDials() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.changed.Broadcast()
}

// roundTrip waits for as long as connecting takes on slow links.
func (n *Net) roundTrip(ctx context.Context, a, b string) error {
	n.mu.Lock()
	d := n.delay(a, b) + n.delay(b, a)
	n.mu.Unlock()
	if d == 0 {
		return nil
	}
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// connect creates a connection from a host to l, and adds it to l's queue.
func (n *Net) connect(from string, l *listener) *conn {
	near, far := newPair(n, Addr(n.freePort(from)), l.addr)
	n.conns = append(n.conns, near, far)
	l.queue = append(l.queue, far)
	l.ready.Signal()
	return near
}

func opError(op string, from, to net.Addr, err error) error {
	return &net.OpError{Op: op, Net: "tcp", Source: from, Addr: to, Err: err}
}

type listener struct {
	net    *Net
	addr   Addr
	ready  *sync.Cond
	queue  []*conn
	closed bool
}

// Accept waits for the next connection.
func (l *listener) Accept() (net.Conn, error) {
	l.net.mu.Lock()
	defer l.net.mu.Unlock()
	for !l.closed && len(l.queue) == 0 {
		l.ready.Wait()
	}
	if l.closed {
		return nil, opError("accept", nil, l.addr, net.ErrClosed)
	}
	c := l.queue[0]
	l.queue = l.queue[1:]
	l.net.changed.Broadcast()
	return c, nil
}

// Close ends Accept, and resets connections that were not accepted yet.
func (l *listener) Close() error {
	l.net.mu.Lock()
	defer l.net.mu.Unlock()
	if l.closed {
		return opError("close", nil, l.addr, net.ErrClosed)
	}
	l.shut()
	return nil
}

func (l *listener) shut() {
	l.closed = true
	delete(l.net.listeners, string(l.addr))
	for _, c := range l.queue {
		c.abort()
	}
	l.queue = nil
	l.ready.Broadcast()
	l.net.changed.Broadcast()
}

// Addr returns the listener's address.
func (l *listener) Addr() net.Addr { return l.addr }
