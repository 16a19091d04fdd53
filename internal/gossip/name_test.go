package gossip

import (
	"context"
	"encoding/binary"
	"io"
	"net"
	"sync/atomic"
	"testing"
)

// names is a DNS server. It resolves each published name to 127.0.0.1.
type names struct{ published atomic.Bool }

// use makes this process send its DNS queries to d until the test ends.
func (d *names) use(t *testing.T) {
	t.Helper()
	asked.Store(d)
	t.Cleanup(func() { asked.Store(nil) })
}

// asked answers this process's DNS queries. If it is nil, the machine's own servers do.
var asked atomic.Pointer[names]

// memberlist can read the resolver at any time, so it is set before the first test.
func init() { //nolint:gochecknoinits // see the comment above
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, network, address string) (net.Conn, error) {
		d := asked.Load()
		if d == nil {
			return new(net.Dialer).DialContext(ctx, network, address)
		}
		here, there := net.Pipe()
		go d.serve(there)
		return here, nil
	}}
}

// serve answers queries over TCP (RFC 1035, 4.2.2).
func (d *names) serve(c net.Conn) {
	defer c.Close()
	for {
		var size [2]byte
		if _, err := io.ReadFull(c, size[:]); err != nil {
			return
		}
		question := make([]byte, binary.BigEndian.Uint16(size[:]))
		if _, err := io.ReadFull(c, question); err != nil {
			return
		}
		answer := d.answer(question)
		if _, err := c.Write(append(binary.BigEndian.AppendUint16(nil, uint16(len(answer))), answer...)); err != nil {
			return
		}
	}
}

func (d *names) answer(question []byte) []byte {
	end := 12 // the end of the header; then there is a name, and two bytes each for type and class
	for question[end] != 0 {
		end += int(question[end]) + 1
	}
	end += 5
	answer := append([]byte{}, question[:end]...)
	copy(answer[2:12], []byte{0x84, 0, 0, 1, 0, 0, 0, 0, 0, 0}) // authoritative, one question
	switch {
	case !d.published.Load():
		answer[3] = 3 // no such name
	case question[end-3] == 1: // type A
		answer[7] = 1
		answer = append(answer, 0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4, 127, 0, 0, 1)
	}
	return answer
}

// A pod's name is published only after the pod has started, and DNS can be unavailable while a member restarts.
func TestANodeWhoseNameIsPublishedLater(t *testing.T) {
	var dns names
	dns.use(t)
	a := boot(t, "a", nil)
	b := boot(t, "b", func(c *Config) { c.Advertise = "b.test" }, a.Addr())
	b.awaitsLog(1, "this node's own name cannot be looked up")
	stranger, err := net.Dial("udp", b.Addr())
	if err != nil {
		t.Fatal(err)
	}
	defer stranger.Close()
	if _, err := stranger.Write([]byte("hello")); err != nil {
		t.Fatal(err)
	}
	dns.published.Store(true)
	b.awaits("a")
	a.awaits("b")
	b.awaitsLog(1, "this node's own name can be looked up now")
}

func TestANodeWhoseNameIsNotPublishedCanStop(t *testing.T) {
	new(names).use(t)
	a := boot(t, "a", func(c *Config) { c.Advertise = "a.test" })
	stranger, err := net.Dial("udp", a.Addr())
	if err != nil {
		t.Fatal(err)
	}
	defer stranger.Close()
	for range 3 { // the socket has a connection that was not accepted
		if _, err := stranger.Write([]byte("hello")); err != nil {
			t.Fatal(err)
		}
	}
	a.awaitsLog(1, "this node's own name cannot be looked up")
	a.stop()
}
