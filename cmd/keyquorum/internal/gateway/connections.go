package gateway

import (
	"bytes"
	"io"
	"log/slog"
	"math"
	"net"
	"net/http"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/keyquorum/keyquorum/internal/conns"
)

const (
	// maxHeader is the maximum size of a request's headers in bytes.
	maxHeader = 64 << 10
	// A parsed request takes about byteCost for each of its bytes, and fieldCost more for each header or form field.
	byteCost, fieldCost = 2, 128
	// ordinaryRequest is the cost that every request may have. For what goes beyond it, all requests share as much again
	// for each connection, so large requests can only crowd each other out.
	ordinaryRequest = 16 << 10

	tooManyLarge = "the gateway is reading too many large requests: send smaller headers, or see --max-connections"
	tooManyBusy  = "the gateway is serving too many requests at once: see --max-connections"
)

// connections limits the memory that a port's connections and their requests take. A watch leaves it once it has begun.
type connections struct {
	net.Listener
	set conns.Set
	log throttledLog
	// backlog has new connections wait during a burst.
	backlog backlog
	// busy counts the requests that are being served. spare is what large requests may still take.
	busy, spare atomic.Int64
}

func limitConnections(l net.Listener, most int, log *slog.Logger) *connections {
	all := &connections{Listener: l, log: throttledLog{log: log}}
	all.set.Max = most
	all.backlog.most, all.backlog.freed = int64(most-most/8), make(chan struct{}, 1)
	all.set.Full = func(net.Addr) { log.Warn("idle connections are closed for new ones: see --max-connections") }
	all.spare.Store(int64(min(max(most, 64), math.MaxInt32)) * ordinaryRequest) // at least a few of the largest
	return all
}

// Accept implements net.Listener.
func (all *connections) Accept() (net.Conn, error) {
	c, err := all.Listener.Accept()
	if err != nil {
		return nil, err
	}
	all.backlog.enter()
	return &connection{Conn: all.set.Add(c), all: all}, nil
}

// admit serves requests on at most seven eighths of the connections. The rest is for telling callers to come back,
// which is not needed while the backlog moves.
func (all *connections) admit(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		defer all.busy.Add(-1)
		if all.busy.Add(1) <= all.backlog.most || all.backlog.moves() || r.URL.Path == "/livez" {
			next.ServeHTTP(w, r)
			return
		}
		all.log.warn(tooManyBusy, refusedMessage, "status", http.StatusServiceUnavailable, "error", tooManyBusy)
		w.Header().Set("Retry-After", "1")
		http.Error(w, tooManyBusy, http.StatusServiceUnavailable)
	})
}

// connection charges what it reads to the present request.
type connection struct {
	*conns.Conn
	all  *connections
	cost atomic.Int64
	// state is an http.ConnState.
	state atomic.Int32
}

// trackConnection is an http.Server's ConnState.
func trackConnection(conn net.Conn, state http.ConnState) {
	c := conn.(*connection) //nolint:forcetypeassert // Accept has made it
	c.all.backlog.track(http.ConnState(c.state.Swap(int32(state))), state)
	// Callers repeat a request if a kept connection is closed, but not if a new one is.
	if state == http.StateNew && !c.all.backlog.moves() {
		c.Expect(longestBurst)
	} else {
		c.SetBusy(occupies(state))
	}
	if state != http.StateActive {
		c.all.spare.Add(excess(c.cost.Swap(0)))
	}
	if state == http.StateHijacked {
		c.Release()
	}
}

func requestCost(part []byte) int64 {
	return int64(byteCost*len(part) + fieldCost*(bytes.Count(part, []byte("\n"))+bytes.Count(part, []byte("&"))))
}

func excess(cost int64) int64 { return max(0, cost-ordinaryRequest) }

func (c *connection) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	switch http.ConnState(c.state.Load()) { //nolint:exhaustive // in the others it reads headers
	case http.StateHijacked:
		return n, err
	case http.StateActive:
		c.SetBusy(true) // reading a body does not make it idle
	}
	added := requestCost(b[:n])
	cost := c.cost.Add(added)
	if more := excess(cost) - excess(cost-added); more > 0 && c.all.spare.Add(-more) < 0 {
		return 0, c.refuse()
	}
	return n, err
}

// refuse responds in the server's place, which cannot be told why a request is cut short.
func (c *connection) refuse() error {
	c.all.log.warn(tooManyLarge, refusedMessage, "status", http.StatusServiceUnavailable, "error", tooManyLarge)
	_ = c.SetWriteDeadline(time.Now().Add(time.Second))
	_, _ = io.WriteString(c, "HTTP/1.1 503 Service Unavailable\r\nConnection: close\r\nRetry-After: 1\r\n"+
		"Content-Type: text/plain\r\nContent-Length: "+strconv.Itoa(len(tooManyLarge))+"\r\n\r\n"+tooManyLarge)
	_ = c.Close()
	return net.ErrClosed
}

// CloseWrite lets the server end a response, such as 431, while the caller is still sending.
func (c *connection) CloseWrite() error {
	if half, ok := c.Conn.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return nil
}
