package grpcauth_test

import (
	"context"
	"net"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	pb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/client/clienttest"
	"github.com/keyquorum/keyquorum/docs/examples/integrations/grpcauth"
)

// adaOnly has a unary and a streaming method, which only ada may call.
type adaOnly struct{ pb.UnimplementedHealthServer }

func (adaOnly) Check(ctx context.Context, _ *pb.HealthCheckRequest) (*pb.HealthCheckResponse, error) {
	if client.FromContext(ctx).User != "ada" {
		return nil, status.Error(codes.PermissionDenied, "only for ada")
	}
	return &pb.HealthCheckResponse{}, nil
}

func (s adaOnly) Watch(req *pb.HealthCheckRequest, stream pb.Health_WatchServer) error {
	res, err := s.Check(stream.Context(), req)
	if err != nil {
		return err
	}
	return stream.Send(res)
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestCallsAndStreamsNeedAValidToken(t *testing.T) {
	cluster := clienttest.New(t)
	kq := cluster.Client(client.Config{})
	defer kq.Close()
	server := grpc.NewServer(grpc.UnaryInterceptor(grpcauth.Unary(kq)), grpc.StreamInterceptor(grpcauth.Stream(kq)))
	pb.RegisterHealthServer(server, adaOnly{})
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	go server.Serve(listener)
	defer server.Stop()
	conn, err := grpc.NewClient(listener.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	must(t, err)
	defer conn.Close()

	bearer := func(user string) string {
		token, err := kq.Issue(t.Context(), user, nil)
		must(t, err)
		return "Bearer " + token.Reveal()
	}
	expect := func(want codes.Code, authorization ...string) {
		t.Helper()
		ctx := metadata.NewOutgoingContext(t.Context(), metadata.MD{"authorization": authorization})
		_, unary := pb.NewHealthClient(conn).Check(ctx, &pb.HealthCheckRequest{})
		stream, err := pb.NewHealthClient(conn).Watch(ctx, &pb.HealthCheckRequest{})
		if err == nil {
			_, err = stream.Recv()
		}
		if status.Code(unary) != want || status.Code(err) != want {
			t.Errorf("unary: %v; stream: %v; want %v", unary, err, want)
		}
	}
	ada, bob, unseen := bearer("ada"), bearer("bob"), bearer("carol")
	expect(codes.OK, ada)
	expect(codes.OK, ada, ada)
	expect(codes.PermissionDenied, bob)
	expect(codes.Unauthenticated)
	expect(codes.Unauthenticated, ada, bob)
	must(t, kq.RevokeUser(t.Context(), "ada"))
	expect(codes.Unauthenticated, ada)
	cluster.Stop(0)
	expect(codes.Unavailable, unseen)
}
