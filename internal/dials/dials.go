// Package dials keeps a burst of HTTPS requests from becoming a burst of TLS handshakes.
package dials

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"net/http/httptrace"
	"sync"
	"sync/atomic"
	"time"
)

// maxDialWait limits how long a dial that hangs can delay others.
const maxDialWait = 500 * time.Millisecond

var errNotNeeded = errors.New("the request no longer needs a connection")

// Share makes concurrent requests wait for one new HTTP/2 connection. It replaces t's DialTLSContext, which must
// be set, and applies to the requests that are sent through the result.
//
// By itself, net/http dials once for each request that finds no free stream, and closes all but one of the connections
// after their handshakes. Its settings do not help: MaxConnsPerHost would also limit HTTP/1.1 to as many requests, and
// StrictMaxConcurrentRequests counts waiting requests as streams, so that they block each other.
func Share(t *http.Transport) http.RoundTripper {
	s := &sharer{transport: t, dial: t.DialTLSContext, hosts: make(map[string]*host)}
	t.DialTLSContext = s.dialInTurn
	return s
}

type sharer struct {
	transport *http.Transport
	dial      func(ctx context.Context, network, address string) (net.Conn, error)

	mu    sync.Mutex
	hosts map[string]*host // by address
}

type host struct {
	// turn is held during a dial.
	turn chan struct{}
	// http1 is set if the last connection was not HTTP/2. Then each request needs its own.
	http1 atomic.Bool
}

// demand links a dial to the request that started it. A dial's context has the request's values, but outlives it.
type demand struct {
	connected atomic.Bool
	ended     chan struct{}
}

type demandKey struct{}

func (s *sharer) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.URL.Scheme != "https" {
		return s.transport.RoundTrip(r)
	}
	d := &demand{ended: make(chan struct{})}
	defer close(d.ended)
	ctx := httptrace.WithClientTrace(context.WithValue(r.Context(), demandKey{}, d), &httptrace.ClientTrace{
		GetConn: func(string) { d.connected.Store(false) },
		GotConn: func(httptrace.GotConnInfo) { d.connected.Store(true) },
	})
	return s.transport.RoundTrip(r.WithContext(ctx))
}

func (s *sharer) dialInTurn(ctx context.Context, network, address string) (net.Conn, error) {
	h := s.host(address)
	if d, ok := ctx.Value(demandKey{}).(*demand); ok && !h.http1.Load() {
		select {
		case h.turn <- struct{}{}:
			defer func() { <-h.turn }()
		case <-time.After(maxDialWait):
		case <-d.ended:
			return nil, errNotNeeded
		}
		if d.connected.Load() {
			return nil, errNotNeeded
		}
	}
	c, err := s.dial(ctx, network, address)
	if secured, ok := c.(*tls.Conn); ok && err == nil {
		h.http1.Store(secured.ConnectionState().NegotiatedProtocol != "h2")
	}
	return c, err
}

func (s *sharer) host(address string) *host {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.hosts[address] == nil {
		s.hosts[address] = &host{turn: make(chan struct{}, 1)}
	}
	return s.hosts[address]
}
