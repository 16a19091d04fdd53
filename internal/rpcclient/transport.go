package rpcclient

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"time"

	"github.com/keyquorum/keyquorum/internal/certs"
	"github.com/keyquorum/keyquorum/internal/dials"
)

const (
	// dialTimeout leaves time to send one lost packet again.
	dialTimeout = 1500 * time.Millisecond
	// idlePerNode keeps the HTTP/1.1 connections of a full lane, whose responses arrive together.
	idlePerNode = maxWrites
	// idleTimeout is how long an idle connection is kept. Proxies and load balancers close idle connections too, mostly after 60 s or
	// more. The client has to be first: a request that is sent while a proxy closes the connection is lost.
	idleTimeout = 30 * time.Second
	// idleTimeoutOfWrites is idleTimeout for writes that must not be sent twice. Some proxies close idle connections after 5 s, and
	// then nobody knows whether the write arrived: the error is the same when a node crashes.
	idleTimeoutOfWrites = 2 * time.Second

	maxHeaderBytes   = 64 << 10
	streamBuffer     = 32 << 10
	handshakeTimeout = 5 * time.Second
	keepAlivePeriod  = 15 * time.Second
	// An HTTP/2 connection is checked with a ping after pingAfter without any data, and closed if there is no answer within
	// pingTimeout. Unlike with HTTP/1.1, a request that times out does not close it.
	pingAfter   = 5 * time.Second
	pingTimeout = 5 * time.Second
)

type dialer = func(ctx context.Context, network, address string) (net.Conn, error)

// newTransport returns a transport that uses HTTP/1.1 for http addresses and HTTP/2, if the node has it, for https. It ignores the
// environment's proxies: the client connects to the nodes directly.
func newTransport(dial dialer, source *certs.Source) *transport {
	if dial == nil {
		dial = (&net.Dialer{Timeout: dialTimeout, KeepAlive: keepAlivePeriod}).DialContext
	}
	newPool := func(idle time.Duration) *pool {
		t := &http.Transport{
			DialContext:            dial,
			DialTLSContext:         dialTLS(dial, source, "h2", "http/1.1"),
			ForceAttemptHTTP2:      true,
			HTTP2:                  &http.HTTP2Config{SendPingTimeout: pingAfter, PingTimeout: pingTimeout},
			MaxIdleConnsPerHost:    idlePerNode,
			IdleConnTimeout:        idle,
			MaxResponseHeaderBytes: maxHeaderBytes,
		}
		return &pool{dials.Share(t), t}
	}
	t := &transport{base: newPool(idleTimeout), source: source, streams: &http.Transport{
		DialContext: dial, DialTLSContext: dialTLS(dial, source, "http/1.1"), MaxResponseHeaderBytes: maxHeaderBytes,
		WriteBufferSize: streamBuffer, ReadBufferSize: streamBuffer,
	}}
	if source == nil { // with HTTP/2, a node that closes a connection says which requests it has accepted
		t.writes = newPool(idleTimeoutOfWrites)
	}
	return t
}

// httpClient returns the HTTP client for requests to the nodes, and a function that closes its idle connections. It follows no redirect:
// tokens are sent only to the nodes.
func (c *config) httpClient(source *certs.Source, token *apiToken) (_ *http.Client, closeIdle func()) {
	t := newTransport(c.dial, source)
	t.token = token
	h := &http.Client{
		Transport:     t,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	if c.wrap != nil {
		h.Transport = c.wrap(t)
	}
	return h, t.CloseIdleConnections
}

var errSlowHandshake = errors.New("timeout during the TLS handshake")

// dialTLS returns a dialer for TLS connections, each with the certificates that source has at that time.
func dialTLS(dial dialer, source *certs.Source, protocols ...string) dialer {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		host, _, err := net.SplitHostPort(address)
		if err != nil {
			return nil, err
		}
		conn, err := dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		ctx, cancel := context.WithTimeoutCause(ctx, handshakeTimeout, errSlowHandshake)
		defer cancel()
		secured, err := handshake(ctx, conn, host, source, protocols)
		switch {
		case err == nil:
			return secured, nil
		case errors.Is(context.Cause(ctx), errSlowHandshake):
			return nil, errSlowHandshake // err would say that the call's own time is over
		}
		return nil, err
	}
}

// handshake secures a connection, or closes it. Without a source it trusts the system's CAs.
func handshake(
	ctx context.Context, conn net.Conn, host string, source *certs.Source, protocols []string,
) (*tls.Conn, error) {
	if source != nil {
		return source.Dial(ctx, conn, host, protocols...)
	}
	secured := tls.Client(conn, &tls.Config{ServerName: host, NextProtos: protocols, MinVersion: tls.VersionTLS12})
	if err := secured.HandshakeContext(ctx); err != nil {
		_ = conn.Close()
		return nil, err
	}
	return secured, nil
}

// pool sends requests over its own connections.
type pool struct {
	http.RoundTripper
	conns *http.Transport
}

// transport adds the API token to requests, and explains errors of TLS.
type transport struct {
	base *pool
	// writes has separate connections for requests that must not be sent twice; nil if they use base too.
	writes *pool
	// streams gives each stream an HTTP/1.1 connection, on which a call takes half as long as with HTTP/2.
	streams *http.Transport
	// source has the client's certificates; nil if there are none.
	source *certs.Source
	token  *apiToken // nil if there is none
}

var errSpeaksTLS = &certs.HandshakeError{Reason: "the node speaks TLS, and the request was plain HTTP: set the CA that signs the nodes' certificates"}

// writeKey is a key in the context of requests that must not be sent twice.
type writeKey struct{}

// RoundTrip implements http.RoundTripper.
func (t *transport) RoundTrip(r *http.Request) (*http.Response, error) {
	if t.token != nil {
		r = r.WithContext(r.Context()) // a shallow copy, so that the caller's headers do not get the token
		r.Header = r.Header.Clone()
		r.Header.Set("Authorization", "Bearer "+t.token.get().Reveal())
	}
	if r.URL.Scheme == "http" && r.ContentLength > 0 {
		body, err := io.ReadAll(r.Body)
		if err := errors.Join(err, r.Body.Close()); err != nil {
			return nil, err
		}
		r = r.WithContext(r.Context())
		r.Body = io.NopCloser(bytes.NewReader(body)) // of this type, net/http sends it in one write with the headers
	}
	res, err := t.poolFor(r).RoundTrip(r)
	switch {
	case err != nil && t.source != nil:
		return nil, t.source.Explain(err)
	case err != nil:
		return nil, err
	case res.StatusCode == http.StatusUnauthorized && t.token != nil:
		t.token.refused()
	case expectsTLS(r, res):
		return nil, errors.Join(errSpeaksTLS, res.Body.Close())
	}
	return res, nil
}

func (t *transport) poolFor(r *http.Request) http.RoundTripper {
	switch {
	case r.Header.Get("Content-Type") == streamType:
		return t.streams
	case t.writes != nil && r.Context().Value(writeKey{}) != nil:
		return t.writes
	}
	return t.base
}

// CloseIdleConnections closes the idle connections.
func (t *transport) CloseIdleConnections() {
	t.base.conns.CloseIdleConnections()
	t.streams.CloseIdleConnections()
	if t.writes != nil {
		t.writes.conns.CloseIdleConnections()
	}
}

// expectsTLS reports whether the answer is that of Go's server to plain HTTP on a TLS port. That answer is HTTP/1.0, and no other is:
// only then it reads from the body.
func expectsTLS(r *http.Request, res *http.Response) bool {
	const answer = "Client sent an HTTP request to an HTTPS server."
	if r.URL.Scheme != "http" || res.StatusCode != http.StatusBadRequest || res.ProtoAtLeast(1, 1) {
		return false
	}
	text, err := io.ReadAll(io.LimitReader(res.Body, int64(len(answer))))
	return err == nil && bytes.Equal(text, []byte(answer))
}
