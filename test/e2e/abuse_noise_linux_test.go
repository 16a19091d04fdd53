package e2e_test

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// halfOpen is the number of connections that send nothing, slow that of connections that send one byte of a TLS handshake a
	// second.
	halfOpen, slow = 2000, 1000
	// slowInside is the number of connections that are as slow after the TLS handshake, in several ways.
	slowInside = 300
	// noisy is the number of callers that send random bytes: one piece in each noisePace at most.
	noisy     = 8
	noisePace = 2 * time.Millisecond
	// announcers is the number of callers that announce a gossip message of a given size, once in each announcePace at most,
	// and send as much of it as the node accepts.
	announcers   = 64
	announced    = 20 << 20
	announcePace = 200 * time.Millisecond
)

// dialing opens a connection to a port.
type dialing func(ctx context.Context) (net.Conn, error)

func dialer(network, address string) dialing {
	return func(ctx context.Context) (net.Conn, error) { return new(net.Dialer).DialContext(ctx, network, address) }
}

// tally counts what was sent to a port.
type tally struct{ calls, pieces, bytes, held, announced atomic.Int64 }

func (d *tally) String() string {
	return fmt.Sprintf("%d random pieces of %d KiB in all, by %d connections; %d more that said little or nothing; %d that announced much",
		d.pieces.Load(), d.bytes.Load()>>10, d.calls.Load(), d.held.Load(), d.announced.Load())
}

// abuseOf is an attack on one kind of port.
type abuseOf func(ctx context.Context, all *sync.WaitGroup, address string, done *tally)

// attack attacks a port in all ways, for as long as the flag says, and returns what it did. It calls during meanwhile.
func (a *attacker) attack(t *testing.T, udp bool, address string, also abuseOf, during func()) *tally {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), abuse)
	defer cancel()
	var all sync.WaitGroup
	done := new(tally)
	network, largest := "tcp", 16<<10
	if udp {
		network, largest = "udp", 1400
	}
	dial := dialer(network, address)
	begin := slices.Concat(beginnings, []string{a.label, a.label + announcement})
	for i := range noisy {
		all.Go(func() { noise(ctx, dial, i, largest, begin, done) })
	}
	if !udp {
		hello := clientHello(ctx)
		for i := range min(halfOpen+slow, mayOpen(t)/2) {
			says := saying{slowly: hello}
			if i >= slow {
				says = saying{}
			}
			all.Go(func() { holdOpen(ctx, dial, says, done) })
		}
	}
	if also != nil {
		also(ctx, &all, address, done)
	}
	during()
	all.Wait()
	return done
}

// mayOpen returns how many files this process can have open.
func mayOpen(t *testing.T) int {
	t.Helper()
	var limit unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &limit); err != nil {
		t.Fatal(err)
	}
	return int(min(limit.Cur, 1<<20))
}

const (
	h2Begins = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
	// h2Settings is an empty SETTINGS frame, h2Headers the beginning of a HEADERS frame with 4 KiB.
	h2Settings = "\x00\x00\x00\x04\x00\x00\x00\x00\x00"
	h2Headers  = "\x00\x10\x00\x01\x04\x00\x00\x00\x01"
	postVerify = "POST /keyquorum.v1.TokenService/Verify HTTP/1.1\r\nHost: n\r\n"
	aBody      = "Content-Type: application/json\r\nContent-Length: 60000\r\n\r\n{"
	// announcement is the header of an encrypted gossip message of the size announced.
	announcement = "\x0a\x01\x40\x00\x00"
)

// beginnings are valid first bytes, after which a node reads what follows: nothing, a TLS record, the first lines of HTTP/2 and
// HTTP/1, and a gossip label.
var beginnings = []string{"", "\x16\x03\x01\x40\x00", h2Begins, "POST / HTTP/1.1\r\n", "\xf4\x10"}

// noise sends random bytes. A connection can begin with one of the beginnings. When the node closes the connection, noise opens
// another.
func noise(ctx context.Context, dial dialing, caller, largest int, begin []string, done *tally) {
	tick := time.NewTicker(noisePace)
	defer tick.Stop()
	random := rand.NewChaCha8([32]byte{byte(caller)})
	draw := rand.New(random)
	var conn net.Conn
	for ctx.Err() == nil {
		piece := make([]byte, 1+draw.IntN(largest))
		random.Read(piece)
		if conn == nil {
			conn, _ = dial(ctx)
			done.calls.Add(1)
			piece = append([]byte(begin[draw.IntN(len(begin))]), piece...)
		}
		if conn != nil {
			conn.SetWriteDeadline(time.Now().Add(time.Second))
			n, err := conn.Write(piece)
			done.bytes.Add(int64(n))
			done.pieces.Add(1)
			if err != nil || draw.IntN(8) == 0 {
				conn.Close()
				conn = nil
			}
		}
		select {
		case <-ctx.Done():
		case <-tick.C:
		}
	}
	if conn != nil {
		conn.Close()
	}
}

// saying is what a held connection sends: atOnce immediately, slowly one byte a second.
type saying struct{ atOnce, slowly string }

// holdOpen keeps a connection open. When the node closes it, holdOpen opens another within a second.
func holdOpen(ctx context.Context, dial dialing, says saying, done *tally) {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for ctx.Err() == nil {
		if conn, err := dial(ctx); err == nil {
			done.held.Add(1)
			hold(ctx, conn, says, tick.C)
		}
		select {
		case <-ctx.Done():
		case <-tick.C:
		}
	}
}

// hold returns when the node has closed the connection or ctx has ended.
func hold(ctx context.Context, conn net.Conn, says saying, tick <-chan time.Time) {
	over := make(chan struct{})
	go func() {
		defer close(over)
		_, _ = io.Copy(io.Discard, conn)
	}()
	defer func() { conn.Close(); <-over }()
	io.WriteString(conn, says.atOnce) // the connection may be closed already, here and below
	for {
		select {
		case <-over:
			return
		case <-ctx.Done():
			return
		case <-tick:
			if says.slowly != "" {
				io.WriteString(conn, says.slowly[:1])
				says.slowly = says.slowly[1:]
			}
		}
	}
}

// clientHello returns the first message of a correct TLS handshake.
func clientHello(ctx context.Context) string {
	here, there := net.Pipe()
	defer here.Close()
	defer there.Close()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		_ = tls.Client(here, &tls.Config{ServerName: "127.0.0.1", MinVersion: tls.VersionTLS13}).HandshakeContext(ctx)
	}()
	hello := make([]byte, 4<<10)
	n, _ := there.Read(hello)
	return string(hello[:n])
}

// insideTLS attacks a port that accepts a TLS handshake from anyone: with random bytes, slow headers and slow bodies, over
// HTTP/1.1 and HTTP/2.
func (a *attacker) insideTLS(ctx context.Context, all *sync.WaitGroup, address string, done *tally) {
	secured := func(protocol string) dialing {
		config := a.strangers["nobody"].Clone()
		config.NextProtos = []string{protocol}
		return func(ctx context.Context) (net.Conn, error) {
			return (&tls.Dialer{Config: config}).DialContext(ctx, "tcp", address)
		}
	}
	one, two := secured("http/1.1"), secured("h2")
	for i := range noisy {
		all.Go(func() { noise(ctx, one, i, 16<<10, []string{"", postVerify, postVerify + aBody}, done) })
		all.Go(func() {
			noise(ctx, two, i, 16<<10, []string{"", h2Begins, h2Begins + h2Settings, h2Begins + h2Settings + h2Headers}, done)
		})
	}
	filler := strings.Repeat(" ", 4<<10)
	for range slowInside / 3 {
		all.Go(func() { holdOpen(ctx, one, saying{postVerify, "X-Header: " + filler}, done) })
		all.Go(func() { holdOpen(ctx, one, saying{postVerify + aBody, filler}, done) })
		all.Go(func() { holdOpen(ctx, two, saying{h2Begins + h2Settings, h2Headers + filler}, done) })
	}
}

// announceMuch attacks the gossip port. The label is checked first, but the encryption key only when the whole message has
// arrived.
func (a *attacker) announceMuch(ctx context.Context, all *sync.WaitGroup, address string, done *tally) {
	dial := dialer("tcp", address)
	for range announcers {
		all.Go(func() { announce(ctx, dial, a.label+announcement, done) })
	}
}

// announce sends all of the announced message but its end, as far as the node accepts it, and then waits.
func announce(ctx context.Context, dial dialing, begin string, done *tally) {
	tick := time.NewTicker(announcePace)
	defer tick.Stop()
	piece := make([]byte, 64<<10)
	for ctx.Err() == nil {
		if conn, err := dial(ctx); err == nil {
			done.announced.Add(1)
			stop := context.AfterFunc(ctx, func() { conn.Close() })
			_, err := io.WriteString(conn, begin)
			for sent := 0; err == nil && sent < announced-len(piece); sent += len(piece) {
				_, err = conn.Write(piece)
			}
			if err == nil {
				_, _ = io.Copy(io.Discard, conn)
			}
			stop()
			conn.Close()
		}
		select {
		case <-ctx.Done():
		case <-tick.C:
		}
	}
}
