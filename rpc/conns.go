package rpc

import (
	"context"
	"crypto/tls"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"sync/atomic"

	"github.com/keyquorum/keyquorum/internal/conns"
)

// strangerStreams times ServerConfig.MaxConns limits the HTTP/2 streams of all unauthenticated TLS connections.
const strangerStreams = 100

// connLimits limits the connections of an http.Server.
type connLimits struct {
	// all has every connection. One without a request is idle, even if bytes arrive.
	all *conns.Set
	// strangers has the TLS connections with open streams whose caller has never authenticated; a new one replaces the
	// oldest. The streams themselves cannot be counted: net/http answers malformed requests without the handler.
	strangers *conns.Set
	open      sync.Map // the *connection of each net.Conn
}

// connection is what connLimits knows about a connection.
type connection struct {
	inAll         *conns.Conn
	inStrangers   atomic.Pointer[conns.Conn] // nil while it is not among them
	authenticated atomic.Bool
}

type connectionKey struct{}

func newConnLimits(most, streams int, log *slog.Logger) *connLimits {
	perHost, strangers := most-most/4, max(16, most*strangerStreams/streams)
	return &connLimits{
		all: &conns.Set{Max: most, MaxPerHost: perHost, Full: func(net.Addr) {
			log.Warn("connections are refused: too many", "most", most, "most_from_one_address", perHost)
		}},
		strangers: &conns.Set{Max: strangers, Full: func(net.Addr) {
			log.Warn("connections without credentials are closed: too many have open requests", "most", strangers)
		}},
	}
}

// accept is the server's ConnContext.
func (l *connLimits) accept(ctx context.Context, c net.Conn) context.Context {
	conn := &connection{inAll: l.all.Add(c)}
	l.open.Store(c, conn)
	return context.WithValue(withConnCaller(ctx, c), connectionKey{}, conn)
}

// track is the server's ConnState.
func (l *connLimits) track(c net.Conn, state http.ConnState) {
	known, _ := l.open.Load(c)
	conn, ok := known.(*connection)
	if !ok {
		return
	}
	conn.leaveStrangers()
	conn.inAll.SetBusy(state == http.StateActive)
	switch state {
	case http.StateActive:
		secured, ok := c.(*tls.Conn)
		if ok && !conn.authenticated.Load() && secured.ConnectionState().NegotiatedProtocol == "h2" {
			conn.inStrangers.Store(l.strangers.Add(secured.NetConn())) // closing a tls.Conn can block
		}
	case http.StateNew, http.StateIdle:
	case http.StateClosed, http.StateHijacked:
		l.open.Delete(c)
		conn.inAll.Release()
	}
}

func (c *connection) leaveStrangers() {
	if entry := c.inStrangers.Swap(nil); entry != nil {
		entry.Release()
	}
}

// trustConnection notes that the caller of a request has authenticated.
func trustConnection(ctx context.Context) {
	if conn, ok := ctx.Value(connectionKey{}).(*connection); ok {
		conn.authenticated.Store(true)
		conn.leaveStrangers()
	}
}
