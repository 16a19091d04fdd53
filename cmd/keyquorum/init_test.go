package main

import (
	"context"
	"strings"
	"testing"

	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

func (n *fakeNode) Init(context.Context, *v1.InitRequest) (*v1.InitResponse, error) {
	return reply(n, func() *v1.InitResponse { return &v1.InitResponse{ClusterId: n.status.GetClusterId()} })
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
