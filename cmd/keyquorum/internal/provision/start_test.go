package provision

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/run"
	"github.com/keyquorum/keyquorum/internal/certs"
	"github.com/keyquorum/keyquorum/internal/testkit"
)

// must runs setup or start, checks its exit code, and returns what it has printed.
func must(t *testing.T, code int, args ...string) (printed struct{ out, errors string }) {
	t.Helper()
	var commands struct {
		Setup Setup     `cmd:""`
		Start Start     `cmd:""`
		Serve run.Serve `cmd:""`
	}
	var out, errs testkit.Log
	if got := cli.NewSession(nil, &out, &errs, os.LookupEnv).Run(t.Context(), &commands, args); got != code {
		t.Fatalf("%q: exit %d, want %d\n%s%s", args, got, code, &out, &errs)
	}
	printed.out, printed.errors = out.String(), errs.String()
	return printed
}

func textAt(t *testing.T, path ...string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(path...))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// preparedDir returns an unlocked folder with the files that start writes before it opens the node.
func preparedDir(t *testing.T, path string, port int, hosts ...string) *startDir {
	t.Helper()
	d, err := lockStartDir(path)
	if err == nil {
		err = errors.Join(d.prepare(t.Context(), hosts, port), d.lock.Close())
	}
	if err != nil {
		t.Fatal(err)
	}
	return d
}

// busyPort returns a port that is in use, so that a start that should have been refused cannot go on to serve.
func busyPort(t *testing.T) int {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	if port := l.Addr().(*net.TCPAddr).Port; port+probePort < 1<<16 {
		return port
	}
	return busyPort(t)
}

func TestStartNeverReplacesWhatWasLost(t *testing.T) {
	for lost, want := range map[string]string{
		"n1/data":    "data is missing",
		"n1/keyring": "copy it from",
		"n1":         "serve.yaml is missing",
		startFile:    "name a new or empty folder",
	} {
		d := preparedDir(t, t.TempDir(), busyPort(t))
		testkit.Contains(t, must(t, 1, "start", d.Dir).errors, "choose other ports with --port")
		if err := errors.Join(d.recordCluster("c1"), os.RemoveAll(d.in(lost))); err != nil {
			t.Fatal(err)
		}
		testkit.Contains(t, must(t, 1, "start", d.Dir).errors, want)
		if exists(d.in(lost)) {
			t.Errorf("%s was created again", lost)
		}
	}
}

func TestStartRefusesBadInput(t *testing.T) {
	d := preparedDir(t, t.TempDir(), busyPort(t))
	for _, arg := range []string{"--port=0", "--port=65533", "--port=x", "--host=0.0.0.0", "--host=a:1", "ttl=1s"} {
		name, _, _ := strings.Cut(arg, "=")
		testkit.Contains(t, must(t, 2, "start", d.Dir, arg).errors, name+": ")
	}
	for text, want := range map[string]string{"": "damaged", "{}": "damaged", `{"format":2}`: "has format 2"} {
		if err := os.WriteFile(d.in(startFile), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		testkit.Contains(t, must(t, 1, "start", d.Dir).errors, want)
	}
}

func TestStartWarnsOfVariablesForTheNode(t *testing.T) {
	d := preparedDir(t, t.TempDir(), busyPort(t))
	t.Setenv("KEYQUORUM_REGION", "eu")
	t.Setenv("KEYQUORUM_TLS_CA", "missing")
	got := must(t, 1, "start", d.Dir).errors
	testkit.Contains(t, got, "KEYQUORUM_REGION: ignored", "listen for requests")
	if strings.Contains(got, "TLS_CA") {
		t.Error(got)
	}
}

func TestTheVariableMayNameSettingsThatAreYetToBeCreated(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "cluster")
	missing := filepath.Join(dir, operatorFolder, clientFile)
	t.Setenv("KEYQUORUM_CONFIG", missing)
	testkit.Contains(t, must(t, 2, "serve").errors, "KEYQUORUM_CONFIG: ")
	testkit.Contains(t, must(t, 2, "setup", dir, "--config", missing).errors, "--config: ")
	testkit.Contains(t, must(t, 1, "start", preparedDir(t, t.TempDir(), busyPort(t)).Dir).errors, "listen for requests")
	must(t, 0, "setup", dir)
}

func TestVariablesAreQuotedWithoutEscapes(t *testing.T) {
	for value, want := range map[string]string{
		"/srv/é": "/srv/é", "/a $b": "'/a $b'", "/o'b": `"/o'b"`, `C:\a`: `'C:\a'`, "/'$b": "", "/a\nb": "", "\xff": "",
	} {
		if got, err := quoteVariable(value); got != want || (err != nil) != (want == "") {
			t.Errorf("%q: got %q, %v; want %q", value, got, err, want)
		}
	}
}

func TestStartRenewsCertificatesWhileItHasTheCAKey(t *testing.T) {
	const day = 24 * time.Hour
	synctest.Test(t, func(t *testing.T) {
		d := preparedDir(t, t.TempDir(), 0)
		logged := new(testkit.Log)
		log := slog.New(slog.NewTextHandler(logged, nil))
		check := func(renewals int) {
			t.Helper()
			if got := strings.Count(logged.String(), "renewed a certificate"); got != renewals {
				t.Fatalf("%d renewals, want %d:\n%s", got, renewals, logged)
			}
			for _, holder := range []string{firstNode, operatorFolder} {
				source, err := certs.Open(certs.Files{
					Certificate: d.in(holder, leafCert), Key: d.in(holder, leafKey), CA: d.in(holder, certs.CACertFile),
				}, certs.Options{})
				if err == nil && holder == firstNode {
					err = source.CheckNode(firstNode, "127.0.0.1", "localhost")
				}
				if err != nil {
					t.Fatal(err)
				}
			}
		}
		runAfter := func(stopped time.Duration) {
			time.Sleep(stopped)
			ctx, stop := context.WithTimeout(t.Context(), 2*time.Minute)
			defer stop()
			d.keepRenewing(ctx, log)
		}
		runAfter(240 * day)
		check(0)
		runAfter(4 * day)
		check(2)

		key, aside := d.in(rootFolder, certs.CAKeyFile), d.in("aside")
		if err := os.Rename(key, aside); err != nil {
			t.Fatal(err)
		}
		runAfter(300 * day)
		check(2)
		runAfter(0)
		if got := strings.Count(logged.String(), "ca.key is missing"); got != 2 {
			t.Errorf("%d warnings, want one for each certificate:\n%s", got, logged)
		}
		if err := os.Rename(aside, key); err != nil {
			t.Fatal(err)
		}
		runAfter(3000 * day) // expired, and the CA has about 100 days left
		check(4)
		runAfter(80 * day)
		check(4)
		testkit.Contains(t, logged.String(), "change the CA")
	})
}

func TestStartKeepsACertificateOfAnotherCA(t *testing.T) {
	one, other := preparedDir(t, t.TempDir(), 0), preparedDir(t, t.TempDir(), 0)
	if renewed, err := certs.Renew(one.in(firstNode, leafCert), other.in(rootFolder), "new"); renewed || err == nil {
		t.Errorf("got %t, %v", renewed, err)
	}
}

func TestSetupGrowsTheClusterOfStart(t *testing.T) {
	d := preparedDir(t, t.TempDir(), 8400)
	must(t, 0, "setup", d.Dir, "--if-missing", "--client", "shop=verifier")
	testkit.Contains(t, textAt(t, d.Dir, "shop", clientFile), `addr: "127.0.0.1:8400"`)
	settings := d.in(firstNode, serveSettings)
	if err := os.WriteFile(settings, []byte(textAt(t, settings)+"region: eu # mine\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	grow := []string{"setup", d.Dir, "--if-missing", "--node", "n1=a.test", "--node", "n2=b.test"}
	testkit.Contains(t, must(t, 1, grow...).errors, "--host HOST")
	preparedDir(t, d.Dir, 0, "wrong.test")
	testkit.Contains(t, must(t, 1, grow...).errors, "--host a.test")
	preparedDir(t, d.Dir, 0, "a.test")
	if err := os.WriteFile(d.in(appEnvFile), []byte(addrVariable+"=a.test:8400\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	testkit.Contains(t, must(t, 0, grow...).out, "wanted-voters=5")
	testkit.Contains(t, textAt(t, d.Dir, appEnvFile), "=https://a.test:8400,https://b.test:8400\n")
	testkit.Contains(t, textAt(t, d.Dir, "shop", clientFile), `addr: "a.test:8400,b.test:8400"`)
	testkit.Contains(t, textAt(t, settings), "region: eu # mine", `listen: "0.0.0.0:8400"`, `join: "a.test:8402,b.test:8402"`)
}

func TestSetupAddsLocalNodesWithoutFoundingAgain(t *testing.T) {
	dir := t.TempDir()
	must(t, 0, "setup", dir, "--node", "n1=127.0.0.1,localhost")
	if out := must(t, 0, "setup", dir, "--if-missing").out; strings.Contains(out, " init ") {
		t.Error(out)
	}
	testkit.Contains(t, textAt(t, dir, "n2", serveSettings), `join: "127.0.0.1:7402,127.0.0.1:7422,127.0.0.1:7432"`)
	testkit.Contains(t, textAt(t, dir, operatorFolder, clientFile), `addr: "127.0.0.1:7400,127.0.0.1:7420,127.0.0.1:7430"`)
}

// damage makes a settings file unreadable, so that a command stops there.
func damage(t *testing.T, path string) (repair func()) {
	t.Helper()
	write := func(text string) {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	before := textAt(t, path)
	write("[")
	return func() { write(before) }
}

func TestStartFinishesAnInterruptedChangeOfHost(t *testing.T) {
	for want, hosts := range map[string][]string{"new.test": nil, "old.test": {"old.test"}} {
		d := preparedDir(t, t.TempDir(), 8400, "old.test")
		repair := damage(t, d.in(operatorFolder, clientFile))
		if d.prepare(t.Context(), []string{"new.test"}, 0) == nil {
			t.Fatal("the change was not interrupted")
		}
		repair()
		d = preparedDir(t, d.Dir, 0, hosts...)
		testkit.Contains(t, textAt(t, d.Dir, operatorFolder, clientFile), want+":8400")
		testkit.Contains(t, textAt(t, d.Dir, firstNode, serveSettings), `advertise: "`+want)
		if err := d.checkHosts(d.state.node()); err != nil || d.state.Pending != nil {
			t.Errorf("%+v: %v", d.state, err)
		}
	}
}

func TestStartForgetsARefusedHost(t *testing.T) {
	d := preparedDir(t, t.TempDir(), 8400, "old.test")
	if err := os.Remove(d.in(rootFolder, certs.CAKeyFile)); err != nil {
		t.Fatal(err)
	}
	if d.changeAddress([]string{"new.test"}, 0) == nil {
		t.Fatal("the host was changed without a certificate")
	}
	if state, err := readStartState(d.in(startFile)); err != nil || state.Pending != nil {
		t.Errorf("%+v: %v", state, err)
	}
}

func TestStartKeepsTheInterfacesWhenThePortChanges(t *testing.T) {
	d := preparedDir(t, t.TempDir(), 8400, "a.test")
	settings := d.in(firstNode, serveSettings)
	if err := updateSettingsFile(settings, [2]string{"raft-listen", "[::1]:8401"}); err != nil {
		t.Fatal(err)
	}
	preparedDir(t, d.Dir, 9400)
	testkit.Contains(t, textAt(t, settings), `"0.0.0.0:9400"`, `raft-listen: "[::1]:9401"`, `"127.0.0.1:9403"`)
}

func TestSetupFinishesAnInterruptedGrowth(t *testing.T) {
	d := preparedDir(t, t.TempDir(), 8400, "a.test")
	grow := []string{"setup", d.Dir, "--if-missing", "--node", "n1=a.test", "--node", "n2=b.test"}
	repair := damage(t, d.in(operatorFolder, clientFile))
	must(t, 1, grow...)
	repair()
	testkit.Contains(t, must(t, 0, grow...).out, "now lists all nodes")
	testkit.Contains(t, textAt(t, d.Dir, operatorFolder, clientFile), `addr: "a.test:8400,b.test:8400"`)
	if out := must(t, 0, grow...).out; strings.Contains(out, "now lists") {
		t.Error(out)
	}
}

func TestSetupAddsNoLoopbackNodesToAnExposedOne(t *testing.T) {
	for _, lost := range []string{operatorFolder, "n1/serve.yaml"} {
		d := preparedDir(t, t.TempDir(), 8400, "a.test")
		if err := os.RemoveAll(d.in(lost)); err != nil {
			t.Fatal(err)
		}
		must(t, 0, "setup", d.Dir, "--if-missing")
		testkit.Contains(t, textAt(t, d.Dir, operatorFolder, clientFile), `addr: "a.test:8400"`)
		testkit.Contains(t, textAt(t, d.Dir, firstNode, serveSettings), `join: "a.test:8402"`)
	}
}

func TestSetupRestoresSettingsInTheLastYearOfTheCA(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := preparedDir(t, t.TempDir(), 8400)
		time.Sleep(3500 * 24 * time.Hour)
		settings := d.in(firstNode, serveSettings)
		if err := errors.Join(os.Remove(settings), d.makeFolders([]setupNode{d.state.node()})); err != nil {
			t.Fatal(err)
		}
		testkit.Contains(t, textAt(t, settings), "127.0.0.1:8400")
	})
}

func TestStartRenewsCertificatesForARecovery(t *testing.T) {
	port := busyPort(t)
	synctest.Test(t, func(t *testing.T) {
		d := preparedDir(t, t.TempDir(), port)
		if err := d.recordCluster("c1"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(400 * 24 * time.Hour)
		testkit.Contains(t, must(t, 1, "start", d.Dir).errors, "renewed a certificate", "data is missing")
	})
}
