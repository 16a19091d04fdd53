package server_test

import (
	"context"
	"log/slog"
	"net"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/keyquorum/keyquorum/internal/certs/certstest"
	"github.com/keyquorum/keyquorum/internal/identity"
	"github.com/keyquorum/keyquorum/internal/server"
	"github.com/keyquorum/keyquorum/internal/testkit"
)

// Each kind of refused caller is in the metrics, and in the log at the usual level.
func TestRefusedCallersAreLoggedAndCounted(t *testing.T) {
	ca := certstest.New(t)
	logs, registry := new(testkit.Log), prometheus.NewRegistry()
	cfg := testServer(t.TempDir(), testKeyring(t), logs)
	useTLS(&cfg, ca.Node(t, cfg.Name, loopback))
	cfg.Node.Logger, cfg.Node.Registry = slog.New(slog.NewTextHandler(logs, nil)), registry
	runServer(t, cfg, func(_ context.Context, m *server.Server) {
		attack(t, ca, m)
		for _, kind := range []string{"no-credentials", "api-token", "role", "tls", "raft", "gossip"} {
			line := regexp.MustCompile(`level=WARN msg=refused kind=` + kind + ` count=1 for_example=127\.0\.0\.1 reason=`)
			testkit.Await(t, "a line about "+kind, func() bool { return line.MatchString(logs.String()) })
		}
	})
	if strings.Contains(logs.String(), "hush") {
		t.Error("the log has an API token")
	}
	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range families {
		if f.GetName() != "keyquorum_refused_total" {
			continue
		}
		for _, counted := range f.GetMetric() {
			kind := counted.GetLabel()[0].GetValue()
			if none := counted.GetCounter().GetValue() == 0; none != (kind == "host" || kind == "certificate") {
				t.Errorf("%s: %v", kind, counted)
			}
		}
		return
	}
	t.Error("no metric")
}

// attack connects to each port as callers that must be refused.
func attack(t *testing.T, ca *certstest.CA, m *server.Server) {
	t.Helper()
	post := func(h *http.Client, scheme, token string) {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, scheme+"://"+m.RPCAddress+"/keyquorum.v1.ClusterService/Status", strings.NewReader("{}"))
		if err != nil {
			t.Fatal(err)
		}
		req.Header.Set("Content-Type", "application/json")
		if token != "" {
			req.Header.Set("Authorization", "Bearer "+token)
		}
		if res, err := h.Do(req); err == nil {
			_ = res.Body.Close()
		}
	}
	nobody := &http.Client{Transport: (&secureCluster{t: t, ca: ca}).bearing("").Transport.(sends).RoundTripper}
	post(nobody, "https", "")
	post(nobody, "https", "kq_AAAAAAAAAAAAAAAA_hush")
	post(httpAs(t, ca.Client(t, "shop", identity.Verifier)), "https", "")
	post(httpAs(t, certstest.New(t).Client(t, "eve", identity.Operator)), "https", "") // the certificate of another CA
	post(http.DefaultClient, "http", "")
	for _, address := range []string{m.RaftAddress, m.GossipAddress} {
		c, err := net.Dial("tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = c.Close() })
		if _, err := c.Write([]byte("GET / HTTP/1.1\r\nHost: evil.example\r\n\r\n")); err != nil {
			t.Fatal(err)
		}
	}
}
