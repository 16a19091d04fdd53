package rpc

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"runtime"
	"runtime/debug"
	"time"

	"connectrpc.com/connect"
	"golang.org/x/time/rate"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/fault"
)

// guard is the interceptor of every service: it ends a request in time, validates it, recovers from panics, gives errors their
// codes, and logs and counts the outcome.
type guard struct {
	node        string // this node's name
	mayBeMember func(name, id string) bool
	log         *slog.Logger
	metrics     *metrics
	warnings    *rate.Limiter
}

var _ connect.Interceptor = (*guard)(nil)

// WrapUnary implements connect.Interceptor.
func (g *guard) WrapUnary(next connect.UnaryFunc) connect.UnaryFunc {
	return func(ctx context.Context, req connect.AnyRequest) (res connect.AnyResponse, err error) {
		err = g.observe(ctx, req.Spec(), req.Peer(), func() (invalid string, err error) {
			ctx, cancel := context.WithTimeout(ctx, MaxTimeout)
			defer cancel()
			if err := g.prepare(ctx, req); err != nil {
				return "", err
			}
			if res, err = next(ctx, req); err != nil {
				return "", err
			}
			// The log refuses a write of a revoked API token. A read may have waited since the token was revoked.
			if class := procedures[req.Spec().Procedure].class; class != writes && class != revocations {
				if err := Reauthorize(ctx); err != nil {
					return "", err
				}
			}
			return g.metrics.countVerdicts(res.Any()), nil
		})
		return res, err
	}
}

// WrapStreamingClient implements connect.Interceptor: there is no client here.
func (*guard) WrapStreamingClient(next connect.StreamingClientFunc) connect.StreamingClientFunc {
	return next
}

// WrapStreamingHandler implements connect.Interceptor. No service has streams.
func (*guard) WrapStreamingHandler(connect.StreamingHandlerFunc) connect.StreamingHandlerFunc {
	return func(context.Context, connect.StreamingHandlerConn) error {
		return connect.NewError(connect.CodeUnimplemented, errors.New("streams are not supported"))
	}
}

// observe calls serve to answer a request, and logs and counts the outcome. It returns serve's error with its code. A panic becomes
// an error. invalid is the reason why the token of a request is not valid, for the log.
func (g *guard) observe(ctx context.Context, spec connect.Spec, peer connect.Peer, serve func() (invalid string, err error)) error {
	c := callOf(ctx)
	c.reached = true
	o := outcome{call: c, procedure: spec.Procedure, source: peer.Addr, code: "ok", level: slog.LevelDebug}
	start := time.Now()
	o.invalid, o.err = g.recovered(serve)
	o.took = time.Since(start)
	if o.err == nil {
		g.report(ctx, o)
		return nil
	}
	if errors.Is(o.err, fault.ErrOverloaded) {
		g.metrics.noteOverload(c)
	}
	wire := withRequestInfo(wireError(o.err), c.id)
	challengeHeader(wire.Meta(), wire)
	o.code, o.level = wire.Code().String(), levelOf(wire.Code(), c.forwarded || isPeer(spec.Procedure))
	g.report(ctx, o)
	return wire
}

// recovered calls serve, and returns a panic as an error.
func (g *guard) recovered(serve func() (string, error)) (invalid string, err error) {
	defer func() {
		r := recover()
		if r == http.ErrAbortHandler { //nolint:errorlint // net/http compares it so
			panic(r)
		}
		if r != nil {
			g.metrics.panics.Inc()
			err = &panicError{what: describePanic(r), stack: debug.Stack()}
		}
	}()
	return serve()
}

// prepare validates a request, and notes who asks for a write.
func (g *guard) prepare(ctx context.Context, req connect.AnyRequest) (err error) {
	c := callOf(ctx)
	// Only the node that checks the API token's limits may unwrap. An older node finds no user in a wrapped token, and
	// forwards it unchecked.
	if !c.forwarded {
		unwrap(req.Any())
	}
	if err := g.check(ctx, req.Spec().Procedure, req.Any()); err != nil {
		return err
	}
	if err := procedures[req.Spec().Procedure].scope(&c.who.limits, req.Any()); err != nil {
		return err
	}
	if c.forwarded {
		c.origin, err = g.forwardedBy(ctx, req.Header())
		return err
	}
	c.origin = fsm.Origin{Actor: c.who.actor, Source: host(req.Peer().Addr), Node: g.node}
	return c.who.checkFieldRoles(req.Any())
}

// check returns what is wrong with a request.
func (g *guard) check(ctx context.Context, procedure string, msg any) error {
	if err := decodeFault(msg); err != nil {
		return err
	}
	if check := procedures[procedure].check; check != nil {
		if err := check(msg); err != nil {
			return err
		}
	}
	return g.checkSender(ctx, msg)
}

// panicError is a panic of the code that answers requests.
type panicError struct {
	what  string
	stack []byte
}

func (e *panicError) Error() string { return "panic: " + e.what }

// describePanic returns the message of the Go runtime, or only the type of any other value: that can have parts of the request. The
// stack says where it was.
func describePanic(r any) string {
	if err, ok := r.(runtime.Error); ok {
		return err.Error()
	}
	return fmt.Sprintf("of type %T", r)
}
