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
	"google.golang.org/protobuf/proto"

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

// incoming is a decoded request, or a call on a stream.
type incoming struct {
	procedure, source string
	header            http.Header // nil on a stream
	msg               proto.Message
	// fault is why msg could not be decoded.
	fault error
}

// WrapUnary implements connect.Interceptor.
func (g *guard) WrapUnary(next connect.UnaryFunc) connect.UnaryFunc {
	return func(ctx context.Context, req connect.AnyRequest) (res connect.AnyResponse, _ error) {
		ctx, cancel := context.WithTimeout(ctx, MaxTimeout)
		defer cancel()
		msg := req.Any().(proto.Message) //nolint:forcetypeassert // connect has no other messages
		in := incoming{req.Spec().Procedure, req.Peer().Addr, req.Header(), msg, decodeFault(msg)}
		if err := g.serve(ctx, in, func(ctx context.Context) (_ proto.Message, err error) {
			if res, err = next(ctx, req); err != nil {
				return nil, err
			}
			return res.Any().(proto.Message), nil //nolint:forcetypeassert // as above
		}); err != nil {
			return nil, err
		}
		return res, nil
	}
}

// serve calls answer if the request is valid and within the caller's scope.
func (g *guard) serve(
	ctx context.Context, in incoming, answer func(context.Context) (proto.Message, error),
) *connect.Error {
	return g.observe(ctx, in.procedure, in.source, func() (invalid string, err error) {
		if err := g.prepare(ctx, in); err != nil {
			return "", err
		}
		res, err := answer(ctx)
		if err != nil {
			return "", err
		}
		// The log refuses a write of a revoked API token. A read may have waited since the token was revoked.
		if !procedures[in.procedure].Class.Writes() {
			if err := Reauthorize(ctx); err != nil {
				return "", err
			}
		}
		return g.metrics.countVerdicts(res), nil
	})
}

// WrapStreamingClient implements connect.Interceptor: there is no client here.
func (*guard) WrapStreamingClient(next connect.StreamingClientFunc) connect.StreamingClientFunc {
	return next
}

// WrapStreamingHandler implements connect.Interceptor. It reports the end of a stream, whose calls pass serve.
func (g *guard) WrapStreamingHandler(next connect.StreamingHandlerFunc) connect.StreamingHandlerFunc {
	return func(ctx context.Context, conn connect.StreamingHandlerConn) error {
		serve := func() (string, error) { return "", next(ctx, conn) }
		if err := g.observe(ctx, conn.Spec().Procedure, conn.Peer().Addr, serve); err != nil {
			return err
		}
		return nil
	}
}

// observe calls serve to answer a request, and logs and counts the outcome. It returns serve's error with its code. A panic becomes
// an error. invalid is the reason why the token of a request is not valid, for the log.
func (g *guard) observe(
	ctx context.Context, procedure, source string, serve func() (invalid string, err error),
) *connect.Error {
	c := callOf(ctx)
	c.reached = true
	o := outcome{call: c, procedure: procedure, source: source, code: "ok", level: slog.LevelDebug}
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
	o.code, o.level = wire.Code().String(), levelOf(wire.Code(), c.forwarded || isPeer(procedure))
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
func (g *guard) prepare(ctx context.Context, in incoming) (err error) {
	if in.fault != nil {
		return in.fault
	}
	c, p := callOf(ctx), procedures[in.procedure]
	// Only the node that checks the API token's limits may unwrap. An older node finds no user in a wrapped token, and
	// forwards it unchecked.
	if !c.forwarded {
		p.unwrap(in.msg)
	}
	if p.check != nil {
		if err := p.check(in.msg); err != nil {
			return err
		}
	}
	if err := p.scope(&c.who.limits, in.msg); err != nil {
		return err
	}
	if c.forwarded {
		c.origin, err = g.forwardedBy(ctx, in.header)
		return err
	}
	c.origin = fsm.Origin{Actor: c.who.actor, Source: host(in.source), Node: g.node}
	if p.permit != nil {
		return p.permit(ctx, g, in.msg)
	}
	return nil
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
