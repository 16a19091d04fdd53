package e2e_test

import (
	"io"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/internal/certs"
	"github.com/keyquorum/keyquorum/internal/testkit"
	"github.com/keyquorum/keyquorum/test/e2e"
	"github.com/keyquorum/keyquorum/test/internal/process"
)

func succeed(t *testing.T, errs ...error) {
	t.Helper()
	for _, err := range errs {
		if err != nil {
			t.Fatal(err)
		}
	}
}

// isolate gives the test's goroutine, and the programs that it starts, a network and mounts of their own. Other goroutines
// keep those of the machine.
//
// The test must not be parallel. Its thread ends with it, and Linux then kills all nodes that this thread has started, also
// for other tests.
func isolate(t *testing.T) {
	t.Helper()
	t.Setenv("KQ_ISOLATED", "1") // panics in a parallel test
	ip := testkit.Program(t, "ip")
	if os.Geteuid() != 0 {
		t.Skip("needs root: it creates namespaces")
	}
	runtime.LockOSThread() // for good, so that the thread ends with the test
	succeed(t, syscall.Unshare(syscall.CLONE_NEWNET|syscall.CLONE_NEWNS))
	succeed(t, syscall.Mount("", "/", "", syscall.MS_REC|syscall.MS_PRIVATE, ""))
	run(t, ip, "link", "set", "lo", "up")
}

// awaitStatus repeats "keyquorum status" until it exits with the code and says all of the texts. It returns the output in one line.
func awaitStatus(t *testing.T, environ []string, code int, texts ...string) (out string) {
	t.Helper()
	binary, got := testkit.Binary(t), 0
	if !testkit.Poll(200*time.Millisecond, testkit.Timeout, func() bool {
		cmd := process.Command(binary, "status")
		cmd.Env = environ
		printed, _ := cmd.CombinedOutput()
		out, got = strings.Join(strings.Fields(string(printed)), " "), cmd.ProcessState.ExitCode()
		return got == code && !slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(out, text) })
	}) {
		t.Fatalf("status exits %d, want %d with %q:\n%s", got, code, texts, out)
	}
	return out
}

// overwrite gives a file another content, and returns a function that undoes that.
func overwrite(t *testing.T, path string, content []byte) (undo func()) {
	t.Helper()
	before := contentOf(t, path)
	succeed(t, os.WriteFile(path, content, 0o600))
	return func() { succeed(t, os.WriteFile(path, before, 0o600)) }
}

func contentOf(t *testing.T, path string) []byte {
	t.Helper()
	content, err := os.ReadFile(path)
	succeed(t, err)
	return content
}

func moveAway(t *testing.T, path string) (undo func()) {
	t.Helper()
	succeed(t, os.Rename(path, path+".away"))
	return func() { succeed(t, os.Rename(path+".away", path)) }
}

func changeCertificate(t *testing.T, n *e2e.Node, to certs.Files) (undo func()) {
	t.Helper()
	key, certificate := overwrite(t, n.Certificate().Key, contentOf(t, to.Key)), overwrite(t, n.Certificate().Certificate, contentOf(t, to.Certificate))
	return func() { key(); certificate() }
}

// Each fault is reported while the node runs. A start then shows that the report was true.
func TestStatusReportsWhatWouldStopTheNextStart(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	c := e2e.New(t, 1)
	n, settings := c.Nodes[0], filepath.Join(t.TempDir(), "serve.yaml")
	succeed(t, os.WriteFile(settings, []byte("log-level: info\n"), 0o600))
	n.Flags = []string{"--config", settings}
	c.Found()
	single := process.Command(testkit.Binary(t), "settings", "wanted-voters=1")
	single.Env = c.Environ()
	succeed(t, single.Run())
	testkit.Await(t, "the journal", func() bool {
		_, err := os.Stat(filepath.Join(n.Dir, "raft.db.journal"))
		return err == nil
	})
	set := func(text string) func() func() { return func() func() { return overwrite(t, settings, []byte(text)) } }
	away := func(path ...string) func() func() {
		return func() func() { return moveAway(t, filepath.Join(path...)) }
	}
	open := func(path string, mode os.FileMode) func() func() {
		return func() func() {
			succeed(t, os.Chmod(path, mode|0o006))
			return func() { succeed(t, os.Chmod(path, mode)) }
		}
	}
	for _, fault := range []struct {
		kind, text string
		cause      func() (undo func())
	}{
		{"certificate-unusable", "not for that host", func() func() { return changeCertificate(t, n, c.CA().Node(t, n.Name, "other.example")) }},
		{"certificate-unusable", "is not the key", func() func() { return overwrite(t, n.Certificate().Key, []byte("cut off")) }},
		{"keyring-unreadable", "open to others", open(c.Keyring(), 0o600)},
		{"settings-unusable", "is not YAML", set("log-level: [")},
		{"settings-unusable", "log-level", set("log-level: loud")},
		{"settings-unusable", "no such file", away(settings)},
		{"settings-unusable", "not for that host", set("advertise: 127.0.0.2")},
		{"settings-unusable", "has no group", set("audit-group: no-such-group")},
		{"settings-unusable", "192.0.2.1:7403", set("probe-listen: 192.0.2.1:7403")},
		{"data-unusable", "node.json is missing", away(n.Dir, "node.json")},
		{"data-unusable", "raft.db is missing", away(n.Dir, "raft.db")},
		{"data-unusable", "raft.db.journal is missing", away(n.Dir, "raft.db.journal")},
		{"data-unusable", "lets other users write", open(n.Dir, 0o700)},
		{"data-unusable", "lets other users write", open(filepath.Join(n.Dir, "raft.db"), 0o600)},
	} {
		undo := fault.cause()
		hangUp(t, n.PID(), n.Log)
		awaitStatus(t, c.Environ(), 1, "DO NOT RESTART n1", fault.kind, fault.text)
		undo()
		hangUp(t, n.PID(), n.Log)
		awaitStatus(t, c.Environ(), 0, "healthy")
		n.Terminate()
		undo = fault.cause()
		launchToFail(t, n)
		undo()
		n.Start()
	}

	// The running node refuses a certificate for the host that it moves to, but a restart is what it needs.
	set("log-level: debug\nadvertise: 127.0.0.2\nprobe-listen: 127.0.0.1:0")()
	changeCertificate(t, n, c.CA().Node(t, n.Name, "127.0.0.2"))
	hangUp(t, n.PID(), n.Log)
	awaitStatus(t, c.Environ(), 0, "healthy", "certificate-unusable")
}

// launchToFail starts a node, which must end by itself.
func launchToFail(t *testing.T, n *e2e.Node) {
	t.Helper()
	before := len(n.Log())
	n.Launch()
	testkit.Await(t, "the start to fail", func() bool { return !n.Running() })
	if log := n.Log()[before:]; strings.Contains(log, "keyquorum starts") {
		t.Errorf("it has started:\n%s", log)
	}
}

// No signal is sent: the nodes notice by themselves.
func TestStatusOfNodesThatCannotReadTheirFiles(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	c := e2e.New(t, 3)
	copied := filepath.Join(t.TempDir(), "keyring")
	succeed(t, os.WriteFile(copied, contentOf(t, c.Keyring()), 0o600))
	for _, n := range c.Nodes[1:] {
		n.Flags = []string{"--keyring", copied}
	}
	c.Found()
	moveAway(t, copied)
	moveAway(t, c.Nodes[2].Dir)
	awaitStatus(t, c.Environ(), 1, "DO NOT RESTART n2 and n3", "WARNING: n2 and n3: the keyring cannot be read", "n3: data directory", "put it back")
}

func TestStatusGivesTheReasonOfTLS(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	c := e2e.Start(t, 3)
	n1, n3 := c.Nodes[0], c.Nodes[2]
	changeCertificate(t, n3, c.CA().Expiring(t, 5*time.Second, n3.Name, n3.Host))
	hangUp(t, n3.PID(), n3.Log)
	awaitStatus(t, c.Environ(), 1, "n3 does not answer at "+n3.Addr(), "expired")

	n1.Terminate() // it has connections from before
	n1.Start()
	out := awaitStatus(t, c.Environ(), 1, "n1: cannot reach n3")
	if _, reason, _ := strings.Cut(out, "n1: cannot reach n3"); !strings.Contains(strings.Split(reason, " cluster ")[0], "expired") {
		t.Errorf("n1 gives no reason: %s", out)
	}

	changeCertificate(t, n3, c.CA().Node(t, n3.Name, n3.Host))
	hangUp(t, n3.PID(), n3.Log)
	awaitStatus(t, c.Environ(), 0, "healthy")
}

func TestStatusWithoutAQuorum(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	c := e2e.Start(t, 3)
	await := func(code int, text string, untrue ...string) {
		t.Helper()
		out := awaitStatus(t, c.Environ(), code, text)
		for _, text := range append(untrue, "clocks", "keyquorum init", "not founded") {
			if strings.Contains(out, text) {
				t.Errorf("it says %q: %s", text, out)
			}
		}
	}
	for _, n := range c.Nodes[:2] {
		n.Kill()
	}
	await(3, "QUORUM LOST: 1 of 3 voters answers")
	for _, n := range c.Nodes[:2] {
		n.Empty()
		n.Start()
	}
	await(3, "n1 and n2 run on empty data directories", "not answer", "cannot reach")
	c.Nodes[2].Terminate()
	c.Nodes[2].Start()
	await(3, "n1 and n2 run on empty data directories", "not answer", "cannot reach")
}

// As with "kubectl port-forward", the operator's machine reaches one node, at another address than the node's own.
func TestStatusThroughAForwardedPort(t *testing.T) {
	testkit.Full(t)
	c := e2e.Start(t, 3)
	to, other := c.Followers()[0], c.Followers()[1]
	isolate(t)
	port, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:7400")
	succeed(t, err)
	var forwarding sync.WaitGroup
	defer forwarding.Wait()
	defer port.Close()
	forwarding.Go(func() {
		for caller, err := port.Accept(); err == nil; caller, err = port.Accept() {
			node, err := new(net.Dialer).DialContext(t.Context(), "tcp", to.Addr())
			if err != nil {
				t.Error(err, caller.Close())
				return
			}
			forwarding.Go(func() { _, _ = io.Copy(node, caller); _ = node.Close() })
			forwarding.Go(func() { _, _ = io.Copy(caller, node); _ = caller.Close() })
		}
	})
	environ := append(c.Environ(), "KEYQUORUM_ADDR="+port.Addr().String())
	awaitStatus(t, environ, 0, "healthy: writes survive", "asked through another node")
	other.Kill()
	awaitStatus(t, environ, 1, "bring back "+other.Name)
}
