//go:build unix

package provision

import (
	"bytes"
	"encoding/base64"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/run"
	"github.com/keyquorum/keyquorum/internal/certs"
	"github.com/keyquorum/keyquorum/internal/datadir"
	"github.com/keyquorum/keyquorum/internal/seal"
	"github.com/keyquorum/keyquorum/internal/testkit"
)

// fleet is a cluster's folder, and machines that are folders. Its ssh keeps what it is sent, for install.
type fleet struct {
	t         *testing.T
	dir, base string
}

func newFleet(t *testing.T) *fleet {
	t.Helper()
	f := &fleet{t: t, base: t.TempDir()}
	f.dir = f.in("cluster")
	for name, script := range map[string]string{
		"ssh":       `[ -e "$B/$1.down" ] && { echo "no route" >&2; exit 255; }; cat > "$B/$1.sent"; HOST=$1 sh -c "$2"`,
		"id":        `echo "${REMOTE_UID:-0}"`,
		"sudo":      `echo "sudo $*" > "$B/$HOST.ran"`,
		"keyquorum": `echo "keyquorum $*" > "$B/$HOST.ran"`,
		"systemctl": `if [ "$1" = is-active ]; then [ -e "$B/$3.active" ]; else echo "$*" >> "$B/systemctl"; fi`,
	} {
		f.write(f.in("bin", name), "#!/bin/sh\n"+script+"\n")
		f.ok(os.Chmod(f.in("bin", name), 0o700))
	}
	t.Setenv("B", f.base)
	t.Setenv("PATH", f.in("bin")+":"+os.Getenv("PATH"))
	root, wasRoot, service := machineRoot, isRoot, serviceUser
	t.Cleanup(func() { machineRoot, isRoot, serviceUser = root, wasRoot, service })
	isRoot, serviceUser = func() bool { return true }, "no-such-user"
	f.on("here")
	f.run(0, nil, "setup", f.dir, "--node", "n1=n1.invalid", "--node", "n2=n2.invalid")
	return f
}

func (f *fleet) in(parts ...string) string { return filepath.Join(f.base, filepath.Join(parts...)) }

func (f *fleet) ok(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

func (f *fleet) write(path, text string) {
	f.t.Helper()
	f.ok(errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o600)))
}

// on makes the commands that follow run on a machine that has the package.
func (f *fleet) on(machine string) {
	machineRoot = f.in(machine)
	f.ok(os.MkdirAll(packaged(nodeConfig), 0o700))
}

func (f *fleet) run(code int, stdin []byte, args ...string) string {
	f.t.Helper()
	var commands struct {
		Setup   Setup     `cmd:""`
		Push    Push      `cmd:""`
		Install Install   `cmd:""`
		Cert    Cert      `cmd:""`
		Serve   run.Serve `cmd:""`
	}
	var out testkit.Log
	if got := cli.NewSession(bytes.NewReader(stdin), &out, &out, os.LookupEnv).Run(f.t.Context(), &commands, args); got != code {
		f.t.Fatalf("%q: exit %d, want %d\n%s", args, got, code, &out)
	}
	return out.String()
}

// install pushes the folder, and installs on a machine what was sent to a host.
func (f *fleet) install(code int, host, machine string, flags ...string) string {
	f.t.Helper()
	f.on("here")
	f.run(0, nil, "push", f.dir)
	f.on(machine)
	return f.run(code, []byte(textAt(f.t, f.in(host+".invalid.sent"))), append([]string{"install"}, flags...)...)
}

func (f *fleet) same(one, other string) {
	f.t.Helper()
	if textAt(f.t, one) != textAt(f.t, other) {
		f.t.Errorf("%s and %s differ", one, other)
	}
}

func (f *fleet) rotate(folder string) {
	_, err := seal.File(filepath.Join(folder, keyringFile)).Rotate(f.t.Context())
	f.ok(err)
}

func TestPushSendsEachNodeItsOwnFilesAndGoesOnAfterAFailure(t *testing.T) {
	f := newFleet(t)
	f.write(f.in("n1.invalid.down"), "")
	testkit.Contains(t, f.run(1, nil, "push", f.dir, "--start", "--empty"), "n1 at n1.invalid: failed: no route", "n1 at n1.invalid failed")
	testkit.Contains(t, textAt(t, f.in("n2.invalid.ran")), "keyquorum install --start --empty")
	sent := textAt(t, f.in("n2.invalid.sent"))
	for key, want := range map[string]bool{"n2/tls.key": true, "n1/tls.key": false, "root/ca.key": false, "operator/tls.key": false} {
		if strings.Contains(sent, base64.StdEncoding.EncodeToString([]byte(textAt(t, f.dir, key)))) != want {
			t.Errorf("%s: sent is %v", key, !want)
		}
	}
	t.Setenv("REMOTE_UID", "1000")
	f.run(0, nil, "push", f.dir, "n2")
	testkit.Contains(t, textAt(t, f.in("n2.invalid.ran")), "sudo -n keyquorum install")
	testkit.Contains(t, f.run(2, nil, "push", f.dir, "n7"), `no node "n7"`)
}

func TestPushTakesNoOptionOrProgramFromFiles(t *testing.T) {
	f := newFleet(t)
	for _, host := range []string{"-v", "a b", "a;b", ""} {
		f.ok(updateSettingsFile(f.in("cluster/n1", serveSettings), [2]string{"advertise", host}))
		testkit.Contains(t, f.run(1, nil, "push", f.dir, "n1"), "is not a DNS name")
	}
	f.write(f.in("cluster", gatewaysFile), "-v\n")
	testkit.Contains(t, f.run(1, nil, "push", f.dir), "is not a DNS name")
	f.write(f.in("client.yaml"), "ssh: other\n")
	testkit.Contains(t, f.run(2, nil, "push", f.dir, "--config", f.in("client.yaml")), "use --ssh on the command line")
	if sent, _ := filepath.Glob(f.in("*.sent")); len(sent) > 0 {
		t.Errorf("sent %s", sent)
	}
}

func TestInstallFollowsTheFolderAndKeepsEdits(t *testing.T) {
	f := newFleet(t)
	testkit.Contains(t, f.install(0, "n2", "m2", "--start"), "started keyquorum")
	for _, name := range nodeFiles {
		f.same(packaged(nodeConfig, name), f.in("cluster/n2", name))
	}
	f.write(f.in("keyquorum.active"), "")
	f.rotate(f.in("cluster/root"))
	f.ok(updateSettingsFile(f.in("cluster/n2", serveSettings), [2]string{"log-level", "warn"}))
	testkit.Contains(t, f.install(0, "n2", "m2"), "installed keyring, serve.yaml", "systemctl restart")
	f.same(packaged(nodeConfig, keyringFile), f.in("cluster/root", keyringFile))
	testkit.Contains(t, textAt(t, f.in("systemctl")), "enable --now keyquorum\nreload keyquorum\n")

	f.ok(errors.Join(updateSettingsFile(packaged(nodeConfig, serveSettings), [2]string{"keyring", "command:fetch"}), os.Remove(packaged(nodeConfig, keyringFile))))
	testkit.Contains(t, f.run(0, nil, "cert", "n2", "--ca", f.in("cluster/root"), "--renew", "--push"), "n2 at n2.invalid")
	testkit.Contains(t, f.run(0, []byte(textAt(t, f.in("n2.invalid.sent"))), "install"), "installed tls.crt;", "kept ")
	testkit.Contains(t, textAt(t, packaged(nodeConfig, serveSettings)), "command:fetch")
	testkit.Contains(t, f.run(1, nil, "cert", "operator", "--ca", f.in("cluster/root"), "--renew", "--push"), "has no node")
}

func TestInstallChangesNothingIfTheFilesAreWrong(t *testing.T) {
	for want, spoil := range map[string]func(f *fleet) (folder string){
		`has the node "n2", not "n1"`: func(f *fleet) string { return f.in("cluster/n1") },
		"belongs to another cluster": func(f *fleet) string {
			f.run(0, nil, "setup", f.in("other"), "--node", "n2=n2.invalid")
			return f.in("other/n2")
		},
		"lacks master key": func(f *fleet) string { f.rotate(packaged(nodeConfig)); return f.in("cluster/n2") },
		"n3.invalid": func(f *fleet) string {
			f.ok(updateSettingsFile(f.in("cluster/n2", serveSettings), [2]string{"advertise", "n3.invalid"}))
			return f.in("cluster/n2")
		},
		"log-level": func(f *fleet) string {
			f.ok(updateSettingsFile(f.in("cluster/n2", serveSettings), [2]string{"log-level", "loud"}))
			return f.in("cluster/n2")
		},
		"newer than the folder's certificate": func(f *fleet) string {
			ca, err := certs.OpenCA(f.in("cluster/root"), func() time.Time { return time.Now().Add(time.Minute) })
			f.ok(err)
			_, _, err = ca.Reissue(packaged(nodeConfig, leafCert), "n2", time.Hour)
			f.ok(err)
			return f.in("cluster/n2")
		},
		`run "chown daemon: `:  func(f *fleet) string { serviceUser = "daemon"; return f.in("cluster/n2") },
		"a machine of its own": func(f *fleet) string { f.write(packaged(nodeData, startFile), ""); return f.in("cluster/n2") },
	} {
		f := newFleet(t)
		f.run(0, nil, "install", f.in("cluster/n2"))
		folder := spoil(f)
		before, _ := readNodeFiles(packaged(nodeConfig))
		testkit.Contains(t, f.run(1, nil, "install", folder), want)
		for _, name := range nodeFiles {
			if textAt(t, packaged(nodeConfig, name)) != string(before[name]) {
				t.Errorf("%s: %s was changed", want, name)
			}
		}
		if left, _ := os.ReadDir(packaged("/etc")); len(left) != 1 {
			t.Errorf("%s: /etc has %v", want, left)
		}
	}
}

func TestInstallRefusesOtherInput(t *testing.T) {
	f := newFleet(t)
	for input, want := range map[string]string{
		"":                     "incomplete",
		`{"tls.key": "`:        "incomplete",
		`{"tls.key": 7}`:       "incomplete",
		`{"../tls.key": ""}`:   `unknown file "../tls.key"`,
		`{"root/ca.key": ""}`:  `unknown file "root/ca.key"`,
		`{"gateway.addr": ""}`: "has no ca.crt",
		"null":                 "has no ca.crt",
	} {
		testkit.Contains(t, f.run(1, []byte(input), "install"), want)
	}
}

func TestEmptyKeepsTheDataOfAStoppedNode(t *testing.T) {
	f := newFleet(t)
	f.install(0, "n2", "m2", "--empty")
	f.write(packaged(nodeData, "letter"), "")
	testkit.Contains(t, f.install(1, "n2", "m2", "--empty"), "check the setting data-dir")
	f.ok(os.Remove(packaged(nodeData, "letter")))
	before, err := datadir.Open(packaged(nodeData), datadir.Options{})
	f.ok(err)
	testkit.Contains(t, f.install(1, "n2", "m2", "--empty"), "stop the node first")
	f.ok(before.Close())
	if _, err := datadir.SetAside(packaged(nodeData), os.Geteuid()+1); err == nil {
		t.Fatal("another user's directory was emptied")
	}
	f.rotate(packaged(nodeConfig))
	newer := textAt(t, packaged(nodeConfig, keyringFile))
	testkit.Contains(t, f.install(0, "n2", "m2", "--empty"), "moved its data to")
	after, err := datadir.Open(packaged(nodeData), datadir.Options{})
	f.ok(err)
	defer after.Close()
	kept, _ := filepath.Glob(packaged(nodeData, "set-aside-*", "node.json"))
	rings, _ := filepath.Glob(packaged(nodeConfig, "keyring.*"))
	if after.ID() == before.ID() || len(kept) != 1 || !strings.Contains(textAt(t, kept[0]), before.ID()) || len(rings) != 1 || textAt(t, rings[0]) != newer {
		t.Errorf("ids %s and %s, kept %s and %s", before.ID(), after.ID(), kept, rings)
	}
}

func TestPushActsHereForTheNodeOfStart(t *testing.T) {
	f := newFleet(t)
	elsewhere := preparedDir(t, f.in("single"), defaultPort)
	testkit.Contains(t, f.run(0, nil, "push", elsewhere.Dir, "--start"), "start "+elsewhere.Dir)
	d := preparedDir(t, packaged(nodeData), defaultPort)
	f.write(d.in(firstNode, dataFolder, "node.json"), "{}")
	f.run(0, nil, "push", d.Dir, "--empty", "--start")
	if ran := textAt(t, f.in("systemctl")); ran != "enable --now keyquorum-single\n" || cli.HasNode(d.in(firstNode, dataFolder)) {
		t.Errorf("ran %q, or the data is still there", ran)
	}
}

func TestPushUpdatesOnlyTheClustersGateways(t *testing.T) {
	f := newFleet(t)
	const settings, want = "# mine\naddr: [127.0.0.1:7400]\n", "n1.invalid:7400,n2.invalid:7400"
	f.write(f.in("keyquorum-gateway.active"), "")
	f.run(0, nil, "setup", f.in("other"))
	for machine, ca := range map[string]string{"here": "cluster", "m1": "cluster", "m2": "other", "web": ""} {
		f.write(f.in(machine, gatewayConfig, gatewaySettings), settings)
		if ca != "" {
			f.write(f.in(machine, gatewayConfig, "ca.crt"), textAt(t, f.in(ca, "root/ca.crt")))
		}
	}
	f.run(0, nil, "push", f.dir, "--gateway", "web.invalid")
	testkit.Contains(t, textAt(t, f.in("systemctl")), "reload keyquorum-gateway")
	f.ok(os.Remove(f.in("web.invalid.sent"))) // the next push remembers the host
	f.install(0, "web", "web")
	f.install(0, "n2", "m2")
	testkit.Contains(t, f.install(1, "web", "m2"), "another cluster")
	if got := textAt(t, packaged(gatewayConfig, gatewaySettings)); got != settings {
		t.Errorf("another cluster's gateway has %s", got)
	}
	f.write(f.in("cluster/operator/ca.crt"), textAt(t, f.in("cluster/root/ca.crt"))+textAt(t, f.in("other/root/ca.crt")))
	f.install(0, "n1", "m1")
	f.same(packaged(gatewayConfig, "ca.crt"), f.in("cluster/operator/ca.crt"))
	f.same(f.in("web", gatewayConfig, "ca.crt"), f.in("cluster/root/ca.crt"))
	for _, machine := range []string{"here", "m1", "web"} {
		testkit.Contains(t, textAt(t, f.in(machine, gatewayConfig, gatewaySettings)), "# mine", want)
	}
}

func TestAProcessFromBeforeAnUpgradeGetsNoSignal(t *testing.T) {
	f := newFleet(t)
	f.write(f.in("keyquorum.active"), "")
	f.write(packaged("/usr/bin/keyquorum"), "new")
	f.write(packaged("/proc/7/exe"), "old")
	f.write(packaged("/proc/7/cmdline"), "/usr/bin/keyquorum\x00serve\x00")
	testkit.Contains(t, f.run(0, nil, "install", f.in("cluster/n2")), "within 10 seconds")
	f.ok(errors.Join(os.Remove(packaged("/proc/7/exe")), os.Symlink(packaged("/usr/bin/keyquorum"), packaged("/proc/7/exe"))))
	f.run(0, nil, "install", f.in("cluster/n2"))
	if ran := textAt(t, f.in("systemctl")); ran != "reload keyquorum\n" {
		t.Errorf("ran %q", ran)
	}
}

func TestPushRunsTheProgramThatTheFlagNames(t *testing.T) {
	f := newFleet(t)
	f.run(1, nil, "push", f.dir, "--ssh", "false")
	f.run(0, nil, "push", f.dir, "--ssh", "env OPTION=1 ssh")
}
