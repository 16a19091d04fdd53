//go:build unix

package e2e

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// Proxy forwards connections to a server. It counts the traffic, and can delay the answers.
type Proxy struct {
	// Addr is the address at which it listens.
	Addr string

	delay, connections, sent atomic.Int64
	all                      sync.WaitGroup
}

// NewProxy starts a proxy for the address. It runs until the end of the test.
func NewProxy(t testing.TB, to string) *Proxy {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	p := &Proxy{Addr: l.Addr().String()}
	ctx, end := context.WithCancel(context.Background())
	p.all.Go(func() {
		for {
			caller, err := l.Accept()
			if err != nil {
				return
			}
			p.connections.Add(1)
			p.all.Go(func() { p.forward(ctx, caller, to) })
		}
	})
	t.Cleanup(func() {
		end()
		_ = l.Close()
		p.all.Wait()
	})
	return p
}

// Delay delays each piece of an answer by d.
func (p *Proxy) Delay(d time.Duration) { p.delay.Store(int64(d)) }

// Connections returns how many connections the proxy has accepted.
func (p *Proxy) Connections() int64 { return p.connections.Load() }

// Sent returns how many bytes the callers have sent towards the server.
func (p *Proxy) Sent() int64 { return p.sent.Load() }

func (p *Proxy) forward(ctx context.Context, caller net.Conn, to string) {
	defer caller.Close()
	server, err := new(net.Dialer).DialContext(ctx, "tcp", to)
	if err != nil {
		return
	}
	defer server.Close()
	defer context.AfterFunc(ctx, func() { _, _ = caller.Close(), server.Close() })()
	p.all.Go(func() {
		pass(caller, server, func(int) { <-time.After(time.Duration(p.delay.Load())) })
		_ = caller.(*net.TCPConn).CloseWrite() // the caller may still be sending, and a reset would discard the answer
	})
	pass(server, caller, func(size int) { p.sent.Add(int64(size)) })
}

// pass copies one direction of a connection until either side closes it. It calls before for each piece.
func pass(to, from net.Conn, before func(size int)) {
	buffer := make([]byte, 32<<10)
	for {
		n, err := from.Read(buffer)
		if err != nil {
			return
		}
		before(n)
		if _, err := to.Write(buffer[:n]); err != nil {
			return
		}
	}
}
