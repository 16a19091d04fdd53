package raftnet

import (
	"errors"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/keyquorum/keyquorum/internal/testkit"
)

// onLoopback creates a transport over real sockets.
func onLoopback(t *testing.T, tune func(*TCPConfig)) *Transport {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	cfg := TCPConfig{Listener: l}
	if tune != nil {
		tune(&cfg)
	}
	trans, err := NewTCP(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { trans.Close() })
	go follow(trans, new(int))
	return trans
}

func TestTCP(t *testing.T) {
	a, b := onLoopback(t, nil), onLoopback(t, nil)
	var resp raft.AppendEntriesResponse
	if err := a.AppendEntries("b", b.LocalAddr(), &raft.AppendEntriesRequest{Term: 1}, &resp); err != nil || !resp.Success {
		t.Errorf("append: %+v, %v", resp, err)
	}
	if err := b.Close(); err != nil {
		t.Error(err)
	}
	for range 2 { // the pooled connection, then a new one
		if err := a.AppendEntries("b", b.LocalAddr(), &raft.AppendEntriesRequest{Term: 1}, &resp); err == nil {
			t.Error("append to a closed transport succeeded")
		}
	}
}

// Close also closes the connections that other nodes opened. The library leaves them open.
func TestTCPCloseEndsConnections(t *testing.T) {
	trans := onLoopback(t, nil)
	c, err := net.Dial("tcp", string(trans.LocalAddr()))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if err := trans.Close(); err != nil {
		t.Fatal(err)
	}
	expectEnd(t, c)
}

// Connections of unknown callers do not exclude members, and are closed after a short time.
func TestTCPBoundsConnections(t *testing.T) {
	trans := onLoopback(t, func(c *TCPConfig) { c.MaxConns, c.LocalID, c.Timeout = 8, "n", time.Hour })
	ask := func(peer *Transport) error {
		return peer.AppendEntries("n", trans.LocalAddr(), &raft.AppendEntriesRequest{Term: 1}, new(raft.AppendEntriesResponse))
	}
	old := onLoopback(t, func(c *TCPConfig) { c.LocalID = "old" })
	if err := ask(old); err != nil { // the connection stays in the pool
		t.Fatal(err)
	}
	var closed atomic.Int32
	for range 10 {
		stranger, err := net.Dial("tcp", string(trans.LocalAddr()))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { stranger.Close() })
		go func() {
			io.Copy(io.Discard, stranger)
			closed.Add(1)
		}()
	}
	testkit.Await(t, "all but two of the strangers' connections to be closed", func() bool { return closed.Load() == 8 })
	for _, peer := range []*Transport{old, onLoopback(t, func(c *TCPConfig) { c.LocalID = "young" })} {
		if err := ask(peer); err != nil {
			t.Errorf("a member's connection: %v", err)
		}
	}
}

func TestTCPDoesNotWaitForUnknownCallers(t *testing.T) {
	trans := onLoopback(t, func(c *TCPConfig) { c.LocalID, c.Timeout = "n", 50*time.Millisecond })
	stranger, err := net.Dial("tcp", string(trans.LocalAddr()))
	if err != nil {
		t.Fatal(err)
	}
	defer stranger.Close()
	expectEnd(t, stranger)
}

// expectEnd waits until the other side has closed the connection.
func expectEnd(t *testing.T, c net.Conn) {
	t.Helper()
	c.SetReadDeadline(time.Now().Add(time.Minute))
	if _, err := io.Copy(io.Discard, c); err != nil && errors.Is(err, net.ErrClosed) {
		t.Fatal(err)
	} else if timeout, ok := errors.AsType[net.Error](err); ok && timeout.Timeout() {
		t.Fatal("the connection is still open")
	}
}

func TestTCPAdvertise(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	for _, addr := range []string{"0.0.0.0:7401", "[::]:7401", ":7401", "node1"} {
		if trans, err := NewTCP(TCPConfig{Listener: l, Advertise: addr}); err == nil {
			trans.Close()
			t.Errorf("%q was accepted", addr)
		}
	}
	if _, err := NewTCP(TCPConfig{Advertise: "node1:7401"}); err == nil {
		t.Error("a missing listener was accepted")
	}
	trans, err := NewTCP(TCPConfig{Listener: l, Advertise: "node1:7401"})
	if err != nil {
		t.Fatal(err)
	}
	defer trans.Close()
	if got := trans.LocalAddr(); got != "node1:7401" {
		t.Errorf("advertises %q", got)
	}
}

// Raft allocates 256 KiB for each connection that it gets.
func TestTCPPassesNoUnknownCallerToRaft(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	cfg := TCPConfig{Listener: l, Dial: new(net.Dialer).DialContext, LocalID: "n"}
	s := newStream(cfg.withDefaults())
	defer s.Close()
	var said []net.Conn
	for _, greeting := range []string{"", "\x01", "\x05other", "\x01n"} {
		c, err := net.Dial("tcp", l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close() })
		if _, err := io.WriteString(c, greeting); err != nil {
			t.Fatal(err)
		}
		said = append(said, c)
	}
	member, err := s.Accept()
	if err != nil || member.RemoteAddr().String() != said[3].LocalAddr().String() {
		t.Errorf("accepted %v, %v", member, err)
	}
}
