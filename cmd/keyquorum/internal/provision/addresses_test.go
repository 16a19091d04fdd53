//go:build unix

package provision

import (
	"io"
	"os"
	"strings"
	"testing"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/run"
	"github.com/keyquorum/keyquorum/internal/testkit"
)

func TestARemovedNodeGetsNothingUntilItIsAddedAgain(t *testing.T) {
	f := newFleet(t)
	f.write(f.in("cluster", appEnvFile), addrVariable+"=https://n2.invalid:7400\n")
	f.write(f.in("cluster/n2.removed"), "")
	testkit.Contains(t, f.run(0, nil, "push", f.dir, "--empty", "--start"), "n2: skipped")
	testkit.Contains(t, f.run(1, nil, "push", f.dir, "n2", "--start"), "n2 --empty --start")
	if exists(f.in("n2.invalid.sent")) {
		t.Fatal("the removed node was sent its files")
	}
	lists := []string{"operator/client.yaml", "n1/serve.yaml", appEnvFile}
	for _, name := range lists {
		if text := textAt(t, f.dir, name); strings.Contains(text, "n2.invalid") {
			t.Errorf("%s has %s", name, text)
		}
	}

	grow := &Grow{Dir: f.dir, Node: []string{"n2=n2.invalid"}}
	grow.Check()
	deliver := func() error {
		return grow.deliver(t.Context(), cli.NewSession(nil, io.Discard, io.Discard, os.LookupEnv), grow.folder.nodes(), grow.folder.currentNodes())
	}
	f.write(f.in("bin", "keyquorum"), "#!/bin/sh\necho \"$*\" >> \"$B/$HOST.ran\"\n")
	f.write(f.in("n2.invalid.down"), "")
	if deliver() == nil || !exists(f.in("cluster/n2.removed")) {
		t.Fatal("a failed attempt has ended the removal")
	}
	f.ok(os.Remove(f.in("n2.invalid.down")))
	f.ok(deliver())
	testkit.Contains(t, textAt(t, f.in("n2.invalid.ran")), "install --start --empty")
	for _, name := range lists {
		testkit.Contains(t, textAt(t, f.dir, name), "n2.invalid")
	}
}

func TestAddressesFollowTheFolderOnlyWhenItsNodesChange(t *testing.T) {
	f := newFleet(t)
	f.run(0, nil, "setup", f.dir, "--if-missing", "--node", "n1=n1.invalid", "--node", "n3=n3.invalid")
	testkit.Contains(t, textAt(t, f.dir, "n2", serveSettings), `"n1.invalid:7402,n2.invalid:7402,n3.invalid:7402"`)
	f.ok(updateSettingsFile(f.in("cluster/n1", serveSettings), [2]string{"join", "mine.invalid:7402"}))
	f.run(0, nil, "push", f.dir)
	f.run(0, nil, "push", f.dir)
	testkit.Contains(t, textAt(t, f.dir, "n1", serveSettings), "mine.invalid")
	f.ok(os.RemoveAll(f.in("cluster/n2")))
	testkit.Contains(t, f.run(0, nil, "push", f.dir), "The nodes have changed")
	testkit.Contains(t, textAt(t, f.dir, "n1", serveSettings), `"n1.invalid:7402,n3.invalid:7402"`)
	testkit.Contains(t, textAt(t, f.dir, operatorFolder, clientFile), `"n1.invalid:7400,n3.invalid:7400"`)
}

func TestAMachineWhoseClusterHasGrownRecoversNoSingleNode(t *testing.T) {
	f := newFleet(t)
	d := preparedDir(t, packaged(nodeData), defaultPort, "n1.invalid")
	f.ok(writeMark(unitMark()))
	restore := &Restore{Dir: d.Dir, RevokeAllAPITokens: true}
	f.ok(restore.checkNotGrown())
	f.run(0, nil, "setup", d.Dir, "--if-missing", "--node", "n1=n1.invalid", "--node", "n2=n2.invalid")
	f.ok(os.RemoveAll(d.Dir))
	f.ok((&Restore{Dir: f.in("trial")}).checkNotGrown())
	f.ok(os.Mkdir(d.Dir, 0o700))
	if restore.checkNotGrown() == nil {
		t.Fatal("the machine has forgotten the other node")
	}
	_, err := restore.plan(nil, nil, 1, true)
	testkit.Contains(t, err.Error(), "n2.invalid:7400", "disk-lost.md", "delete "+unitMark())
}

func TestANodeWithoutDataIsToldOfOtherNodesFirst(t *testing.T) {
	d := preparedDir(t, t.TempDir(), defaultPort)
	d.state.Cluster = "c1"
	first, _, _ := strings.Cut(d.checkIntact(new(run.Serve)).Error(), "restore-single-node.md")
	testkit.Contains(t, first, "disk-lost.md")
}
