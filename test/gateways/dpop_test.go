//go:build linux

package gateways_test

import (
	"encoding/pem"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/keyquorum/keyquorum/client/clienttest"
	"github.com/keyquorum/keyquorum/internal/testkit"
	"github.com/keyquorum/keyquorum/test/e2e"
)

// The app in testdata/dpop.py makes its keys, thumbprints and proofs with jwcrypto, which shares no code with the nodes.
// It logs in at a node, and refreshes through a proxy with TLS.
func TestAnAppRefreshesWithProofsOfAnotherImplementation(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	const python = "/usr/bin/python3"
	if exec.CommandContext(t.Context(), python, "-c", "import jwcrypto").Run() != nil && os.Getenv("CI") == "" {
		t.Skip("needs python3-jwcrypto")
	}
	r, address := &rig{TB: t, dir: t.TempDir()}, e2e.FreeAddress("127.0.0.1")
	node := strings.TrimPrefix(clienttest.New(t).Addrs()[0], "http://")
	proxy := httptest.NewTLSServer(httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: address}))
	defer proxy.Close()
	r.write("ca.pem", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: proxy.Certificate().Raw})))
	r.run(testkit.Binary(t), "gateway", "--listen", address, "--addr", node, "--audience", "shop", "--public-refresh",
		"--oauth-issuer", proxy.URL).AwaitPort(address)

	app := exec.CommandContext(t.Context(), python, "testdata/dpop.py", "http://"+node, proxy.URL, r.dir+"/ca.pem")
	if out, err := app.CombinedOutput(); err != nil {
		t.Errorf("%v: %s", err, out)
	}
}
