package main

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/internal/testkit"
)

// served is a "keyquorum serve" in this process.
type served struct {
	rpc, gossip, probes string
	log                 *testkit.Log
	stop                context.CancelFunc
	exit                chan int
}

// serveNode starts a node on free ports of loopback.
func serveNode(t *testing.T, dir, name string, more ...string) *served {
	t.Helper()
	ctx, stop := context.WithCancel(t.Context())
	n := &served{log: new(testkit.Log), stop: stop, exit: make(chan int, 1)}
	args := append([]string{
		"serve", "--insecure", "--name", name, "--data-dir", filepath.Join(dir, name), "--keyring", filepath.Join(dir, "keyring"),
		"--listen", "127.0.0.1:0", "--raft-listen", "127.0.0.1:0", "--gossip-listen", "127.0.0.1:0", "--probe-listen", "127.0.0.1:0",
	}, more...)
	env := func(string) (string, bool) { return "", false }
	go func() { n.exit <- runWith(ctx, args, strings.NewReader(""), new(bytes.Buffer), n.log, env) }()
	t.Cleanup(func() { n.end(t) })
	found := n.log.Await(t, `"?keyquorum starts"? name=`+name+` id=\S+ version=\S+ rpc=(\S+) raft=\S+ gossip=(\S+) data_dir=\S+ probes=(\S+)`)
	n.rpc, n.gossip, n.probes = found[1], found[2], found[3]
	return n
}

// end stops the node as SIGTERM does. A second call does nothing.
func (n *served) end(t *testing.T) {
	t.Helper()
	if n.stop == nil {
		return
	}
	n.stop()
	n.stop = nil
	select {
	case code := <-n.exit:
		if code != 0 {
			t.Errorf("a stopped node has the exit code %d, want 0:\n%s", code, n.log)
		}
	case <-time.After(testkit.Timeout):
		t.Errorf("a stopped node still runs:\n%s", n.log)
	}
}

func TestThreeNodesByHand(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	dir := t.TempDir()
	here := &shell{t: t}
	here.must(0, "keyring", "init", filepath.Join(dir, "keyring"))
	n1 := serveNode(t, dir, "n1", "--region", "eu")
	wants(t, at(t, n1.probes).must(1, "health").out, "in no cluster yet")
	wants(t, at(t, n1.probes).must(1, "health", "--json").out, `{"answer":"`, `"ok":false}`)
	n2 := serveNode(t, dir, "n2", "--join", n1.gossip)
	n3 := serveNode(t, dir, "n3", "--join", n1.gossip+","+n2.gossip)
	first, second, third := at(t, n1.rpc), at(t, n2.rpc), at(t, n3.rpc)

	all := at(t, strings.Join([]string{n1.rpc, n2.rpc, n3.rpc}, ","))
	wants(t, all.must(0, "init", "--wait", "20s", "default-ttl=10m").out, "Founded cluster ")
	// On a busy machine, a member may answer late.
	awaitLine(t, all, "healthy: writes survive the loss of any 1 of the 3 voters", "init", "--wait", "20s")
	for _, n := range []*served{n1, n2, n3} { // the others have joined by themselves, and init has waited for them
		wants(t, at(t, n.probes).must(0, "health").out, "ok")
		wants(t, at(t, n.rpc).answered(0, "init").out, "already")
	}
	wants(t, third.answered(0, "settings").out, "default-ttl=10m\n", "mode=overlap\n", "forget-after=0s\n", "leader-region=\n", "max-staleness=5s\n")
	token := strings.TrimSpace(second.answered(0, "issue", "ada").out)
	for _, n := range []*served{n1, n2, n3} {
		awaitVerdict(t, at(t, n.rpc), token, 0)
	}
	wants(t, second.answered(0, "settings", "mode=strict", "wanted-voters=3").out, "mode=strict\n", "wanted-voters=3\n")
	wants(t, first.answered(1, "settings", "min-ttl=48h").errors, "settings.maxTtl: must not be below")

	wants(t, first.answered(0, "settings", "leader-region=eu").out, "leader-region=eu\n")
	wants(t, first.answered(0, "settings", "leader-region=").out, "leader-region=\n")
	wants(t, first.answered(1, "settings", "max-staleness=10s").errors, "settings.maxStaleness: is set when the cluster is founded")

	roles := regexp.MustCompile(`(?m)^n[123]    (leader|voter) `)
	testkit.Await(t, "one leader and two voters", func() bool { // any of them can lead by now
		r := first.run("status")
		rows := strings.Join(roles.FindAllString(r.out, -1), "")
		return r.code == 0 && strings.Count(rows, "leader") == 1 && strings.Count(rows, "voter") == 2 &&
			strings.Contains(r.out, "addresses: n1 "+n1.rpc)
	})
	wants(t, first.must(0, "remove", "n3").out, "n3 is removed", "empty its data directory")
	awaitLine(t, &shell{t: t}, "removed from its cluster", "health", "--addr", n3.probes)
	awaitStatus(t, third, 1, "one more loss stops writes: "+n3.rpc+" has not joined: see its /readyz", "n3 was asked first, and is not ready: ")
	wants(t, first.answered(1, "remove", "n3").errors, "the cluster has no such node")

	wants(t, n1.log.String(), "insecure: ")
	for _, n := range []*served{n3, n2, n1} {
		n.end(t)
		wants(t, n.log.String(), "stopped gracefully")
		if strings.Contains(n.log.String(), token) {
			t.Error("a log holds a token")
		}
	}
	wants(t, at(t, n1.probes).must(3, "health").errors, "connection refused")
}

// awaitStatus runs "status" until it has the exit code and contains all texts.
func awaitStatus(t *testing.T, sh *shell, code int, texts ...string) {
	t.Helper()
	testkit.Await(t, fmt.Sprintf("a status with %q", texts), func() bool {
		r := sh.run("status")
		return r.code == code && !slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(r.out, text) })
	})
}

func awaitVerdict(t *testing.T, sh *shell, token string, code int) {
	t.Helper()
	testkit.Await(t, "the verdict", func() bool { return sh.run("verify", token).code == code })
}

// awaitLine repeats a command until it prints the text.
func awaitLine(t *testing.T, sh *shell, text string, args ...string) {
	t.Helper()
	testkit.Await(t, text, func() bool { r := sh.run(args...); return strings.Contains(r.out+r.errors, text) })
}

func TestServeReportsAllErrorsAtOnce(t *testing.T) {
	r := (&shell{t: t}).must(2, "serve", "--listen", "nowhere", "--raft-listen", ":7401", "--name", "a\nb", "--log-level", "loud",
		"--join", "one:1,two", "--region", "\x01", "--advertise", "http://n1", "--snapshot-interval", "10ms", "--timing", "moon")
	wants(t, r.errors,
		`--listen: "nowhere" is not HOST:PORT`,
		`--log-level: "loud" is none of debug, info, warn, error`,
		`--join: "two" is not HOST:PORT`, "--name: must not contain control characters", "--region: must not",
		"--data-dir: ", "--keyring: ", `--advertise: "http://n1" is not a host`, "--tls-cert, --tls-key, --tls-ca: required", "--insecure starts without TLS",
		"--snapshot-interval: \"10ms\" is too short", `--timing: "moon" is none of lan, wan`,
	)
	r = (&shell{t: t}).must(2, "serve", "--insecure", "--data-dir", "d", "--keyring", "k", "--raft-listen", ":7401", "--gossip-listen", "[::]:7402")
	wants(t, r.errors, "--raft-listen: :7401 is not an address that other members can reach", "--gossip-listen: [::]:7402 is not an address")
	if strings.Contains(r.errors, "--listen") {
		t.Error(r.errors)
	}
}

func TestAClusterOverAWANHasALongerMaxStaleness(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	dir := t.TempDir()
	(&shell{t: t}).must(0, "keyring", "init", filepath.Join(dir, "keyring"))
	n1 := serveNode(t, dir, "n1", "--config", settingsIn(t, "region: eu\ntiming: wan\n"))
	here := at(t, n1.rpc)
	wants(t, here.must(1, "init", "max-staleness=5s").errors, "settings.maxStaleness: must be at least 20s: 10 times this node's heartbeat")
	here.must(0, "init", "--wait", "20s", "leader-region=eu")
	wants(t, here.must(0, "settings").out, "leader-region=eu\n", "max-staleness=20s\n")
}

func TestANodeStartsWhileItsNameCannotBeLookedUp(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	dir := t.TempDir()
	(&shell{t: t}).must(0, "keyring", "init", filepath.Join(dir, "keyring"))
	for _, start := range []string{"first", "as a member"} {
		n1 := serveNode(t, dir, "n1", "--advertise", "n1.invalid")
		n1.log.Await(t, "own name cannot be looked up.*advertise=(n1.invalid)")
		at(t, n1.rpc).must(0, "init", "--wait", "20s")
		wants(t, at(t, n1.probes).must(0, "health").out, "ok")
		if n1.end(t); t.Failed() {
			t.Fatal(start)
		}
	}
}

func TestServeWaitsForTheNameThatItListensAt(t *testing.T) {
	dir := t.TempDir()
	(&shell{t: t}).must(0, "keyring", "init", filepath.Join(dir, "keyring"))
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	log, exit := new(testkit.Log), make(chan int, 1)
	go func() {
		exit <- runWith(ctx, []string{
			"serve", "--insecure", "--name", "n1", "--data-dir", filepath.Join(dir, "n1"), "--keyring", filepath.Join(dir, "keyring"),
			"--listen", "127.0.0.1:0", "--raft-listen", "n1.invalid:0", "--gossip-listen", "127.0.0.1:0",
		}, nil, new(bytes.Buffer), log, noEnv)
	}()
	log.Await(t, "waiting_for=.DNS.*lookup (n1.invalid)")
	stop()
	<-exit
}

func TestServeSaysWhyItCannotStart(t *testing.T) {
	dir := t.TempDir()
	keyring, data := filepath.Join(dir, "keyring"), filepath.Join(dir, "data")
	args := []string{"serve", "--insecure", "--listen", "127.0.0.1:0", "--raft-listen", "127.0.0.1:0", "--gossip-listen", "127.0.0.1:0", "--data-dir", data}
	here := &shell{t: t}
	start := func(more ...string) result { return here.must(1, slices.Concat(args, more)...) }
	for _, host := range []string{"n1", "fd00::2", "[fd00::2]"} { // they are fine, so the keyring is the first error
		wants(t, start("--keyring", keyring, "--advertise", host).errors, "there is no keyring at "+keyring, "keyquorum keyring init")
	}
	here.must(0, "keyring", "init", keyring)
	if err := os.Chmod(keyring, 0o644); err != nil {
		t.Fatal(err)
	}
	wants(t, start("--keyring", keyring).errors, keyring, "chmod 600")
	if err := os.Chmod(keyring, 0o600); err != nil {
		t.Fatal(err)
	}
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	wants(t, start("--keyring", keyring, "--listen", taken.Addr().String()).errors, "listen for requests", "address already in use")
	if err := os.WriteFile(filepath.Join(dir, "file"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	wants(t, start("--keyring", keyring, "--data-dir", filepath.Join(dir, "file")).errors, "file")
	wants(t, start("--keyring", "env:NOTHING_HERE").errors, "environment variable NOTHING_HERE is empty or not set")
}

func TestSettingsOfAServerCanComeFromAFile(t *testing.T) {
	dir := t.TempDir()
	here := &shell{t: t}
	here.must(0, "keyring", "init", filepath.Join(dir, "keyring"))
	file := settingsIn(t, fmt.Sprintf("insecure: true\nregion: us\nkeyring: %s/keyring\nreplica: yes-please\n", dir))
	wants(t, here.must(2, "serve", "--config", file, "--data-dir", dir).errors, file+`:4: replica: "yes-please" is neither true nor false`)
}

func TestHealthIsAboutOneNode(t *testing.T) {
	wants(t, at(t, "a:1,b:2").must(2, "health").errors, "--addr: health asks one node: give one address")
	wants(t, at(t, (&fakeNode{}).serve(t)).must(3, "health").errors, "answers 404")
}
