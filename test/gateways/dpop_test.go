//go:build linux

package gateways_test

import (
	"encoding/pem"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/client/clienttest"
	"github.com/keyquorum/keyquorum/internal/softkey"
	"github.com/keyquorum/keyquorum/internal/testkit"
	"github.com/keyquorum/keyquorum/test/e2e"
	"github.com/keyquorum/keyquorum/test/internal/released"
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

// Some apps send a proof with every refresh, and a gateway can be newer than its nodes.
func TestNodesOfAnEarlierReleaseRefreshDespiteAProof(t *testing.T) {
	old := released.Get(t, "0.1.0").Binary
	t.Parallel()
	node, address := e2e.FreeAddress("127.0.0.1"), e2e.FreeAddress("127.0.0.1")
	r := &rig{TB: t, dir: t.TempDir(), nodes: []string{node}, clients: map[string]*client.Client{}}
	r.run(old, "dev", "--listen", node).AwaitPort(node)
	r.run(testkit.Binary(t), "gateway", "--listen", address, "--addr", node, "--audience", "shop", "--public-refresh").AwaitPort(address)
	r.proxy = "http://" + address
	var token *client.Token
	testkit.Await(t, "a login", func() bool {
		var err error
		token, err = r.clientFor("shop").Issue(t.Context(), "ada", nil, client.WithRefresh(0, 0))
		return err == nil
	})
	req, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, r.proxy+"/token",
		strings.NewReader("grant_type=refresh_token&refresh_token="+token.RevealRefresh()))
	req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	req.Header.Set("DPoP", softkey.New().DPoP(req.Method, req.URL.String(), ""))
	res, err := r.client.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	if _ = res.Body.Close(); res.StatusCode != http.StatusOK {
		t.Error(res.Status)
	}
}
