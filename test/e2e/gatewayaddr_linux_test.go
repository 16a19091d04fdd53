package e2e_test

import (
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/keyquorum/keyquorum/internal/identity"
	"github.com/keyquorum/keyquorum/internal/testkit"
	"github.com/keyquorum/keyquorum/test/e2e"
	"github.com/keyquorum/keyquorum/test/internal/process"
)

const gatewayPassword = "the password of the gateway"

// filedGateway is a gateway with a settings file.
type filedGateway struct {
	*process.Process
	t             *testing.T
	url, settings string
}

func startFiledGateway(t *testing.T, settings string, args ...string) *filedGateway {
	t.Helper()
	dir := t.TempDir()
	g := &filedGateway{t: t, settings: put(t, filepath.Join(dir, "gateway.yaml"), settings)}
	g.Process = process.Start(t, detached(t, "", append([]string{
		"gateway", "--listen", "127.0.0.1:0", "--config", g.settings,
		"--secret-file", put(t, filepath.Join(dir, "password"), gatewayPassword),
	}, args...)...))
	g.url = "http://" + g.Log.Await(t, `the gateway answers" at=(\S+)`)[1]
	return g
}

// reload replaces the settings file, and returns the log of a SIGHUP.
func (g *filedGateway) reload(settings string) string {
	put(g.t, g.settings, settings)
	return hangUp(g.t, g.PID(), g.Log.String)
}

// ask posts the form unless it is empty. Without a response, the status is 0.
func (g *filedGateway) ask(path, bearer, form string) (status int, body string) {
	req, _ := http.NewRequest(http.MethodGet, g.url+path, strings.NewReader(form))
	if req.Header.Set("Authorization", "Bearer "+bearer); form != "" {
		req.Method = http.MethodPost
		req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	}
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		return 0, err.Error()
	}
	defer res.Body.Close()
	text, _ := io.ReadAll(res.Body)
	return res.StatusCode, string(text)
}

func (g *filedGateway) expect(want int, path, bearer, form string) {
	g.t.Helper()
	if status, body := g.ask(path, bearer, form); status != want {
		g.t.Errorf("%s: %d %s, want %d", path, status, body, want)
	}
}

// cacheHits returns the line of that metric.
func (g *filedGateway) cacheHits() string {
	_, metrics := g.ask("/metrics", "", "")
	return regexp.MustCompile(`\nkeyquorum_gateway_hits_total .*`).FindString(metrics)
}

// isCached asks for a token, and reports whether the cache had it.
func (g *filedGateway) isCached(token string) bool {
	before := g.cacheHits()
	g.expect(200, "/auth", token, "")
	return g.cacheHits() != before
}

func TestAGatewayTakesTheAddressesOfAGrownCluster(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	c := e2e.Start(t, 1)
	own := c.CA().Client(t, "gateway", identity.Verifier, identity.Revoker)
	g := startFiledGateway(t, "addr: "+e2e.FreeAddress("127.0.0.1"),
		"--tls-ca", own.CA, "--tls-cert", own.Certificate, "--tls-key", own.Key)
	addr := func() string { return fmt.Sprintf("addr: [%s]\n", strings.Join(c.Addrs(), ", ")) }
	busy, idle := issue(t, c.Client(), "ada"), issue(t, c.Client(), "bob")

	testkit.Contains(t, g.reload(addr()), `reloaded=addr,credentials,password failed=""`)
	testkit.Await(t, "the cache to have the token", func() bool { return g.isCached(idle) })

	var load sync.WaitGroup
	var done atomic.Bool
	defer load.Wait()
	defer done.Store(true)
	startLoad := func() {
		done.Store(false)
		load.Go(func() {
			for !done.Load() && !t.Failed() {
				g.expect(200, "/auth", busy, "")
				g.expect(200, "/introspect", gatewayPassword, "token="+busy)
			}
		})
	}
	startLoad()
	c.Add().Start()
	c.Add().Start()
	c.AwaitVoters(3)
	if log := g.reload(addr()); !strings.Contains(log, c.Nodes[2].Addr()) || strings.Contains(log, "need a restart") {
		t.Errorf("the addresses were not reloaded:\n%s", log)
	}
	done.Store(true)
	load.Wait()
	if !g.isCached(idle) {
		t.Error("the cache was lost")
	}

	startLoad()
	c.Nodes[0].Terminate()
	late := issue(t, c.Client(), "cleo")
	g.expect(200, "/auth", late, "")
	g.expect(200, "/revoke", gatewayPassword, "token="+late)
	g.expect(401, "/auth", late, "")
}

func TestAGatewayKeepsItsGraceThroughNewAddresses(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	c := e2e.NewInsecure(t, 1)
	c.Found()
	g := startFiledGateway(t, "addr: "+c.Nodes[0].Addr(), "--grace", "10m", "--method-from", "request")
	token := issue(t, c.Client(), "ada")
	testkit.Await(t, "the cache to have the token", func() bool { return g.isCached(token) })
	c.Nodes[0].Kill()
	testkit.Await(t, "grace", func() bool {
		g.expect(200, "/auth", token, "")
		_, metrics := g.ask("/metrics", "", "")
		return strings.Contains(metrics, "\nkeyquorum_gateway_grace_active 1")
	})
	c.Nodes[0].Move()
	testkit.Contains(t, g.reload("addr: "+c.Nodes[0].Addr()), `failed=""`)
	g.expect(200, "/auth", token, "")

	c.Nodes[0].Start()
	testkit.Await(t, "the gateway to find the node", func() bool {
		status, _ := g.ask("/readyz", "", "")
		return status == 200
	})
}

func TestAGatewayKeepsItsAddressesUnlessTheNewOnesCount(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	c := e2e.NewInsecure(t, 1)
	c.Found()
	addr, nowhere := c.Nodes[0].Addr(), e2e.FreeAddress("127.0.0.1")
	g, flagged := startFiledGateway(t, "addr: "+addr), startFiledGateway(t, "addr: "+addr, "--addr", addr)
	for settings, why := range map[string]string{
		"addr: [" + nowhere + ", 'localhost:0']": "gateway.yaml:1: addr: address",
		"addr: [" + nowhere + ", '']":            "has no valid host",
		"addr: [" + nowhere:                      "yaml",
		"addr: " + nowhere + "\nlistne: x":       "did you mean listen",
		"addr: n2.invalid":                       "set --tls-ca",
		"region: north":                          "has no addr any more",
	} {
		testkit.Contains(t, g.reload(settings), "failed=addr\n", why)
	}
	testkit.Contains(t, flagged.reload("addr: "+nowhere), `reloaded=password failed=""`)
	token := issue(t, c.Client(), "ada")
	g.expect(200, "/auth", token, "")
	flagged.expect(200, "/auth", token, "")
}
