package main

import (
	"context"
	"strings"
	"testing"

	"connectrpc.com/connect"

	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

func (n *fakeNode) Init(context.Context, *v1.InitRequest) (*v1.InitResponse, error) {
	return reply(n, func() *v1.InitResponse { return &v1.InitResponse{ClusterId: "c-1"} })
}

func TestInitSaysWhatNeedsAttention(t *testing.T) {
	all := fakeVoters(t, 3)
	all[1].Ready, all[1].NotReadyBecause = false, "catching up"
	all[2].Warnings = []string{"free space"}
	out := at(t, all[0].GetNode().GetRpcAddress()).must(0, "init", "--wait", "20s").out
	wants(t, strings.Join(strings.Fields(out), " "), "see below", "n2 is not ready: catching up", "n3: free space")
}

func TestInitFromNeedsExplicitChoices(t *testing.T) {
	const from = "--from b --old-cluster-is-off "
	user := at(t, fakeVoters(t, 1)[0].GetNode().GetRpcAddress())
	for args, want := range map[string]string{
		"--from b":               "--old-cluster-is-off: is required",
		"--from=":                "--from",
		"--keep-sessions":        "--from: is required",
		from + "--keep-sessions": "--accept-loss-after:",
		from + "--keep-sessions --accept-loss-after today": "--accept-loss-after:",
		from + "--accept-loss-after 2030-01-01T00:00:00Z":  "--keep-sessions: is required",
		from + "--keep-api-token shop":                     "takes ids",
		from + "issuer=shop":                               "the backup's settings",
	} {
		wants(t, user.must(2, strings.Fields("init "+args)...).errors, want)
	}
}

func TestInitIfAllEmptyFoundsNoSecondCluster(t *testing.T) {
	empty := &v1.StatusResponse{Node: &v1.Member{NodeId: "n", Name: "n"}}
	for name, c := range map[string]struct {
		other *fakeNode
		exit  int
		want  string
	}{
		"empty":     {&fakeNode{status: empty}, 0, "Founded cluster"},
		"a member":  {&fakeNode{status: &v1.StatusResponse{ClusterId: "old"}}, 0, "in cluster old already"},
		"restarted": {&fakeNode{status: &v1.StatusResponse{AwaitedVoters: 3}}, 1, "has data of a cluster"},
		"elected":   {&fakeNode{status: &v1.StatusResponse{Term: 2}}, 1, "has data of a cluster"},
		"down":      {&fakeNode{fail: refusal(connect.CodeUnavailable, "stopping")}, 1, "may have a cluster"},
	} {
		first := &fakeNode{status: empty}
		got := at(t, first.serve(t)+","+c.other.serve(t)).run("init", "--if-all-empty")
		if min(got.code, 1) != c.exit || !strings.Contains(got.out+got.errors, c.want) {
			t.Errorf("the other node is %s: got %+v, want %q", name, got, c.want)
		}
	}
}
