//go:build linux

// Package gateways_test sends requests through proxies that ask `keyquorum gateway`. It runs the files in
// docs/examples/proxies as they stand, except for ports and paths.
package gateways_test

import (
	"cmp"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/client/clienttest"
	"github.com/keyquorum/keyquorum/internal/testkit"
	"github.com/keyquorum/keyquorum/test/e2e"
	"github.com/keyquorum/keyquorum/test/internal/process"
)

func TestMain(m *testing.M) { os.Exit(e2e.Main(m)) }

// rig is a gateway, a proxy and an application.
type rig struct {
	testing.TB
	dir   string   // has the configuration
	nodes []string // addresses
	kq    *client.Client
	// clients has one for each audience.
	clients map[string]*client.Client
	gateway *process.Process
	// wire is between the proxy and the gateway, and counts the traffic.
	wire   *e2e.Proxy
	app    *application
	proxy  string // the URL of the proxy
	client http.Client
}

// start starts a rig for a new cluster.
func (p proxy) start(t testing.TB) *rig {
	t.Helper()
	return p.startFor(t, clienttest.New(t).Addrs(), false)
}

// startFor starts a rig for the cluster with these nodes. withLogIn is for the configuration that shows the log-in page instead of a 401.
func (p proxy) startFor(t testing.TB, nodes []string, withLogIn bool) *rig {
	t.Helper()
	r := &rig{TB: t, dir: t.TempDir(), nodes: nodes, clients: make(map[string]*client.Client)}
	r.app = &application{echoes: p.standIn != nil && !p.dropsCookies}
	if err := os.Chmod(filepath.Dir(r.dir), 0o755); err != nil { // Apache reads its files as another user
		t.Fatal(err)
	}
	r.kq = r.clientFor("shop")
	r.client.Transport = new(http.Transport)
	r.client.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	t.Cleanup(r.client.CloseIdleConnections)
	server := httptest.NewServer(r.app)
	t.Cleanup(server.Close)

	r.startGateway(p)
	address := e2e.FreeAddress("127.0.0.1")
	r.proxy = "http://" + address
	r.configure(p, withLogIn, map[string]string{
		"80": port(address), "7480": port(r.wire.Addr), "3000": port(server.Listener.Addr().String()),
	})
	if p.standIn != nil {
		standIn := httptest.NewServer(p.standIn(r))
		t.Cleanup(standIn.Close)
		r.proxy = standIn.URL
		return r
	}
	r.write("main.conf", strings.NewReplacer("DIR", r.dir, "PORT", port(address)).Replace(p.main))
	running := r.run(testkit.Program(t, p.command[0]), strings.Fields(strings.ReplaceAll(strings.Join(p.command[1:], " "), "DIR", r.dir))...)
	t.Cleanup(server.CloseClientConnections) // a proxy waits for open streams before it exits
	running.AwaitPort(address)
	return r
}

func (p proxy) path(file string) string {
	if p.released {
		return "testdata/released/" + file
	}
	return filepath.Join(cmp.Or(p.folder, testkit.Root("docs/examples/proxies")), file)
}

// startGateway runs the command that the proxy's configuration names, with some more rules.
func (r *rig) startGateway(p proxy) {
	r.Helper()
	rules := r.read(p.path("rules.yaml")) +
		"  - {host: bank.example, audience: bank, cookie: bank}\n  - {path: /loans, audience: bank}\n"
	flags := "--rules rules.yaml"
	if !p.released {
		rules += "  - {path: /catalog, methods: [GET], access: public}\n  - {host: open.example, access: public}\n"
		flags = regexp.MustCompile(`# keyquorum gateway (.*)`).FindStringSubmatch(r.read(p.path(p.files[0])))[1] +
			" --cookie-domain shop.example --cors-origin " + origin
	}
	r.write("rules.yaml", rules+p.rules)
	address := e2e.FreeAddress("127.0.0.1")
	r.gateway = r.run(testkit.Binary(r), append(strings.Fields("gateway "+flags+p.flags), "--listen", address,
		"--addr", strings.Join(r.nodes, ","), "--audience", "shop", "--cookie-name", "session")...)
	r.gateway.AwaitPort(address)
	if r.wire = e2e.NewProxy(r, address); p.measured {
		r.wire.Addr = address
	}
}

// configure copies the proxy's files, with other ports and paths.
func (r *rig) configure(p proxy, withLogIn bool, ports map[string]string) {
	r.Helper()
	for _, name := range p.files {
		text := strings.NewReplacer(p.changes...).Replace(r.read(p.path(name)))
		text = regexp.MustCompile(`\b(80|7480|3000)\b`).ReplaceAllStringFunc(text, func(port string) string {
			return ports[port]
		})
		text = regexp.MustCompile(`/etc/(apache|haproxy)2?/\w+\.lua`).ReplaceAllString(text, r.dir+"/$1.lua")
		if withLogIn {
			text = regexp.MustCompile(`(?m)^(\s*)#(\S|\t)`).ReplaceAllString(text, "$1$2")
		}
		r.write(name, text)
	}
}

// clientFor returns a client of the cluster that issues and verifies tokens for an audience.
func (r *rig) clientFor(audience string) *client.Client {
	r.Helper()
	if kq := r.clients[audience]; kq != nil {
		return kq
	}
	kq, err := client.New(client.Config{Addrs: r.nodes, Audience: audience})
	if err != nil {
		r.Fatal(err)
	}
	r.Cleanup(kq.Close)
	r.clients[audience] = kq
	return kq
}

func port(address string) string {
	_, port, _ := net.SplitHostPort(address)
	return port
}

func (r *rig) read(path string) string {
	r.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		r.Fatal(err)
	}
	return string(text)
}

func (r *rig) write(name, text string) {
	r.Helper()
	if err := os.WriteFile(filepath.Join(r.dir, name), []byte(text), 0o644); err != nil {
		r.Fatal(err)
	}
}

// run runs a program in the rig's folder until the end of the test.
func (r *rig) run(path string, args ...string) *process.Process {
	r.Helper()
	cmd := process.Command(path, args...)
	cmd.Dir, cmd.Env = r.dir, []string{"PATH=" + os.Getenv("PATH"), "HOME=" + r.dir, "CADDY_ADMIN=unix/" + r.dir + "/admin"}
	return process.Start(r.TB, cmd)
}
