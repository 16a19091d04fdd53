package client

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// unpolledWatch adds a watch about which the client asks no node.
func unpolledWatch(t *testing.T, m *memory) *watch {
	t.Helper()
	w := &watch{of: &v1.Watch{Id: "id"}, cancel: func(error) {}}
	m.watches.polling = true
	if err := m.watches.add(w); err != nil {
		t.Fatal(err)
	}
	return w
}

func foundAlive(caller *callerID, cluster string, position uint64, noted bool) *aliveCall {
	until := &v1.AliveResponse_Result_Until{Until: timestamppb.New(time.Now().Add(time.Hour))}
	return &aliveCall{caller: caller, res: &v1.AliveResponse{
		ClusterId: cluster, Position: position, Results: []*v1.AliveResponse_Result{{Result: until, Noted: noted}},
	}}
}

// Check relies on a verdict only if the client cannot have missed the session's end, and will not miss it.
func TestLateVerdictsCoverNoWatch(t *testing.T) {
	t.Parallel()
	m, id := newMemory(nil, 8), &callerID{1}
	m.id.Store(id)
	m.watches.apply(&v1.FollowResponse{Through: 20, ClusterId: "c"})
	w := unpolledWatch(t, m)
	want := func(covered bool, what string, call *aliveCall) {
		t.Helper()
		if m.watches.record(call, []*watch{w}); w.coveredAt(time.Now()) != covered {
			t.Fatalf("a verdict %s: covered is %t", what, !covered)
		}
	}
	want(false, "from before the last news", foundAlive(id, "c", 19, true))
	want(false, "of another cluster", foundAlive(id, "other", 20, true))
	want(false, "for an earlier id", foundAlive(&callerID{2}, "c", 20, true))
	want(false, "that is not noted", foundAlive(id, "c", 20, false))
	want(true, "that is current", foundAlive(id, "c", 20, true))
	m.watches.apply(&v1.FollowResponse{Through: 30, ClusterId: "c", Everything: true})
	m.watches.apply(&v1.FollowResponse{Through: 10, ClusterId: "c", Everything: true})
	want(false, "from before everything", foundAlive(id, "c", 29, true))
	if got := m.watches.request([]*watch{w}).GetMinPosition(); got != 30 {
		t.Errorf("the client asks for position %d", got)
	}
	m.forget()
	m.watches.apply(&v1.FollowResponse{Through: 2, ClusterId: "new", Everything: true})
	want(true, "of a new log", foundAlive(id, "new", 2, true))
	m.watches.apply(&v1.FollowResponse{Through: 3, ClusterId: "new", EndedKeyIds: []string{"id"}})
	want(false, "that the end has overtaken", foundAlive(id, "new", 2, true))
}

// While a client with watches takes a new id, some node always makes their revocation wait.
func TestAWatchingClientMovesWithoutAGap(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var noted, left atomic.Bool
		m := newMemory(nodeOf(t, func(req *v1.FollowRequest) *v1.FollowResponse {
			res := &v1.FollowResponse{Through: 7, Time: timestamppb.Now(), ClusterId: "c", NodeId: "n1"}
			if req.GetGoodbye() {
				left.Store(true)
			} else if noted.Store(req.GetNoted()); req.GetNodeId() != "" {
				res.Lease = durationpb.New(time.Minute)
			}
			return res
		}), 8)
		p, w := poller{memory: m}, unpolledWatch(t, m)
		step := func(what string, wantNoted, wantLeft bool) {
			t.Helper()
			p.request()
			if synctest.Wait(); noted.Load() != wantNoted || left.Load() != wantLeft {
				t.Errorf("%s: all noted: %t, goodbye: %t", what, noted.Load(), left.Load())
			}
		}
		for _, moved := range []bool{false, true} {
			step("greeting", false, false)
			step("first lease", false, moved)
			m.watches.record(foundAlive(m.id.Load(), "c", 7, true), []*watch{w})
			step("after Alive", true, moved)
			p.move()
		}
	})
}
