package sim_test

import (
	"slices"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/internal/rpcspec"
	"github.com/keyquorum/keyquorum/internal/testkit"
	"github.com/keyquorum/keyquorum/test/sim"
)

var (
	plain, forwarded = []sim.Route{sim.Plain}, []sim.Route{sim.Forwarded}
	unstreamed       = []sim.Route{sim.Plain, sim.Forwarded}
	everyRoute       = []sim.Route{sim.Plain, sim.Forwarded, sim.Streamed}
)

// lateWrites has the writes that arrive late, and the routes by which they must.
var lateWrites = map[string][]sim.Route{
	"Issue": everyRoute, "Login": everyRoute, "Refresh": everyRoute, "Adopt": everyRoute,
	"Register": everyRoute, "RefreshBound": everyRoute,
	"Revoke": unstreamed, "RevokeOthers": unstreamed, "Rotate": unstreamed, "SetClaims": unstreamed, "UpdateSettings": unstreamed,
	"NextOrder": plain, "NextForLogin": plain, "Remove": plain, "TransferLeadership": plain,
	"RevokeEverybody": forwarded, "Upgrade": forwarded, "CreateAPIToken": forwarded, "RevokeAPIToken": forwarded,
}

// neverLate has the other writes, with the reason.
var neverLate = map[string]string{
	"Init":            "a late one that reaches a wiped and isolated member founds a second cluster, which is a known fault",
	"SetTime":         "the simulation does not call it: its leaders set the time back by themselves",
	"RetireMasterKey": "the simulation does not call it: all its worlds share one master key",
	"AwaitEnds":       "it commits only a tick, so a late one changes nothing",
}

func TestEachWriteArrivesLateOrHasAReason(t *testing.T) {
	writes := 0
	for _, r := range rpcspec.All {
		if !r.Class.Writes() {
			continue
		}
		writes++
		routes, late := lateWrites[r.Name]
		if _, excused := neverLate[r.Name]; late == excused {
			t.Errorf("%s: have the simulation call it, and add it to lateWrites; or else add it to neverLate", r.Name)
		}
		if late && r.Streamed && !slices.Contains(routes, sim.Streamed) {
			t.Errorf("%s must also arrive late on a call stream", r.Name)
		}
	}
	if len(lateWrites)+len(neverLate) > writes {
		t.Error("lateWrites or neverLate has a name that is no write in internal/rpcspec")
	}
}

// TestLateWrites runs seeds until nodes have answered all of lateWrites.
func TestLateWrites(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	var missing []sim.Delivery
	for name, routes := range lateWrites {
		for _, route := range routes {
			missing = append(missing, sim.Delivery{RPC: name, Route: route})
		}
	}
	opts := sim.Options{Faults: []sim.Fault{sim.LateCalls, sim.Transfer, sim.Replace}, Revoking: true, Duration: 30 * time.Second}
	for seed := uint64(1); len(missing) > 0; seed++ {
		if seed > 50 {
			t.Fatalf("these never arrived late: %v", missing)
		}
		r := run(t, seed, opts)
		missing = slices.DeleteFunc(missing, func(kind sim.Delivery) bool { return r.Late[kind] > 0 })
		t.Logf("missing after seed %d: %v", seed, missing)
	}
}

// TestLateCalls has no other faults, and no revocations of everybody that could explain a logout.
func TestLateCalls(t *testing.T) {
	runAlone(t, 0, 25*time.Second, sim.LateCalls)
}

// TestAGreedyUser has no other faults, so that all calls of others must succeed.
func TestAGreedyUser(t *testing.T) {
	runAlone(t, 0, time.Second, sim.Greedy)
}
