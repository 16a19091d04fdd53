//go:build !race

package gateway

import (
	"bytes"
	"crypto/rand"
	"errors"
	"io"
	"net"
	"syscall"
	"testing"

	"golang.org/x/net/nettest"

	"github.com/keyquorum/keyquorum/internal/testkit"
)

// directPair returns both ends of a connection on loopback.
func directPair() (near, far net.Conn, stop func(), err error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, nil, nil, err
	}
	defer l.Close()
	if near, err = net.Dial("tcp", l.Addr().String()); err != nil {
		return nil, nil, nil, err
	}
	if far, err = l.Accept(); err != nil {
		return nil, nil, nil, errors.Join(err, near.Close())
	}
	return direct(near), direct(far), func() { _, _ = near.Close(), far.Close() }, nil
}

func TestDirectSocketIsAConn(t *testing.T) {
	testkit.Full(t)
	nettest.TestConn(t, directPair)
}

func TestDirectSocketWritesMoreThanTheKernelTakes(t *testing.T) {
	near, far, stop, err := directPair()
	if err != nil {
		t.Fatal(err)
	}
	defer stop()
	sent := make([]byte, 8<<20)
	rand.Read(sent)
	go func() {
		_, _ = near.Write(sent) // the reader finds what is missing
		_ = near.Close()
	}()
	if got, err := io.ReadAll(far); err != nil || !bytes.Equal(got, sent) {
		t.Errorf("read %d of %d bytes, or others: %v", len(got), len(sent), err)
	}
}

// net/http tells by the operation's name that a caller has gone.
func TestDirectSocketFailsLikeOthers(t *testing.T) {
	near, far, stop, err := directPair()
	if err != nil {
		t.Fatal(err)
	}
	defer stop()
	if err := errors.Join(far.(*directSocket).socket.(*net.TCPConn).SetLinger(0), far.Close()); err != nil {
		t.Fatal(err)
	}
	for conn, want := range map[net.Conn]error{near: syscall.ECONNRESET, far: net.ErrClosed} {
		n, err := conn.Read(make([]byte, 1))
		if failed, ok := errors.AsType[*net.OpError](err); n != 0 || !ok || failed.Op != "read" || !errors.Is(err, want) {
			t.Errorf("read %d bytes with the error %v, not %v", n, err, want)
		}
	}
}
