package rpc

import (
	"cmp"
	"log/slog"
	"net/http"

	"connectrpc.com/connect"
	"golang.org/x/time/rate"

	"github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1/keyquorumv1connect"
)

// NewHandler serves all services by Connect, gRPC, gRPC-Web and plain POST of JSON, and also the probes unless cfg.OmitProbes is
// set. It always serves gRPC's health checks and reflection. It panics if cfg is not valid.
//
// A request passes the edge (request id, access, limits, size), connect (protocol and decoding) and the interceptor (timeout,
// validation, errors, log, metrics) before it reaches a service.
func NewHandler(cfg Config) http.Handler {
	if err := cfg.Validate(); err != nil {
		panic(err)
	}
	cfg.Logger = cmp.Or(cfg.Logger, slog.Default())
	metrics := newMetrics(cfg.Registry, cmp.Or(cfg.Overload, new(Overload)))
	who := newAccess(cfg)
	who.bearer = cfg.Bearer
	guard := &guard{
		node: cfg.Name, mayBeMember: cfg.MayBeMember, log: cfg.Logger, metrics: metrics, warnings: rate.NewLimiter(maxWarnings, maxWarnings),
	}
	services := http.NewServeMux()
	cfg.Services.mount(services, options(guard))
	rpcs := newEdge(services, cfg.Logger, metrics, cfg.Limits, who)
	services.Handle(keyquorumv1connect.NewCallServiceHandler(
		&streamService{rpcs, guard, cfg.Services.streamedMethods()},
		options(guard), connect.WithReadMaxBytes(maxStreamMessage)))
	rpcs.aliases = newAliases(cfg.Services, guard)
	mountReflection(services, rpcs, guard)
	probes := newProbes(cfg, who)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if isHealthCheck(r) || !cfg.OmitProbes && isProbe(r) {
			probes.ServeHTTP(w, r)
		} else {
			rpcs.ServeHTTP(w, r)
		}
	})
}

// options returns connect's options for every service.
//
// There is no compression in either direction: tokens do not compress, the length of an answer must not reveal secrets in it, and a
// small body must not become a large one. Requests cannot be sent by GET, because tokens must not be in URLs.
func options(g *guard) connect.HandlerOption {
	opts := []connect.HandlerOption{
		connect.WithCompression("gzip", nil, nil),
		connect.WithIdempotency(connect.IdempotencyUnknown),
		connect.WithInterceptors(g),
	}
	for _, c := range codecs {
		opts = append(opts, connect.WithCodec(c))
	}
	return connect.WithHandlerOptions(opts...)
}
