package rpc

import (
	"context"

	"google.golang.org/protobuf/proto"

	procs "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1/keyquorumv1connect"
)

// streamedMethod is a procedure that can be called on a stream.
type streamedMethod struct {
	// route names the procedure whose roles and limit apply.
	route string
	// quick methods call WillWait before they block.
	quick bool
	// prompt methods reply as soon as they can, unlike a long poll.
	prompt     bool
	newRequest func() proto.Message
	serve      func(context.Context, proto.Message) (proto.Message, error)
}

// streamedMethods returns the procedures of a stream by their paths. Callers can repeat each of them, so a broken
// stream never leaves an outcome unknown.
func (s Services) streamedMethods() map[string]streamedMethod {
	all := make(map[string]streamedMethod)
	if s.Tokens != nil {
		addMethod(all, procs.TokenServiceVerifyProcedure, s.Tokens.Verify)
		addMethod(all, procs.TokenServiceVerifyBatchProcedure, s.Tokens.VerifyBatch)
		addMethod(all, procs.TokenServiceIssueProcedure, s.Tokens.Issue)
	}
	if s.Logins != nil {
		addMethod(all, procs.LoginServiceLoginProcedure, s.Logins.Login)
		addMethod(all, procs.LoginServiceRefreshProcedure, s.Logins.Refresh)
		addMethod(all, procs.LoginServiceAdoptProcedure, s.Logins.Adopt)
	}
	if s.Leases != nil {
		addMethod(all, procs.LeaseServiceFollowProcedure, s.Leases.Follow)
	}
	if s.Watches != nil {
		addMethod(all, procs.WatchServiceAliveProcedure, s.Watches.Alive)
	}
	return all
}

// messagePointer is a pointer to the generated message M.
type messagePointer[M any] interface {
	*M
	proto.Message
}

func addMethod[M any, Req messagePointer[M], Res proto.Message](
	to map[string]streamedMethod, path string, serve func(context.Context, Req) (Res, error),
) {
	route := path
	if path == procs.TokenServiceVerifyBatchProcedure { // as for a request of this size
		route = procs.TokenServiceVerifyProcedure
	}
	to[path] = streamedMethod{
		route: route, quick: route == procs.TokenServiceVerifyProcedure, prompt: procedures[path].class != follows,
		newRequest: func() proto.Message { return Req(new(M)) },
		serve: func(ctx context.Context, req proto.Message) (proto.Message, error) {
			return serve(ctx, req.(Req)) //nolint:forcetypeassert // newRequest made it
		},
	}
}
