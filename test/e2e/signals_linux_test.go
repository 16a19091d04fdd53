package e2e_test

import (
	"crypto/tls"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/keyquorum/keyquorum/internal/certs/certstest"
	"github.com/keyquorum/keyquorum/internal/identity"
	"github.com/keyquorum/keyquorum/internal/seal"
	"github.com/keyquorum/keyquorum/internal/testkit"
	"github.com/keyquorum/keyquorum/test/e2e"
	"github.com/keyquorum/keyquorum/test/internal/process"
)

const reloadedLine = "SIGHUP: read the files again"

// hangUp sends SIGHUP, and returns what the process has logged from then until the end of its reload.
func hangUp(t *testing.T, pid int, log func() string) string {
	t.Helper()
	before := len(log())
	if err := syscall.Kill(pid, syscall.SIGHUP); err != nil {
		t.Fatal(err)
	}
	testkit.Await(t, "a reload", func() bool { return strings.Contains(log()[before:], reloadedLine) })
	return log()[before:]
}

func put(t *testing.T, path, text string) string {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// detached returns a command that runs the binary without the terminal of the tests, after some shell commands.
func detached(t *testing.T, setup string, args ...string) *exec.Cmd {
	t.Helper()
	undoNohup()
	cmd := process.Command("/bin/sh", append([]string{"-c", setup + "\nexec \"$@\"", "sh", testkit.Binary(t)}, args...)...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	return cmd
}

// undoNohup keeps commands from ignoring SIGHUP because the tests run under nohup. A signal that is caught is not
// inherited as ignored.
var undoNohup = sync.OnceFunc(func() {
	if signal.Ignored(syscall.SIGHUP) {
		signal.Notify(make(chan os.Signal, 1), syscall.SIGHUP)
	}
})

// giveTerminal gives a detached command a controlling terminal. Closing the result is like closing the terminal's window.
func giveTerminal(t *testing.T, cmd *exec.Cmd) *os.File {
	t.Helper()
	window, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = window.Close() })
	if err := unix.IoctlSetPointerInt(int(window.Fd()), unix.TIOCSPTLCK, 0); err != nil {
		t.Fatal(err)
	}
	number, err := unix.IoctlGetInt(int(window.Fd()), unix.TIOCGPTN)
	if err != nil {
		t.Fatal(err)
	}
	terminal, err := os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = terminal.Close() })
	cmd.Stdin, cmd.SysProcAttr.Setctty = terminal, true
	return window
}

func TestSIGHUPReloadsANode(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	c := e2e.New(t, 1)
	n := c.Nodes[0]
	settings := put(t, filepath.Join(t.TempDir(), "serve.yaml"), "log-level: info\nregion: north\n")
	n.Flags = []string{"--config", settings}
	c.Found()
	own, renewed := n.Certificate(), c.CA().Node(t, n.Name, "127.0.0.1")
	want, caller := certstest.Open(t, renewed).Certificate(), certstest.Open(t, c.CA().Node(t, "other", "127.0.0.1"))
	servesRenewed := func() {
		t.Helper()
		conn, err := (&tls.Dialer{Config: caller.Client("127.0.0.1")}).DialContext(t.Context(), "tcp", n.Addr())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		if !conn.(*tls.Conn).ConnectionState().PeerCertificates[0].Equal(want) {
			t.Error("the node shows another certificate")
		}
	}

	for from, to := range map[string]string{renewed.Certificate: own.Certificate, renewed.Key: own.Key} {
		if err := os.Rename(from, to); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := seal.File(c.Keyring()).Rotate(t.Context()); err != nil {
		t.Fatal(err)
	}
	log := hangUp(t, n.PID(), n.Log)
	testkit.Contains(t, log, `reloaded=certificates,keyring failed=""`)
	testkit.Contains(t, n.Log(), "a master key was added")
	if servesRenewed(); strings.Contains(log, "need a restart") {
		t.Errorf("no setting has changed:\n%s", log)
	}

	put(t, own.Certificate, "damaged")
	put(t, c.Keyring(), "damaged")
	put(t, settings, "log-level: info\nregion: south\naudit-keep: 9\n")
	testkit.Contains(t, hangUp(t, n.PID(), n.Log), "failed=certificates,keyring", own.Certificate, c.Keyring(),
		"need a restart", "settings=audit-keep,region\n")
	servesRenewed()
	issue(t, c.Client(), "ada")

	put(t, settings, "regoin: south\n")
	testkit.Contains(t, hangUp(t, n.PID(), n.Log), "the next start will fail", "regoin")
	n.Terminate()
}

func TestSIGHUPReloadsAGateway(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	const oldPassword, newPassword = "the first of two passwords", "the second of two passwords"
	c, dir := e2e.Start(t, 1), t.TempDir()
	token := issue(t, c.Client(), "ada")
	rules := put(t, filepath.Join(dir, "rules.yaml"), "rules:\n- path: /a\n")
	password := put(t, filepath.Join(dir, "password"), oldPassword)
	own := c.CA().Client(t, "gateway", identity.Verifier)
	p := process.Start(t, detached(t, "", "gateway", "--listen", "127.0.0.1:0", "--url-from", "path", "--rules", rules,
		"--secret-file", password, "--addr", c.Nodes[0].Addr(), "--tls-ca", own.CA, "--tls-cert", own.Certificate, "--tls-key", own.Key))
	url := "http://" + p.Log.Await(t, `the gateway answers" at=(\S+)`)[1]
	expect := func(status int, path, bearer string) {
		t.Helper()
		req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, url+path, strings.NewReader("token="+token))
		if err != nil {
			t.Fatal(err)
		}
		req.Header.Set("Authorization", "Bearer "+bearer)
		req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
		res, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		if _ = res.Body.Close(); res.StatusCode != status {
			t.Errorf("%s: %s, want %d", path, res.Status, status)
		}
	}
	hasNewFiles := func() {
		t.Helper()
		expect(200, "/auth/a", token)
		expect(403, "/auth/b", token)
		expect(401, "/introspect", oldPassword)
		expect(200, "/introspect", newPassword)
	}
	expect(200, "/auth/b", token)
	expect(200, "/introspect", oldPassword)

	put(t, rules, "rules:\n- {path: /b, claims: {role: admin}}\n")
	put(t, password, newPassword)
	testkit.Contains(t, hangUp(t, p.PID(), p.Log.String), `reloaded=credentials,password,rules failed=""`)
	hasNewFiles()

	put(t, rules, "rules:\n- paht: /b\n")
	put(t, password, "short")
	put(t, own.Key, "damaged")
	testkit.Contains(t, hangUp(t, p.PID(), p.Log.String), "failed=credentials,password,rules", "paht", "16 characters", own.Key)
	hasNewFiles()
	expect(401, "/introspect", "short")
	if code := p.Terminate(); code != 0 || strings.Contains(p.Log.String(), "two passwords") {
		t.Errorf("exit code %d, or the log has a password", code)
	}
}

func TestSIGHUPDuringStartUpIsServedAfterwards(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	c := e2e.New(t, 1)
	n := c.Nodes[0]
	provider := put(t, filepath.Join(t.TempDir(), "provider"), `[ -e "$0.ran" ] || kill -HUP $PPID; : > "$0.ran"; /bin/cat "$1"`)
	n.Flags = []string{"--keyring", "command:/bin/sh " + provider + " " + c.Keyring()}
	n.Start()
	testkit.Await(t, "a reload", func() bool { return strings.Contains(n.Log(), reloadedLine) })
	n.Terminate()
}

// service is a command that runs until it is stopped.
type service struct {
	// ready is what it prints once it runs.
	ready            string
	args             func(t *testing.T, address string) []string
	endsWithTerminal bool
}

func listening(args ...string) func(*testing.T, string) []string {
	return func(_ *testing.T, address string) []string { return append(args, "--listen", address) }
}

// The gateway and the console have no node to ask, and run all the same.
var longRunning = map[string]service{
	"dev":     {"Ctrl-C", listening("dev"), true},
	"console": {"Ctrl-C", listening("console", "--addr", "127.0.0.1:1"), true},
	"gateway": {"the gateway answers", listening("gateway", "--addr", "127.0.0.1:1"), false},
	"start": {"is ready", func(t *testing.T, _ string) []string {
		t.Helper()
		return []string{"start", filepath.Join(t.TempDir(), "cluster"), "--port", e2e.FreeStartPort()}
	}, false},
}

func TestHarmlessSignalsStopNoService(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	for name, s := range longRunning {
		t.Run(name, func(t *testing.T) {
			p := process.Start(t, detached(t, "", s.args(t, "127.0.0.1:0")...))
			p.Log.Await(t, s.ready)
			for _, harmless := range []syscall.Signal{syscall.SIGUSR1, syscall.SIGUSR2, syscall.SIGWINCH, syscall.SIGALRM, syscall.SIGPIPE} {
				p.Signal(harmless)
			}
			for range 2 {
				testkit.Contains(t, hangUp(t, p.PID(), p.Log.String), `failed=""`)
			}
			if code := p.Terminate(); code != 0 {
				t.Errorf("exit code %d", code)
			}
		})
	}
}

func TestAClosedTerminalStopsOnlyToolsForAPerson(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	for name, s := range longRunning {
		for how, setup := range map[string]string{"plain": "", "nohup": "trap '' HUP"} {
			t.Run(name+"/"+how, func(t *testing.T) {
				cmd := detached(t, setup, s.args(t, "127.0.0.1:0")...)
				window := giveTerminal(t, cmd)
				p := process.Start(t, cmd)
				p.Log.Await(t, s.ready)
				_ = window.Close()
				if how == "nohup" || !s.endsWithTerminal {
					p.Log.Await(t, reloadedLine)
					p.Signal(syscall.SIGTERM)
				}
				if code := p.Wait(); code != 0 {
					t.Errorf("exit code %d", code)
				}
			})
		}
	}
}

func TestADemoCleansUpAfterSIGHUP(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	dir := t.TempDir()
	p := process.Start(t, detached(t, "export TMPDIR="+dir, "demo"))
	p.Log.Await(t, "Three nodes")
	p.Signal(syscall.SIGHUP)
	p.Wait()
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 || strings.Contains(p.Log.String(), "That was") {
		t.Errorf("the demo went on, or left %v behind (%v)", left, err)
	}
}

// withoutReader returns a pipe whose reader has gone, like a log collector that has crashed.
func withoutReader(t *testing.T) *os.File {
	t.Helper()
	read, write, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	_ = read.Close()
	t.Cleanup(func() { _ = write.Close() })
	return write
}

func TestANodeSurvivesTheReaderOfItsLog(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	address := e2e.FreeAddress("127.0.0.1")
	cmd := detached(t, "", "serve", "--insecure", "--name", "n1", "--data-dir", t.TempDir(), "--keyring", e2e.New(t, 0).Keyring(),
		"--listen", address, "--raft-listen", "127.0.0.1:0", "--gossip-listen", "127.0.0.1:0")
	cmd.Stderr = withoutReader(t)
	p := process.Start(t, cmd)
	p.AwaitPort(address)
	if code := p.Terminate(); code != 0 {
		t.Errorf("exit code %d", code)
	}
}

func TestOtherCommandsEndQuietlyWithTheirReader(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	cmd := detached(t, "", "version")
	cmd.Stdout = withoutReader(t)
	p := process.Start(t, cmd)
	if p.Wait(); cmd.ProcessState.Sys().(syscall.WaitStatus).Signal() != syscall.SIGPIPE {
		t.Error(cmd.ProcessState)
	}
}
