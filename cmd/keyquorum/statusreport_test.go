package main

import (
	"fmt"
	"strings"
	"testing"

	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

func TestStatusShowsWhatMembersReport(t *testing.T) {
	type nodes = []*v1.StatusResponse
	for _, c := range []struct {
		voters, code int
		change       func(nodes)
		text, json   string
	}{
		{
			3, 1, func(n nodes) { n[2].WritesRefusedBecause = "disk full" },
			"WRITES ARE REFUSED by n3: disk full", `"n3: disk full"`,
		},
		{
			3, 1, func(n nodes) { n[1].WritesRefusedBecause = "overloaded" },
			"n2 needs attention", `"n2: overloaded"`,
		},
		{
			3, 1, func(n nodes) { n[1].WritesRefusedBecause = "overloaded" },
			"n2 refuses writes: overloaded", `"n2: overloaded"`,
		},
		{ // a leader of an earlier release reports no refusal
			3, 1, func(n nodes) { n[2].Clock.Known = false },
			"NO TOKEN IS ISSUED", `"c-1"`,
		},
		{
			3, 0, func(n nodes) { n[1].Warnings, n[2].Warnings = []string{"renew"}, []string{"renew", "free space"} },
			"voters WARNING: n2 and n3: renew WARNING: n3: free space cluster", `"n2 and n3: renew"`,
		},
		{
			3, 0, func(n nodes) {
				n[1].LeaseHoldersTotal = 3
				n[1].LeaseHolders = []*v1.LeaseHolder{{Credential: "shop", Address: "pod:1", AcknowledgementPending: true}}
			},
			"ACK PENDING shop pod:1 n2 yes and 2 more", `"pod:1"`,
		},
		{1, 0, func(n nodes) { n[0].WantedVoters = 1 }, "healthy: one voter", "wantedVoters"},
		{1, 1, func(n nodes) { n[0].WantedVoters = 3 }, "only one node votes", "wantedVoters"},
		{1, 1, func(n nodes) { n[0].WantedVoters, n[0].Ready = 1, false }, "n1 needs attention", "wantedVoters"},
	} {
		t.Run(c.text, func(t *testing.T) {
			all := fakeVoters(t, c.voters)
			c.change(all)
			sh := at(t, all[0].GetNode().GetRpcAddress())
			wants(t, strings.Join(strings.Fields(sh.must(c.code, "status").out), " "), c.text)
			wants(t, sh.must(c.code, "status", "--json").out, c.json)
		})
	}
}

// fakeVoters serves a healthy cluster whose last voter leads, and returns the status of each voter.
func fakeVoters(t *testing.T, voters int) []*v1.StatusResponse {
	t.Helper()
	members, all := make([]*v1.Member, voters), make([]*v1.StatusResponse, voters)
	for i := range members {
		n, name := &fakeNode{}, fmt.Sprint("n", i+1)
		address := strings.TrimPrefix(n.serve(t), "http://")
		members[i] = &v1.Member{NodeId: name, Name: name, Role: v1.Member_VOTER, RpcAddress: address}
		all[i] = &v1.StatusResponse{
			ClusterId: "c-1", Node: members[i], Members: members, LeaderId: fmt.Sprint("n", voters),
			Ready: true, Clock: &v1.Clock{Known: true},
		}
		n.status = all[i]
	}
	return all
}
