package grpcauth_test

import (
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	health "google.golang.org/grpc/health/grpc_health_v1"
	reflection "google.golang.org/grpc/reflection/grpc_reflection_v1"
	"google.golang.org/grpc/status"

	"github.com/keyquorum/keyquorum/client/clienttest"
)

func TestANodeAnswersHealthChecksAndReflection(t *testing.T) {
	address := strings.TrimPrefix(clienttest.New(t).Addrs()[0], "http://")
	conn, err := grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials()))
	must(t, err)
	defer conn.Close()

	res, err := health.NewHealthClient(conn).Check(t.Context(), &health.HealthCheckRequest{})
	if res.GetStatus() != health.HealthCheckResponse_SERVING {
		t.Errorf("Check: got %v, %v", res, err)
	}
	watch, err := health.NewHealthClient(conn).Watch(t.Context(), &health.HealthCheckRequest{})
	must(t, err)
	if _, err := watch.Recv(); status.Code(err) != codes.Unimplemented {
		t.Errorf("Watch: got %v", err)
	}

	stream, err := reflection.NewServerReflectionClient(conn).ServerReflectionInfo(t.Context())
	must(t, err)
	must(t, stream.Send(&reflection.ServerReflectionRequest{
		MessageRequest: &reflection.ServerReflectionRequest_FileContainingSymbol{
			FileContainingSymbol: "keyquorum.v1.TokenService",
		},
	}))
	answer, err := stream.Recv()
	if len(answer.GetFileDescriptorResponse().GetFileDescriptorProto()) == 0 {
		t.Errorf("reflection: got %v, %v", answer, err)
	}
}
