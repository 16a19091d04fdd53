// Package grpcauth shows grpc-go interceptors that require a Keyquorum token. Copy it into your program.
//
//	kq, err := client.New(client.FromEnv())
//	…
//	defer kq.Close()
//	server := grpc.NewServer(grpc.UnaryInterceptor(grpcauth.Unary(kq)), grpc.StreamInterceptor(grpcauth.Stream(kq)))
package grpcauth

import (
	"context"
	"errors"
	"slices"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/keyquorum/keyquorum/client"
)

// Unary passes only calls with a valid token. In the handler, client.FromContext returns the user.
func Unary(kq *client.Client) grpc.UnaryServerInterceptor {
	return func(ctx context.Context, req any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
		ctx, err := authenticate(ctx, kq)
		if err != nil {
			return nil, err
		}
		return next(ctx, req)
	}
}

// Stream is Unary for streams. It verifies the token when the stream opens; a later logout does not close it.
func Stream(kq *client.Client) grpc.StreamServerInterceptor {
	return func(server any, stream grpc.ServerStream, _ *grpc.StreamServerInfo, next grpc.StreamHandler) error {
		ctx, err := authenticate(stream.Context(), kq)
		if err != nil {
			return err
		}
		return next(server, userStream{stream, ctx})
	}
}

type userStream struct {
	grpc.ServerStream

	ctx context.Context //nolint:containedctx // a stream carries its context
}

func (s userStream) Context() context.Context { return s.ctx }

// authenticate does not return the client's errors, which name nodes. Config.Logger gets them.
func authenticate(ctx context.Context, kq *client.Client) (context.Context, error) {
	values := slices.Compact(metadata.ValueFromIncomingContext(ctx, "authorization"))
	words := strings.Fields(strings.Join(values, " "))
	if len(words) != 2 || !strings.EqualFold(words[0], "Bearer") {
		return nil, status.Error(codes.Unauthenticated, `send one token, as "authorization: Bearer TOKEN"`)
	}
	switch user, err := kq.Verify(ctx, words[1]); {
	case errors.Is(err, client.ErrInvalidToken):
		return nil, status.Error(codes.Unauthenticated, "the token is not valid: log in again")
	case err != nil:
		return nil, status.Error(codes.Unavailable, "the token cannot be verified now: try again")
	default:
		return client.NewContext(ctx, user), nil
	}
}
