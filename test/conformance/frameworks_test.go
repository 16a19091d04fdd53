//go:build unix

package conformance

import (
	"flag"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/internal/testkit"
	"github.com/keyquorum/keyquorum/test/e2e"
	"github.com/keyquorum/keyquorum/test/internal/process"
)

var (
	pythonProgram = flag.String("python", "/usr/bin/python3", "the Python that has Django, Flask, FastAPI, uvicorn and gunicorn")
	nodeModules   = flag.String("node-modules", "/usr/share/nodejs", "the folder that has Express")
)

// framework has a conformance application.
type framework struct {
	name    string
	command func(t testing.TB, file string) *exec.Cmd
	file    string // from the repository's root
}

var frameworks = []framework{
	{"Go", goProgram, "test/conformance/goapp"},
	{"Django", python, "client/python/tests/conformance/django_app.py"},
	{"Flask", python, "client/python/tests/conformance/flask_app.py"},
	{"FastAPI", python, "client/python/tests/conformance/fastapi_app.py"},
	{"Express", node, "client/js/test/conformance/app.js"},
}

// fetchHandler has only the routes of TestWithBinding. It shares the rest of its code with Express.
var fetchHandler = framework{"Fetch", node, "client/js/test/conformance/fetch.js"}

func goProgram(t testing.TB, folder string) *exec.Cmd {
	t.Helper()
	program := filepath.Join(t.TempDir(), "app")
	build := exec.CommandContext(t.Context(), "go", "build", "-C", testkit.Root(folder), "-ldflags=-w", "-o", program)
	build.Stderr = t.Output()
	must(t, build.Run())
	return process.Command(program)
}

func python(t testing.TB, file string) *exec.Cmd {
	t.Helper()
	cmd := process.Command(testkit.Program(t, *pythonProgram), "-B", testkit.Root(file))
	cmd.Env = append(cmd.Env, "PYTHONPATH="+testkit.Root("client/python/src"))
	return cmd
}

func node(t testing.TB, file string) *exec.Cmd {
	t.Helper()
	cmd, modules := process.Command(testkit.Program(t, "node"), testkit.Root(file)), t.TempDir()
	must(t, os.Symlink(testkit.Root("client/js"), filepath.Join(modules, "keyquorum")))
	cmd.Env = append(cmd.Env, "NODE_PATH="+modules+":"+*nodeModules)
	return cmd
}

// listen runs an application, whose first argument is its port, until the test ends. It returns the address.
func listen(t testing.TB, cmd *exec.Cmd, env []string, args ...string) string {
	t.Helper()
	address := e2e.FreeAddress("127.0.0.1")
	_, port, _ := net.SplitHostPort(address)
	cmd.Args = append(append(cmd.Args, port), args...)
	cmd.Env, cmd.Dir = append(cmd.Env, env...), t.TempDir()
	process.Start(t, cmd).AwaitPort(address)
	return address
}

// site is a running application, as one check sees it.
type site struct {
	*testing.T
	*backend

	address string
	usesAPI bool
}

func (f framework) serve(t *testing.T, b *backend) *site {
	t.Helper()
	return &site{t, b, listen(t, f.command(t, f.file), b.env), f.name != "Go"}
}

// service returns the Go client of another service.
func (s *site) service(config client.Config) *client.Client {
	s.Helper()
	kq, err := client.New(config)
	must(s, err)
	s.Cleanup(kq.Close)
	return kq
}

// hasSessions checks what the cluster knows of a user.
func (s *site) hasSessions(user string, want int) {
	s.Helper()
	if all, err := s.service(s.config).Sessions(s.Context(), user); err != nil || len(all) != want {
		s.Errorf("the user has %d sessions, want %d: %v", len(all), want, err)
	}
}

// gate holds a handler of the application.
type gate struct {
	query   string // the parameter that names the gate
	reached chan struct{}
	open    func()
}

func (s *site) gate() gate {
	reached, opened := make(chan struct{}), make(chan struct{})
	arrive := sync.OnceFunc(func() { close(reached) })
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		arrive()
		<-opened
	}))
	g := gate{"gate=" + url.QueryEscape(server.URL+"/"), reached, sync.OnceFunc(func() { close(opened) })}
	s.Cleanup(server.Close)
	s.Cleanup(g.open)
	return g
}
