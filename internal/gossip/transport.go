package gossip

import (
	"context"
	"fmt"
	"log"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/keyquorum/keyquorum/internal/conns"
)

// bindTries is how many ports to try if the system chooses them: a free TCP port can be in use for UDP.
const bindTries = 10

// maxStreams limits the incoming streams that are open at a time. Nodes need one each, for a moment; memberlist waits ten seconds
// for the first byte of a connection.
const maxStreams = 64

// maxStream limits the bytes read from one stream, since memberlist reads up to 20 MiB before it checks their encryption. A node
// sends up to 650 bytes about each node that it knows. So this is enough for 390 nodes, or 1,500 with addresses of the usual length.
const maxStream = 256 << 10

var errTooLong = fmt.Errorf("the other node sends more than %d KiB", maxStream>>10)

// transport wraps memberlist's socket transport. It limits the number of incoming streams and the bytes read from each.
// It can also close its outgoing streams, so that a shutdown never waits for a silent node.
type transport struct {
	*memberlist.NetTransport
	streams chan net.Conn
	closed  chan struct{} // once the sockets are
	in, out conns.Set     // streams from other nodes, and to them
	running sync.WaitGroup
	ended   sync.Once
	calls   context.Context //nolint:containedctx // the transport's own life: it ends with closeOutgoing
	cancel  context.CancelFunc
}

var _ memberlist.NodeAwareTransport = (*transport)(nil)

func listenAt(at netip.AddrPort, logger *log.Logger) (*transport, error) {
	conf := &memberlist.NetTransportConfig{
		BindAddrs: []string{at.Addr().String()}, BindPort: int(at.Port()), Logger: logger,
	}
	tries := 1
	if at.Port() == 0 {
		tries = bindTries
	}
	for {
		inner, err := memberlist.NewNetTransport(conf)
		if err == nil {
			return newTransport(inner), nil
		}
		if tries--; tries == 0 {
			return nil, fmt.Errorf("gossip: listen on %s: %w", at, err)
		}
	}
}

func newTransport(inner *memberlist.NetTransport) *transport {
	//nolint:forbidigo // memberlist's interface gives no context to hang calls on
	calls, cancel := context.WithCancel(context.Background())
	t := &transport{NetTransport: inner, streams: make(chan net.Conn), closed: make(chan struct{}), calls: calls, cancel: cancel}
	t.in.Max = maxStreams
	t.running.Go(t.accept)
	return t
}

// StreamCh returns the streams that other nodes open.
func (t *transport) StreamCh() <-chan net.Conn { return t.streams }

// accept takes streams until the sockets are closed: they cannot be closed while a stream waits.
func (t *transport) accept() {
	for {
		select {
		case conn := <-t.NetTransport.StreamCh():
			t.pass(conn)
		case <-t.closed:
			return
		}
	}
}

// pass passes a stream to memberlist. Beyond maxStreams, the one that has been idle for the longest is closed.
func (t *transport) pass(conn net.Conn) {
	s := t.in.Add(&limited{Conn: conn, left: maxStream})
	select {
	case t.streams <- s:
	case <-t.calls.Done():
		_ = s.Close()
	}
}

// DialTimeout opens a stream that ends with closeOutgoing at the latest.
func (t *transport) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	dialer := net.Dialer{Timeout: timeout}
	conn, err := dialer.DialContext(t.calls, "tcp", addr)
	if err != nil {
		return nil, err
	}
	return t.out.Add(&limited{Conn: conn, left: maxStream}), nil
}

// DialAddressTimeout is DialTimeout; names of nodes make no difference.
func (t *transport) DialAddressTimeout(a memberlist.Address, timeout time.Duration) (net.Conn, error) {
	return t.DialTimeout(a.Addr, timeout)
}

// closeOutgoing closes the streams that this node has opened, and any that it opens later.
func (t *transport) closeOutgoing() {
	t.cancel()
	t.out.Close()
}

// Shutdown ends the streams that this node opened, and closes its sockets.
func (t *transport) Shutdown() error {
	t.closeOutgoing()
	t.running.Go(t.drop)
	err := t.NetTransport.Shutdown()
	t.ended.Do(func() { close(t.closed) })
	t.running.Wait()
	return err
}

// drop discards packets during Shutdown: the sockets cannot be closed while one waits.
func (t *transport) drop() {
	for {
		select {
		case <-t.PacketCh():
		case <-t.closed:
			return
		}
	}
}

// limited is a stream that is closed if the other side sends more than maxStream. One goroutine reads at a time.
type limited struct {
	net.Conn
	left int
}

func (l *limited) Read(p []byte) (int, error) {
	if l.left == 0 {
		_ = l.Close() // at once: memberlist would answer first
		return 0, errTooLong
	}
	n, err := l.Conn.Read(p[:min(len(p), l.left)])
	l.left -= n
	return n, err
}
