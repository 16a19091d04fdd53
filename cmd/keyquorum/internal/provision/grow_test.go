package provision

import (
	"os"
	"strings"
	"testing"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/admin"
	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/internal/certs"
	"github.com/keyquorum/keyquorum/internal/testkit"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

func TestGrowRefusesBeforeItChangesAnything(t *testing.T) {
	d := preparedDir(t, t.TempDir(), busyPort(t))
	before := textAt(t, d.Dir, startFile)
	refuses := func(dir, flags, want string) {
		t.Helper()
		var commands struct {
			Grow   Grow         `cmd:""`
			Status admin.Status `cmd:""`
		}
		var out testkit.Log
		args := append([]string{"grow", dir, "--ssh=false", "--wait=1s"}, strings.Fields(flags)...)
		code := cli.NewSession(nil, &out, &out, os.LookupEnv).Run(t.Context(), &commands, args)
		testkit.Contains(t, out.String(), want)
		if code == 0 || textAt(t, d.Dir, startFile) != before || exists(d.in("n2")) {
			t.Errorf("%s: exit %d, or the folder has changed:\n%s", flags, code, &out)
		}
	}
	for flags, want := range map[string]string{
		"":                                     "--node: is required",
		"--node n2":                            "--node: ",
		"--node root=b.test":                   "already used",
		"--node n2=b.test":                     "--node n1=HOST",
		"--node n1=a.test --node n2=A.test":    "its own machine",
		"--node n1=a.test --node n2=127.0.0.2": "cannot reach each other",
	} {
		refuses(d.Dir, flags, want)
	}
	const valid = "--node n1=127.0.0.2 --node n2=127.0.0.3"
	refuses(t.TempDir(), valid, "name the folder")
	check(t, os.Remove(d.in(rootFolder, keyringFile)), os.Remove(d.in(firstNode, keyringFile)))
	refuses(d.Dir, valid, "need the cluster's keyring")
	check(t, os.WriteFile(d.in(rootFolder, certs.CAKeyFile), nil, 0o600))
	if err := (&Grow{folder: d.Setup}).checkFolder(t.Context(), nil); err == nil || strings.Contains(err.Error(), "put the folder") {
		t.Errorf("for a key that is there: %v", err)
	}
	if err := os.Remove(d.in(rootFolder, certs.CAKeyFile)); err != nil {
		t.Fatal(err)
	}
	refuses(d.Dir, valid, "need certificates")
}

func TestGrowWaitsUntilTheNodesVote(t *testing.T) {
	for want, third := range map[string]*v1.Member{
		"n3 has not joined":      {Name: "n3", RpcAddress: "c.test:7400", Role: v1.Member_NON_VOTER, Joining: true},
		"not joined at c.test":   {Name: "n3", RpcAddress: "old.test:7400", Role: v1.Member_VOTER},
		"only 2 of 3 nodes vote": {Name: "n3", RpcAddress: "c.test:7400", Role: v1.Member_NON_VOTER},
		"":                       {Name: "n3", RpcAddress: "c.test:7400", Role: v1.Member_VOTER},
	} {
		voter := &v1.Member{Role: v1.Member_VOTER}
		res := &v1.StatusResponse{WantedVoters: 5, Members: []*v1.Member{voter, voter, third}}
		err := checkJoined(res, []setupNode{{name: "n3", hosts: []string{"c.test"}}})
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
