package lifecycle

import (
	"context"
	"errors"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/internal/certs"
	"github.com/keyquorum/keyquorum/internal/identity"
	"github.com/keyquorum/keyquorum/internal/testkit"
	"github.com/keyquorum/keyquorum/test/e2e"
)

// startSite is a working directory in which a user runs "keyquorum start cluster" and other shell commands.
type startSite struct {
	t         *testing.T
	dir, port string
}

const (
	withAppEnv       = "set -a; . cluster/app.env; "
	withOperatorFile = " --config cluster/operator/client.yaml"
)

func newStartSite(t *testing.T) *startSite {
	t.Helper()
	return &startSite{t, t.TempDir(), e2e.FreeStartPort()}
}

func (s *startSite) check(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *startSite) command(ctx context.Context, line string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "/bin/sh", "-ec", line)
	cmd.Dir, cmd.Env = s.dir, []string{"PATH=" + filepath.Dir(testkit.Binary(s.t)) + ":" + os.Getenv("PATH")}
	return cmd
}

func (s *startSite) try(line string) (string, error) {
	ctx, stop := context.WithTimeout(s.t.Context(), testkit.Timeout)
	defer stop()
	out, err := s.command(ctx, line).CombinedOutput()
	return string(out), err
}

func (s *startSite) run(line string) string {
	s.t.Helper()
	out, err := s.try(line)
	if err != nil {
		s.t.Fatalf("%s: %v\n%s", line, err, out)
	}
	return out
}

func (s *startSite) refuses(line, want string) {
	s.t.Helper()
	if out, err := s.try(line); err == nil || !strings.Contains(out, want) {
		s.t.Fatalf("%s: %v, want an error with %q\n%s", line, err, want, out)
	}
}

func (s *startSite) await(line, want string) {
	s.t.Helper()
	var out string
	var err error
	if !testkit.Within(testkit.Timeout, func() bool { out, err = s.try(line); return err == nil && strings.Contains(out, want) }) {
		s.t.Fatalf("%s: %v, want %q\n%s", line, err, want, out)
	}
}

// background starts a server, and waits until it prints ready.
func (s *startSite) background(line, ready string) (kill func()) {
	s.t.Helper()
	log, err := os.CreateTemp(s.dir, "log")
	s.check(err)
	defer log.Close()
	ctx, stop := context.WithCancel(s.t.Context())
	cmd := s.command(ctx, strings.Replace(line, "keyquorum ", "exec keyquorum ", 1))
	cmd.Stdout, cmd.Stderr, cmd.SysProcAttr = log, log, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	var running sync.WaitGroup
	running.Go(func() { _ = cmd.Run(); stop() })
	kill = func() { stop(); running.Wait() }
	s.t.Cleanup(kill)
	logged := func() string { text, _ := os.ReadFile(log.Name()); return string(text) }
	if !testkit.Within(testkit.Timeout, func() bool { return ctx.Err() != nil || strings.Contains(logged(), ready) }) ||
		ctx.Err() != nil {
		s.t.Fatalf("%s is not running with %q:\n%s", line, ready, logged())
	}
	return kill
}

func (s *startSite) start() (kill func()) {
	s.t.Helper()
	return s.background("keyquorum start cluster --port "+s.port, "Keyquorum is ready")
}

func (s *startSite) logIn() {
	s.t.Helper()
	s.run(withAppEnv + "keyquorum issue ada > valid; keyquorum issue bob > revoked; keyquorum revoke bob")
}

func (s *startSite) checkSessions() {
	s.t.Helper()
	s.run(withAppEnv + "keyquorum verify < valid; code=0; keyquorum verify < revoked || code=$?; test $code = 1")
}

func TestStartWritesVariablesForEveryReader(t *testing.T) {
	testkit.Full(t)
	s := newStartSite(t)
	s.dir = filepath.Join(s.dir, "a $folder #1")
	s.check(os.Mkdir(s.dir, 0o700))
	s.start()
	s.logIn()
	s.run("keyquorum status" + withOperatorFile)
	s.run("grep -q ^KEYQUORUM_ADDR=https:// cluster/app.env") // the programs in docs/reference/http.md need a URL
	s.refuses(withAppEnv+"keyquorum api-token", "permission denied")
	list := s.run("keyquorum api-token --json" + withOperatorFile)
	if !strings.Contains(list, `"app"`) || strings.Contains(list, `"expiresAt":"`) {
		t.Errorf("want an API token that never expires, got %s", list)
	}

	for line := range strings.Lines(s.run("cat cluster/app.env")) { // verbatim, as docker --env-file passes them
		name, value, _ := strings.Cut(strings.TrimSuffix(line, "\n"), "=")
		t.Setenv(name, value)
	}
	cfg := client.FromEnv()
	cfg.Audience = "shop"
	app, err := client.New(cfg)
	s.check(err)
	defer app.Close()
	token := strings.TrimSpace(s.run(withAppEnv + "keyquorum issue eve --audience shop"))
	verified, err := app.Verify(t.Context(), token)
	s.check(err)

	gateway := e2e.FreeAddress("127.0.0.1")
	s.background(withAppEnv+"keyquorum gateway --audience shop --listen "+gateway, "the gateway answers")
	ask := func(want int) {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+gateway+"/auth", http.NoBody)
		s.check(err)
		req.Header.Set("Authorization", "Bearer "+token)
		res, err := http.DefaultClient.Do(req)
		s.check(err)
		defer res.Body.Close()
		if res.StatusCode != want {
			t.Errorf("the gateway responds with %s, want %d", res.Status, want)
		}
	}
	ask(http.StatusOK)
	s.check(app.Logout(t.Context(), verified))
	ask(http.StatusUnauthorized)
}

func TestStartContinuesInAMovedFolderWithExpiredCertificates(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	s := newStartSite(t)
	kill := s.start()
	s.logIn()
	s.refuses("exec keyquorum start cluster --host 127.0.0.2", "in use by another")
	s.checkSessions()
	kill()

	ca, err := certs.OpenCA(s.dir+"/cluster/root", func() time.Time { return time.Now().Add(-2 * time.Minute) })
	s.check(err)
	for _, request := range []certs.Request{
		{Name: "n1", Hosts: []string{"127.0.0.1"}, ValidFor: time.Minute},
		{Name: "operator", Roles: []identity.Role{identity.Operator}, ValidFor: time.Minute},
	} {
		pair, err := ca.Issue(request)
		s.check(err)
		base := filepath.Join(s.dir, "cluster", request.Name, "tls")
		s.check(errors.Join(os.Remove(base+".crt"), os.Remove(base+".key"), pair.Write(base+".crt", base+".key")))
	}
	s.refuses("keyquorum status"+withOperatorFile, "has expired")
	moved := t.TempDir()
	s.run("mv cluster valid revoked " + moved)
	s.dir = moved
	s.background("keyquorum start cluster", "Keyquorum is ready")
	s.checkSessions()
	s.run("keyquorum status" + withOperatorFile)
}

func TestStartReplacesARevokedCredentialOnlyOnRequest(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	s := newStartSite(t)
	kill := s.start()
	s.logIn()
	s.run("keyquorum api-token revoke $(grep -o '=kq_.*' cluster/app.env | cut -d_ -f2)" + withOperatorFile)
	kill()
	kill = s.background("keyquorum start cluster", "has no valid API token")
	s.refuses(withAppEnv+"keyquorum issue ada", "unauthenticated")
	kill()
	s.run("rm -r cluster/app.env cluster/root")
	s.start()
	s.checkSessions()
	s.run("test ! -e cluster/root")
}
