package rpc

import (
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/keyquorum/keyquorum/internal/rpcspec"
)

// streamedMethod is a procedure that can be called on a stream.
type streamedMethod struct {
	*procedure

	newRequest func() proto.Message
	serve      func(context.Context, proto.Message) (proto.Message, error)
}

// prompt reports whether the method replies as soon as it can, unlike a long poll.
func (m streamedMethod) prompt() bool { return m.Class != rpcspec.Follow }

// streamedMethods returns the implementation of each RPC that rpcspec marks as Streamed, by its path.
func (s Services) streamedMethods() map[string]streamedMethod {
	all := make(map[string]streamedMethod)
	if s.Tokens != nil {
		addMethod(all, s.Tokens.Verify)
		addMethod(all, s.Tokens.VerifyBatch)
		addMethod(all, s.Tokens.Issue)
	}
	if s.Logins != nil {
		addMethod(all, s.Logins.Login)
		addMethod(all, s.Logins.Refresh)
		addMethod(all, s.Logins.Adopt)
	}
	if s.Leases != nil {
		addMethod(all, s.Leases.Follow)
	}
	if s.Watches != nil {
		addMethod(all, s.Watches.Alive)
	}
	return all
}

// messagePointer is a pointer to the generated message M.
type messagePointer[M any] interface {
	*M
	proto.Message
}

func addMethod[M any, Req messagePointer[M], Res proto.Message](to map[string]streamedMethod, serve func(context.Context, Req) (Res, error)) {
	path := rpcspec.Of(Req(nil)).Path
	to[path] = streamedMethod{
		procedure:  procedures[path],
		newRequest: func() proto.Message { return Req(new(M)) },
		serve: func(ctx context.Context, req proto.Message) (proto.Message, error) {
			return serve(ctx, req.(Req)) //nolint:forcetypeassert // newRequest made it
		},
	}
}
