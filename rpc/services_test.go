package rpc_test

import (
	"net/http"
	"testing"

	"github.com/keyquorum/keyquorum/internal/rpcspec"
	"github.com/keyquorum/keyquorum/rpc"
)

// It also runs the functions of each row once, which panic if they are for another type of request.
func TestEachRPCIsMounted(t *testing.T) {
	s := serve(t, nil)
	for path := range rpc.Methods {
		switch got := s.post(t, path, "{}"); got.status {
		case http.StatusNotFound:
			t.Errorf("%s is not found: its service needs a field and a line of mount in rpc/services.go, and a place in fakeNode.config", path)
		case http.StatusInternalServerError:
			t.Errorf("%s fails: check that its row in rpc/procedures.go is complete, and fits its request\n%s", path, s.logs)
		}
	}
}

func TestStreamsServeTheStreamedRPCs(t *testing.T) {
	services := new(fakeNode).config().Services
	for _, row := range rpcspec.All {
		if services.OnStreams(row.Path) != row.Streamed {
			t.Errorf("%s has Streamed: %v in internal/rpcspec/table.go, but streamedMethods in rpc/services.go says the opposite", row.Path, row.Streamed)
		}
	}
}
