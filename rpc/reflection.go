package rpc

import (
	"context"
	"io"
	"net/http"
	"slices"

	"connectrpc.com/connect"
	"connectrpc.com/grpcreflect"

	"github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1/keyquorumv1connect"
)

// maxReflectionMessage has room for the name of a file or a symbol.
const maxReflectionMessage = 4 << 10

// publicServices has the sorted names of the services that are not only for nodes.
var publicServices = func() (names []string) {
	for path, p := range procedures {
		if !isPeer(path) {
			names = append(names, string(p.Method.Parent().FullName()))
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}()

// mountReflection serves gRPC's reflection to known callers. Its streams share the limit of call streams, and end
// with the server's ReadTimeout: tools open a new one when they have more questions.
func mountReflection(mux *http.ServeMux, e *edge, g *guard) {
	reflector := grpcreflect.NewStaticReflector(publicServices...)
	like := e.routes[keyquorumv1connect.CallServiceStreamProcedure]
	opts := connect.WithHandlerOptions(
		connect.WithCompression("gzip", nil, nil), connect.WithReadMaxBytes(maxReflectionMessage),
		connect.WithInterceptors(g, reflectionGuard{edge: e, route: like}))
	handle := func(path string, h http.Handler) {
		mux.Handle(path, h)
		e.routes[path+"ServerReflectionInfo"] = like
	}
	handle(grpcreflect.NewHandlerV1(reflector, opts))
	handle(grpcreflect.NewHandlerV1Alpha(reflector, opts))
}

// reflectionGuard is an interceptor that applies the edge's checks to each message of a reflection stream.
type reflectionGuard struct {
	connect.UnaryInterceptorFunc // never called: reflection has only a stream

	edge  *edge
	route route
}

// WrapStreamingHandler implements connect.Interceptor.
func (g reflectionGuard) WrapStreamingHandler(next connect.StreamingHandlerFunc) connect.StreamingHandlerFunc {
	return func(ctx context.Context, conn connect.StreamingHandlerConn) error {
		return next(ctx, reflectionConn{conn, g, callOf(ctx)})
	}
}

type reflectionConn struct {
	connect.StreamingHandlerConn

	guard reflectionGuard
	call  *call
}

// Receive implements connect.StreamingHandlerConn.
func (q reflectionConn) Receive(msg any) error {
	if err := q.StreamingHandlerConn.Receive(msg); err != nil {
		if connect.CodeOf(err) == connect.CodeResourceExhausted {
			return err
		}
		return io.EOF // the caller has gone, is idle, or does not speak the protocol: no failure of this node
	}
	e := q.guard.edge
	if err := e.reauthorize(q.call.request, q.guard.route); err != nil {
		return err
	}
	reads := e.routes[keyquorumv1connect.ClusterServiceMembersProcedure].limit
	if err := e.callers.acquire(q.call.who, reads); err != nil {
		return err
	}
	e.callers.release(q.call.who, reads)
	return nil
}
