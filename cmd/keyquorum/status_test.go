package main

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

func TestStatusAsksEachMember(t *testing.T) {
	one, two, other := &fakeNode{}, &fakeNode{}, &fakeNode{}
	hostPort := func(n *fakeNode) string { return strings.TrimPrefix(n.serve(t), "http://") }
	members := []*v1.Member{
		{NodeId: "id-1", Name: "n1", Role: v1.Member_VOTER, RpcAddress: hostPort(one), Region: "eu"},
		{NodeId: "id-2", Name: "n2", Role: v1.Member_VOTER, RpcAddress: hostPort(two)},
		{NodeId: "id-3", Name: "n3", Role: v1.Member_NON_VOTER, RpcAddress: strings.TrimPrefix(nobody(), "http://")},
		{NodeId: "id-4", Name: "n4", Role: v1.Member_NON_VOTER, Replica: true, RpcAddress: hostPort(other)},
	}
	clock := &v1.Clock{Known: true, Time: timestamppb.New(began), Offset: durationpb.New(-3 * time.Millisecond)}
	one.status = &v1.StatusResponse{
		ClusterId: "c-1", Node: members[0], LeaderId: "id-2", Ready: true, Term: 4, Revision: 9, Sessions: 2, Keys: 3,
		AppliedIndex: 40, CommitIndex: 41, Clock: clock, Members: members, Staleness: durationpb.New(1234567 * time.Microsecond),
	}
	two.status = &v1.StatusResponse{
		Node: members[1], LeaderId: "id-2", NotReadyBecause: "catching up", AppliedIndex: 44, CommitIndex: 45, Clock: &v1.Clock{},
		Timing: "lan", RoundTrips: []*v1.RoundTrip{{NodeId: "id-1", Took: durationpb.New(80 * time.Millisecond)}},
	}
	other.status = &v1.StatusResponse{Node: &v1.Member{NodeId: "a stranger"}, Ready: true}

	out := at(t, members[0].GetRpcAddress()).must(1, "status").out
	wants(t, out, "one more loss stops writes: start one more node\n\n", "cluster   c-1", "leader    n2", "term      4", "revision  9", "sessions  2, with 3 keys",
		"time      2026-11-01T12:00:00Z", "seen by   n1", "n2 is not ready: catching up",
		"n3 does not answer at "+members[2].GetRpcAddress(), "round trips from n2: n1 80ms; timing lan")
	rows := map[string][]string{}
	for line := range strings.Lines(out) {
		if f := strings.Fields(line); len(f) == 7 || len(f) == 8 {
			rows[f[0]] = f[1:]
		}
	}
	for name, want := range map[string]string{
		"NAME": "ROLE READY LAG STALENESS CLOCK REGION",
		"n1":   "voter yes 5 1.235s -3ms eu",
		"n2":   "leader no 1 - unknown -",
		"n3":   "standby no answer - - - -",
		"n4":   "replica no answer - - - -", // another node answers at this address
	} {
		if got := strings.Join(rows[name], " "); got != want {
			t.Errorf("%s: %q, want %q\n%s", name, got, want, out)
		}
	}
}

func TestStatusOfANodeWithoutACluster(t *testing.T) {
	n := &fakeNode{status: &v1.StatusResponse{Node: &v1.Member{Name: "n1"}, NotReadyBecause: "in no cluster yet"}}
	out := at(t, n.serve(t)).must(1, "status").out
	wants(t, out, "NO CLUSTER", "not founded yet", "unknown to this node", "not ready: in no cluster yet")
}

// fakeCluster serves fake nodes as a cluster, and returns the address of the first one. Members with the address "down" do not
// answer. The others know a leader only if led is true.
func fakeCluster(t *testing.T, led bool, members ...*v1.Member) string {
	t.Helper()
	nodes := make([]*fakeNode, len(members))
	for i, m := range members {
		m.NodeId = fmt.Sprintf("id-%d", len(members)-i) // not in the order of the names
		if m.GetRpcAddress() == "down" {
			m.RpcAddress = strings.TrimPrefix(nobody(), "http://")
			continue
		}
		nodes[i] = &fakeNode{}
		m.RpcAddress = strings.TrimPrefix(nodes[i].serve(t), "http://")
	}
	for i, n := range nodes {
		if n == nil {
			continue
		}
		n.status = &v1.StatusResponse{ClusterId: "c-1", Node: members[i], Ready: led, Members: slices.Clone(members), Clock: &v1.Clock{Known: true}}
		slices.Reverse(n.status.Members)
		if led {
			n.status.LeaderId = members[0].GetNodeId()
		}
	}
	return members[0].GetRpcAddress()
}

func TestStatusBeginsWithTheClustersHealth(t *testing.T) {
	voter := func(name string) *v1.Member { return &v1.Member{Name: name, Role: v1.Member_VOTER} }
	down := func(name string) *v1.Member {
		return &v1.Member{Name: name, Role: v1.Member_VOTER, RpcAddress: "down"}
	}
	standby := func(name string) *v1.Member { return &v1.Member{Name: name, Role: v1.Member_NON_VOTER} }
	joining := func(name string) *v1.Member {
		return &v1.Member{Name: name, Role: v1.Member_NON_VOTER, Joining: true}
	}
	for _, c := range []struct {
		says    string
		code    int
		led     bool
		members []*v1.Member
	}{
		{"healthy: writes survive the loss of any 1 of the 3 voters", 0, true, []*v1.Member{voter("n1"), voter("n2"), voter("n3")}},
		{"one more loss stops writes: bring back n3", 1, true, []*v1.Member{voter("n1"), voter("n2"), down("n3")}},
		{"2 more losses stop writes: bring back n5", 1, true, []*v1.Member{voter("n1"), voter("n2"), voter("n3"), voter("n4"), down("n5")}},
		{"QUORUM LOST: 1 of 3 voters answers, 2 are needed: bring back n2 or n3", 3, false, []*v1.Member{voter("n1"), down("n2"), down("n3")}},
		{"NO LEADER: 3 of 3 voters answer, but none of them leads", 3, false, []*v1.Member{voter("n1"), voter("n2"), voter("n3")}},
		{"only one node votes, and without it the cluster is lost: wait until n2 and n3 vote", 1, true, []*v1.Member{voter("n1"), joining("n2"), joining("n3")}},
		{"only one node votes, and without it the cluster is lost: start one more node", 1, true, []*v1.Member{voter("n1"), standby("n2")}},
		{"only one node votes, and without it the cluster is lost: start two more nodes", 1, true, []*v1.Member{voter("n1")}},
	} {
		sh := at(t, fakeCluster(t, c.led, c.members...))
		if out := sh.must(c.code, "status").out; !strings.HasPrefix(strings.ReplaceAll(out, "\n", " "), c.says) {
			t.Errorf("want %q, got\n%s", c.says, out)
		}
		sh.must(c.code, "status", "--json")
	}
}

func TestStatusSaysWhyNoTokenIsIssued(t *testing.T) {
	n := &fakeNode{}
	self := &v1.Member{NodeId: "id-1", Name: "n1", Role: v1.Member_VOTER, RpcAddress: strings.TrimPrefix(n.serve(t), "http://")}
	n.status = &v1.StatusResponse{
		ClusterId: "c-1", Node: self, LeaderId: "id-1", Ready: true, Members: []*v1.Member{self},
		Clock: &v1.Clock{Known: true, Advice: "the log is an hour ahead: try again in 40s"},
	}
	wants(t, at(t, self.GetRpcAddress()).must(1, "status").out, "NO TOKEN IS ISSUED: the log is an hour ahead: try again in 40s")
}

func TestStatusSaysThatTheClocksDiffer(t *testing.T) {
	n := &fakeNode{}
	self := &v1.Member{NodeId: "id-1", Name: "n1", Role: v1.Member_VOTER, RpcAddress: strings.TrimPrefix(n.serve(t), "http://")}
	n.status = &v1.StatusResponse{ClusterId: "c-1", Node: self, LeaderId: "id-1", Ready: true, Members: []*v1.Member{self}, Clock: &v1.Clock{}}
	wants(t, at(t, self.GetRpcAddress()).must(1, "status").out, "NO TOKEN IS ISSUED: the clocks of the voters differ")
}

func TestStatusFitsIntoEightyColumnsByName(t *testing.T) {
	var members []*v1.Member
	for _, name := range []string{"keyquorum-0", "keyquorum-1.keyquorum.production.svc.cluster.local", "keyquorum-2"} {
		members = append(members, &v1.Member{Name: name, Role: v1.Member_VOTER, Region: "a-region-with-a-name-that-is-long", Version: "v0.0.0-20261217120000-abcdefabcdef"})
	}
	out := at(t, fakeCluster(t, true, members...)).must(0, "status").out
	var names []string
	for line := range strings.Lines(out) {
		if utf8.RuneCountInString(strings.TrimSuffix(line, "\n")) > 80 {
			t.Errorf("too long: %s", line)
		}
		if strings.HasPrefix(line, "keyquorum-") && strings.Contains(line, " yes ") {
			names = append(names, line[:len("keyquorum-0")])
		}
	}
	if !slices.Equal(names, []string{"keyquorum-0", "keyquorum-1", "keyquorum-2"}) {
		t.Errorf("in the order %v", names)
	}
}

// Nodes without a leader do not know whether an API token is still valid.
func TestStatusWithAnAPITokenWhileThereIsNoQuorum(t *testing.T) {
	n := &fakeNode{fail: refusal(connect.CodeUnavailable, "whether the API token still holds cannot be told here now")}
	sh := at(t, n.serve(t))
	sh.env["KEYQUORUM_API_TOKEN"] = testToken
	wants(t, sh.must(3, "status").out, "QUORUM LOST", "accept no API token", "--tls-cert")
}
