package rpc

import (
	"cmp"
	"context"
	"log/slog"
	"net"
	"net/http"
	"time"

	"github.com/keyquorum/keyquorum/internal/refusal"
)

// ServerConfig configures NewServer. Its zero value is valid.
type ServerConfig struct {
	// Logger gets the messages of net/http, and a warning when connections are refused. slog.Default() if nil.
	Logger *slog.Logger
	// MaxConns limits the open connections; 2048 if zero. A new connection beyond it replaces the one that has been idle longest.
	// If none is idle, the new one is closed. One address can have three quarters of them.
	MaxConns int
	// MaxStreams limits the concurrent requests on an HTTP/2 connection; 512 if zero. Some clients, such as Java's
	// HttpClient, fail further requests instead of opening another connection.
	MaxStreams int
	// Refused counts and logs failed TLS handshakes. It may be nil.
	Refused *refusal.Log
}

// NewServer returns a server for h. It speaks HTTP/1.1 and HTTP/2 on one port, with or without TLS, and limits the connections,
// memory and time that callers can use. Call Serve, or set TLSConfig and call ServeTLS; then Shutdown or Close. It panics if cfg is
// not valid.
func NewServer(h http.Handler, cfg ServerConfig) *http.Server {
	if cfg.MaxConns < 0 || cfg.MaxStreams < 0 {
		panic("rpc: ServerConfig.MaxConns and MaxStreams must not be negative")
	}
	cfg.Logger, cfg.MaxConns = cmp.Or(cfg.Logger, slog.Default()), cmp.Or(cfg.MaxConns, 2048)
	cfg.MaxStreams = cmp.Or(cfg.MaxStreams, 512)
	limits := newConnLimits(cfg.MaxConns, cfg.MaxStreams, cfg.Logger)
	protocols := new(http.Protocols)
	protocols.SetHTTP1(true)
	protocols.SetHTTP2(true)
	protocols.SetUnencryptedHTTP2(true)
	life, shutDown := context.WithCancel(context.Background()) //nolint:forbidigo // it is the root of all requests
	base := context.WithValue(context.WithoutCancel(life), lifeKey{}, life)
	server := &http.Server{
		BaseContext: func(net.Listener) context.Context { return base },
		Handler:     h,
		Protocols:   protocols,
		ConnContext: limits.accept,
		ConnState:   limits.track,
		ErrorLog:    slog.NewLogLogger(netHTTPLog{cfg.Logger.Handler(), cfg.Refused}, slog.LevelDebug),
		// This also limits the TLS handshake. A JVM that starts with a burst does hundreds of them at once, slowly.
		// Until its headers have arrived a connection is idle, so it can be replaced by a new one.
		ReadHeaderTimeout: 15 * time.Second,
		// Over HTTP/2, this and WriteTimeout are for each stream.
		ReadTimeout: 15 * time.Second,
		// Streams set their own by http.ResponseController.
		WriteTimeout:   2 * MaxTimeout,
		IdleTimeout:    2 * time.Minute,
		MaxHeaderBytes: 16 << 10,
		// The handler has limits on its answers; net/http has none for this one.
		DisableGeneralOptionsHandler: true,
		HTTP2: &http.HTTP2Config{
			MaxConcurrentStreams: cfg.MaxStreams,
			// These are for data that has arrived and was not read yet.
			MaxReceiveBufferPerConnection: 256 << 10,
			MaxReceiveBufferPerStream:     256 << 10,
			// A connection keeps a buffer of the size of its largest frame.
			MaxReadFrameSize: 16 << 10,
			// Pings detect callers that are gone, and WriteByteTimeout those that answer pings but do not read.
			SendPingTimeout:  30 * time.Second,
			PingTimeout:      15 * time.Second,
			WriteByteTimeout: 15 * time.Second,
		},
	}
	server.RegisterOnShutdown(shutDown)
	return server
}

// lifeKey is the context key of a context that ends when the server begins to shut down.
type lifeKey struct{}

// whenShuttingDown calls do when the server of a request begins to shut down. stop prevents that, or waits for it.
func whenShuttingDown(ctx context.Context, do func()) (stop func()) {
	life, ok := ctx.Value(lifeKey{}).(context.Context)
	if !ok {
		return func() {}
	}
	done := make(chan struct{})
	prevent := context.AfterFunc(life, func() { defer close(done); do() })
	return func() {
		if !prevent() {
			<-done
		}
	}
}
