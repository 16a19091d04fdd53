//go:build unix

package lifecycle

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/keyquorum/keyquorum/internal/testkit"
	"github.com/keyquorum/keyquorum/test/e2e"
	"github.com/keyquorum/keyquorum/test/internal/released"
)

func TestRecoveryBesideProgramsOfRelease002(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	old := &generation{binary: released.Get(t, "0.0.2").Binary}
	c := e2e.New(t, 3)
	for _, n := range c.Nodes {
		installBinary(n, old.binary)
	}
	c.Found()
	d, founder, second, third := disasterOf(t, c), c.Nodes[0], c.Nodes[1], c.Nodes[2]
	lost := d.sh("keyquorum issue ada")
	for _, n := range c.Nodes {
		n.Kill()
	}
	d.sh("keyquorum backup create --output last.backup --data-dir " + founder.Dir + " --keyring " + c.Keyring())
	founder.Empty()
	installBinary(founder, testkit.Binary(t))
	founder.Start()
	d.sh("keyquorum init --from last.backup --old-cluster-is-off --wait 1m --addr " + founder.Addr())

	second.Start()
	testkit.Await(t, "the old node to be refused", func() bool { return strings.Contains(second.Log(), "no longer serves") })
	old.env = d.env
	_, err := old.do(t.Context(), "verify", lost, "--addr", second.Addr())
	if !strings.Contains(fmt.Sprint(err), "removed") {
		t.Errorf("the old node does not say why it refuses: %v", err)
	}
	second.Kill()

	gateway := old.serve(t, old.binary, "gateway", "--listen")
	expect := func(token string, status int) {
		t.Helper()
		if _, err := gateway.post(t.Context(), "/auth", token, status); err != nil {
			t.Error(err)
		}
	}
	expect(lost, http.StatusUnauthorized)
	token := d.sh(fmt.Sprintf("%q issue eve", old.binary))
	expect(token, http.StatusOK)
	d.sh(fmt.Sprintf("%q revoke eve", old.binary))
	expect(token, http.StatusUnauthorized)

	// Old nodes that have a leader ask nobody, so only the new cluster can tell the operator.
	founder.Kill()
	second.Start()
	third.Start()
	second.AwaitReady()
	founder.Start()
	testkit.Await(t, "a warning about the old majority", func() bool {
		return strings.Contains(founder.Log(), "a node of the replaced cluster is running")
	})
}
