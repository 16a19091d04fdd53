package gateway_test

import (
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/gateway"
	"github.com/keyquorum/keyquorum/internal/certs"
	"github.com/keyquorum/keyquorum/internal/certs/certstest"
	"github.com/keyquorum/keyquorum/internal/identity"
)

func TestACertificateCountsAsExpiringUntilItIsRenewed(t *testing.T) {
	t.Parallel()
	ca := certstest.New(t)
	own := ca.Client(t, "gateway", identity.Verifier)
	r := start(t, "", func(cfg *gateway.Config) {
		cfg.Client.Addrs = []string{"127.0.0.1:1"} // it never connects
		cfg.Client.CAFile, cfg.Client.CertFile, cfg.Client.KeyFile = own.CA, own.Certificate, own.Key
	})
	for _, c := range []struct {
		files certs.Files
		want  string
	}{
		{ca.Expiring(t, 14*time.Second, "gateway", "127.0.0.1"), "1"},
		{ca.Client(t, "gateway", identity.Verifier), "0"},
	} {
		for from, to := range map[string]string{c.files.Certificate: own.Certificate, c.files.Key: own.Key} {
			if err := os.Rename(from, to); err != nil {
				t.Fatal(err)
			}
		}
		w := httptest.NewRecorder()
		r.gateway.ServeProbes(w, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "http://localhost/metrics", nil))
		if want := "\nkeyquorum_gateway_certificates_expiring " + c.want + "\n"; !strings.Contains(w.Body.String(), want) {
			t.Errorf("%q is not in\n%s", want, w.Body)
		}
	}
}
