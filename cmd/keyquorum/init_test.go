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
