package arch

import (
	"slices"
	"strings"
	"testing"
)

// public lists the packages that other modules can import. Their exported names have to stay for good, so add a
// package only if applications must import it.
var public = strings.Fields(`
	client client/clienttest fsm
	node node/access node/auditing node/clock node/consensus node/consensus/raftnet node/consensus/raftstore
	node/divergence node/freshness node/keyring node/keys node/leases node/logtime node/members node/peers
	node/placement node/reach node/revocation node/rotation node/settings node/timing
	rpc rpc/jsoncodec rpc/gen/keyquorum/v1 rpc/gen/keyquorum/v1/keyquorumv1connect
	rpc/gen/keyquorum/peer/v1 rpc/gen/keyquorum/peer/v1/peerv1connect
	test/chaos/report test/chaos/sidecar test/cluster test/e2e test/judge test/memnet
	test/model test/model/explore test/model/leases test/planted test/sim
`)

func TestPublicPackagesAreListed(t *testing.T) {
	for _, p := range packages(t) {
		folder, _ := path(p.ImportPath)
		importable := p.Name != "main" && len(p.GoFiles) > 0 && !strings.Contains("/"+folder+"/", "/internal/")
		if importable && !slices.Contains(public, folder) {
			t.Errorf("%s is a new public package: move it below a folder named internal, or list it in test/arch", folder)
		}
	}
}
