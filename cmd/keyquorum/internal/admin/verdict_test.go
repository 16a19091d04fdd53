package admin

import (
	"strings"
	"testing"

	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

func TestANodeThatReceivesItsFirstSnapshotReportsNoLostQuorum(t *testing.T) {
	for _, voters := range []uint32{0, 3} {
		text, err := judge(&v1.StatusResponse{CatchingUp: true, AwaitedVoters: voters, NotReadyBecause: "5 of 9 bytes"}, nil)
		if err == nil || !strings.HasPrefix(text, "CATCHING UP") || !strings.Contains(text, "5 of 9 bytes") {
			t.Errorf("got %q, %v", text, err)
		}
	}
}
