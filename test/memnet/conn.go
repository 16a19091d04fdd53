package memnet

import (
	"io"
	"net"
	"os"
	"slices"
	"syscall"
	"time"
)

// conn is one end of a connection. The Net's mutex guards it.
type conn struct {
	net           *Net
	local, remote Addr
	dialled       bool // this end opened the connection
	peer          *conn
	in, out       *pipe

	closed      bool
	reset       bool
	read, write deadline
}

// newPair returns both ends of a new connection, first that of near.
func newPair(n *Net, near, far Addr) (*conn, *conn) {
	there, back := newPipe(n, near.host(), far.host(), far.port()), newPipe(n, far.host(), near.host(), "")
	a := &conn{net: n, local: near, remote: far, in: back, out: there, dialled: true}
	b := &conn{net: n, local: far, remote: near, in: there, out: back, peer: a}
	a.peer = b
	return a, b
}

// Read returns data that has arrived, or waits for some.
func (c *conn) Read(b []byte) (int, error) {
	c.net.mu.Lock()
	defer c.net.mu.Unlock()
	for {
		if err := c.fault(&c.read); err != nil {
			return 0, opError("read", c.local, c.remote, err)
		}
		if len(b) == 0 {
			return 0, nil
		}
		if n, ok := c.in.receive(b); n > 0 {
			return n, nil
		} else if ok {
			return 0, io.EOF
		}
		c.in.changed.Wait()
	}
}

// Write sends b. It blocks while too much data is in transit. Success does not mean that b has arrived or will arrive.
func (c *conn) Write(b []byte) (int, error) {
	c.net.mu.Lock()
	defer c.net.mu.Unlock()
	sent := 0
	for {
		err := c.fault(&c.write)
		if err == nil && c.out.deaf && c.in.over() {
			err = os.NewSyscallError("write", syscall.EPIPE)
		}
		if err != nil {
			return sent, opError("write", c.local, c.remote, err)
		}
		if sent == len(b) {
			return sent, nil
		}
		if free := c.net.window - c.out.size; free > 0 {
			part := b[sent:min(len(b), sent+free)]
			c.out.send(segment{data: slices.Clone(part)})
			sent += len(part)
			continue
		}
		c.out.changed.Wait()
	}
}

// fault returns the error with which reads or writes fail, or nil.
func (c *conn) fault(d *deadline) error {
	switch {
	case c.closed:
		return net.ErrClosed
	case c.reset:
		return syscall.ECONNRESET
	case d.passed():
		return os.ErrDeadlineExceeded
	}
	return nil
}

// Close ends the stream. The other end can still read what was sent before, then gets io.EOF, and cannot write any more.
func (c *conn) Close() error {
	c.net.mu.Lock()
	defer c.net.mu.Unlock()
	if c.closed {
		return opError("close", c.local, c.remote, net.ErrClosed)
	}
	c.shut()
	if !c.reset {
		c.out.send(segment{end: true})
	}
	if c.peer.closed {
		c.forget()
	}
	return nil
}

// shut closes this end without notifying the other.
func (c *conn) shut() {
	c.closed = true
	c.read.stop()
	c.write.stop()
	c.in.deaf = true
	c.in.clear()
	c.out.changed.Broadcast()
}

// die closes this end as the end of its process does: the other end sees a reset, now or when the links are healed. If this end
// was closed before, the operating system completes that in the normal way.
func (c *conn) die() {
	if c.closed {
		return
	}
	c.shut()
	if c.net.open(c.local.host(), c.remote.host()) && !c.out.torn {
		c.abort()
		return
	}
	c.out.torn = true
}

// abort resets the connection at both ends.
func (c *conn) abort() {
	if c.reset {
		return
	}
	c.net.traffic.Reset++
	for _, end := range []*conn{c, c.peer} {
		end.reset = true
		end.in.clear()
	}
	c.forget()
}

// torn reports whether data was lost in either direction.
func (c *conn) torn() bool { return c.out.torn || c.in.torn }

func (c *conn) forget() {
	c.net.conns = slices.DeleteFunc(c.net.conns, func(other *conn) bool { return other == c || other == c.peer })
}

// LocalAddr returns the address of this end, RemoteAddr that of the other end.
func (c *conn) LocalAddr() net.Addr  { return c.local }
func (c *conn) RemoteAddr() net.Addr { return c.remote }

// SetDeadline sets the time after which Read and Write fail with os.ErrDeadlineExceeded; zero for never.
func (c *conn) SetDeadline(t time.Time) error {
	if err := c.SetReadDeadline(t); err != nil {
		return err
	}
	return c.SetWriteDeadline(t)
}

// SetReadDeadline sets the time after which Read fails.
func (c *conn) SetReadDeadline(t time.Time) error { return c.setDeadline(&c.read, c.in, t) }

// SetWriteDeadline sets the time after which Write fails.
func (c *conn) SetWriteDeadline(t time.Time) error { return c.setDeadline(&c.write, c.out, t) }

func (c *conn) setDeadline(d *deadline, p *pipe, t time.Time) error {
	c.net.mu.Lock()
	defer c.net.mu.Unlock()
	if c.closed {
		return opError("set", c.local, c.remote, net.ErrClosed)
	}
	d.stop()
	d.at = t
	if wait := time.Until(t); !t.IsZero() && wait > 0 {
		d.timer = time.AfterFunc(wait, p.wake)
	}
	p.changed.Broadcast()
	return nil
}

// deadline is the time after which an operation fails.
type deadline struct {
	at    time.Time
	timer *time.Timer
}

func (d *deadline) passed() bool { return !d.at.IsZero() && !time.Now().Before(d.at) }

func (d *deadline) stop() {
	if d.timer != nil {
		d.timer.Stop()
	}
}
