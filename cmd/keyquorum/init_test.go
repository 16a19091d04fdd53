package main

import (
	"context"
	"path/filepath"
	"strings"
	"testing"

	"connectrpc.com/connect"

	"github.com/keyquorum/keyquorum/internal/testkit"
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
		from + "--keep-api-token a --keep-all-api-tokens":  "leave one out",
		"--keep-all-api-tokens":                            "--from: is required",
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

func TestARecoveryFromAPipeSaysWhomItLocksOut(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	dir := t.TempDir()
	(&shell{t: t}).must(0, "keyring", "init", filepath.Join(dir, "keyring"))
	old := serveNode(t, dir, "old")
	sh := at(t, old.rpc)
	sh.must(0, "init", "--wait", "20s")
	var token string
	for _, name := range []string{"shop", "billing", "twin", "twin"} {
		token = strings.TrimSpace(sh.must(0, "api-token", "create", "--name", name, "--role", "issuer", "--ttl", "1h").out)
	}
	saved, twin := sh.must(0, "backup", "create").out, strings.Split(token, "_")[1]
	old.end(t)

	const line = "init --from - --old-cluster-is-off --wait 60s "
	sh = at(t, nobody())
	wants(t, sh.pipe(1, saved[:len(saved)-1], line).errors, "truncated")
	wants(t, sh.pipe(2, saved, line+"--keep-api-token twin").errors, `2 API tokens are called "twin"`, twin)
	wants(t, sh.pipe(2, saved, line+"--keep-api-token "+token).errors, "not tokens")
	wants(t, sh.pipe(2, saved, line+"--keep-api-token shpo").errors, "is unknown")
	wants(t, sh.pipe(1, saved, line+"--keep-api-token "+strings.Repeat("a", len(twin))).errors, "is unknown")
	if said := sh.pipe(2, saved, line+"--keep-api-token "+token[:30]).errors; !strings.Contains(said, "is unknown") || strings.Contains(said, token[:24]) {
		t.Errorf("a part of a token: %s", said)
	}
	for name, c := range map[string]struct{ flags, kept, lost string }{
		"none": {"", "0", "billing, shop, twin and twin"},
		"some": {"--keep-api-token shop," + twin, "2", "billing and twin"},
		"all":  {"--keep-all-api-tokens", "4", ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := at(t, serveNode(t, dir, name).rpc).pipe(0, saved, line+c.flags)
			out := strings.Join(strings.Fields(r.out), " ")
			wants(t, out, "API tokens "+c.kept)
			if c.lost == "" {
				if strings.Contains(out, "locked out") || strings.Contains(r.errors, "locks out") {
					t.Errorf("a false alarm: %+v", r)
				}
				return
			}
			wants(t, r.errors, "locks out", c.lost, "--keep-all-api-tokens")
			wants(t, out, "Applications are locked out. The recovery revokes these API tokens: "+c.lost+".", "api-token create")
			if !strings.HasSuffix(out, "recover-cluster.md.") {
				t.Errorf("the lockout is not the last thing said: %s", out)
			}
		})
	}
}
