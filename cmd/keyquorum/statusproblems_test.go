package main

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/keyquorum/keyquorum/internal/problem"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// wantStatus checks the exit code, the text, and the problems in the JSON, each as "kind [nodes]". It returns the text in one line.
func wantStatus(t *testing.T, sh *shell, code int, text string, problems ...string) string {
	t.Helper()
	out := strings.Join(strings.Fields(sh.must(code, "status").out), " ")
	wants(t, out, text)
	var res v1.StatusResponse
	if err := protojson.Unmarshal([]byte(sh.must(code, "status", "--json").out), &res); err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, p := range res.GetProblems() {
		got = append(got, fmt.Sprint(p.GetKind(), " ", p.GetNodes()))
		wants(t, out, p.GetKind()+" "+problem.Kind(p.GetKind()).Runbook())
	}
	if !slices.Equal(got, problems) {
		t.Errorf("problems: %q, want %q", got, problems)
	}
	return out
}

func atFirst(t *testing.T, all []*v1.StatusResponse) *shell {
	t.Helper()
	return at(t, all[0].GetNode().GetRpcAddress())
}

func TestStatusIsNotHealthyIfNodesWouldNotStart(t *testing.T) {
	t.Parallel()
	all := fakeVoters(t, 3)
	all[0].Warnings = []string{"of an earlier release"}
	all[1].Problems, all[2].Problems = problem.KeyringUnreadable.Each("gone"), problem.KeyringUnreadable.Each("gone")
	out := wantStatus(t, atFirst(t, all), 1, "DO NOT RESTART n2 and n3", "other [n1]", "keyring-unreadable [n2 n3]")
	wants(t, out, "WARNING: n2 and n3: gone")

	all = fakeVoters(t, 3)
	all[1].Problems = problem.KeyringUnreadable.Each("gone")
	emptyDisk(all[0])
	wantStatus(t, at(t, all[2].GetNode().GetRpcAddress()), 1, "bring back n1. DO NOT RESTART n2",
		"too-few-voters []", "data-lost [n1]", "keyring-unreadable [n2]")
}

// emptyDisk makes a fake voter look like a node on an empty disk.
func emptyDisk(n *v1.StatusResponse) {
	name := n.GetNode().GetName()
	n.Reset()
	n.Node, n.NotReadyBecause = &v1.Member{NodeId: "new-" + name, Name: name}, "in no cluster"
}

func TestStatusOfVotersOnEmptyDisks(t *testing.T) {
	t.Parallel()
	all := fakeVoters(t, 3)
	sh := at(t, all[0].GetNode().GetRpcAddress()+","+all[2].GetNode().GetRpcAddress())
	emptyDisk(all[0])
	emptyDisk(all[1])
	all[2].LeaderId, all[2].Clock = "", nil
	all[2].Problems = problem.MemberUnreachable.Each("cannot reach n1")
	all[2].Problems[0].About = "n1"
	out := wantStatus(t, sh, 3, "1 of 3 voters can vote, 2 are needed, and n1 and n2 run on empty data directories",
		"quorum-lost []", "data-lost [n1 n2]")
	for _, untrue := range []string{"clocks", "not answer", "cannot reach"} {
		if strings.Contains(out, untrue) {
			t.Errorf("it says %q: %s", untrue, out)
		}
	}
}

func TestStatusOfARestartedNodeBesideEmptyOnes(t *testing.T) {
	t.Parallel()
	n := &fakeNode{status: &v1.StatusResponse{Node: &v1.Member{Name: "n1"}, AwaitedVoters: 3, MemberAnswers: []*v1.MemberAnswer{
		{Address: "n2:7400", Status: &v1.StatusResponse{Node: &v1.Member{Name: "n2"}}}, {Address: "n3:7400", Error: "no CA has signed it"},
	}}}
	out := wantStatus(t, at(t, n.serve(t)), 3, "n2 runs on an empty data directory", "quorum-lost []", "member-unreachable [n1]")
	wants(t, out, "cannot reach n3:7400: no CA has signed it")
}

func TestStatusOfANodeThatReplaysItsTimeAsTheOnlyMember(t *testing.T) {
	t.Parallel()
	all := fakeVoters(t, 3)
	all[0].Members, all[0].Ready, all[0].Clock = all[0].GetMembers()[:1], false, nil
	sh := at(t, all[0].GetNode().GetRpcAddress()+","+all[1].GetNode().GetRpcAddress())
	wants(t, sh.must(1, "status").out, "n1 needs attention", "n1 was asked first")
}

func TestStatusThroughAForwardedPort(t *testing.T) {
	t.Parallel()
	all := fakeVoters(t, 3)
	sh := atFirst(t, all)
	for _, n := range all[1:] {
		n.Node.RpcAddress = strings.TrimPrefix((&fakeNode{fail: refusal(connect.CodeUnavailable, "no route")}).serve(t), "http://")
		all[0].MemberAnswers = append(all[0].MemberAnswers, &v1.MemberAnswer{Address: n.GetNode().GetRpcAddress(), Status: n})
	}
	all[2].Problems = problem.DiskSpace.Each("filling up")
	wants(t, wantStatus(t, sh, 0, "healthy: ", "disk-space [n3]"), "as this machine got no answer: n2 and n3")

	all[0].MemberAnswers[0].Status, all[0].MemberAnswers[0].Error = nil, "its certificate\nhas expired"
	wantStatus(t, sh, 1, "no route; nor does it answer n1: its certificate; has expired", "too-few-voters []", "member-down [n2]", "disk-space [n3]")
}

func TestStatusDoesNotBlameClocksThatCouldNotBeCompared(t *testing.T) {
	t.Parallel()
	all := fakeVoters(t, 3)
	for _, n := range all {
		n.Clock = nil
	}
	all[2].WritesRefusedBecause, all[2].Problems = "check the firewall", problem.MemberUnreachable.Each("misses n1", "misses n2")
	all[2].Problems[0].About, all[2].Problems[1].About = "n1", "n2"
	wants(t, atFirst(t, all).must(1, "status").out, "WRITES ARE REFUSED by n3: check the firewall")
}

func TestStatusAdvisesToRaiseWantedVoters(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		nodes, wanted int
		text          string
		problems      []string
	}{
		{3, 1, `keeps n1 and n2 from voting: run "keyquorum settings wanted-voters=3" cluster`, []string{"wanted-voters []"}},
		{2, 1, `wanted-voters=3", and start one more node`, []string{"wanted-voters []"}},
		{5, 3, `3 voters; to let more nodes vote, run "keyquorum settings wanted-voters=5"`, nil},
		{4, 3, "of the 3 voters cluster", nil},
	} {
		all := fakeVoters(t, c.nodes)
		all[0].WantedVoters = uint32(c.wanted)
		for _, n := range all[:c.nodes-c.wanted] {
			n.Node.Role = v1.Member_NON_VOTER
		}
		wantStatus(t, atFirst(t, all), 0, c.text, c.problems...)
	}
}

func TestDevIsHealthy(t *testing.T) {
	t.Parallel()
	url, _ := startDev(t)
	awaitStatus(t, at(t, url), 0, "healthy: one voter")
}
