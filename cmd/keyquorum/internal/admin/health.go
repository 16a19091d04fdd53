package admin

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/internal/certs"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
)

// Health asks one node's probe. Containers use it as their health check.
type Health struct {
	cli.Connection
	cli.Format

	certs *certs.Source // nil without TLS
}

func (c *Health) Check() (faults []string) {
	faults = c.MissingCA()
	if len(c.Addr) > 1 {
		faults = append(faults, "--addr: health asks one node: give one address")
	}
	if c.TLSCA != "" {
		var err error
		if c.certs, err = certs.Open(certs.Files{CA: c.TLSCA, Certificate: c.TLSCert, Key: c.TLSKey}, certs.Options{}); err != nil {
			faults = append(faults, strings.Split("TLS: "+err.Error(), "\n")...)
		}
	}
	return faults
}

func (c *Health) Run(ctx context.Context, s *cli.Session) error {
	return c.Probe(ctx, s, "/readyz")
}

// Probe requests a path of the node, and prints the answer.
func (c *Health) Probe(ctx context.Context, s *cli.Session, path string) error {
	s.Ignored("here: probes need no API token", "api-token-file")
	ctx, cancel := context.WithTimeout(ctx, c.Wait())
	defer cancel()
	// Without a proxy, even if the environment names one.
	transport := &http.Transport{DisableKeepAlives: true}
	node, _ := rpcclient.ParseAddress(c.Addr[0]) // it has been checked
	if c.certs != nil {
		transport.ForceAttemptHTTP2, transport.DialTLSContext = true, c.certs.Dialer(new(net.Dialer).DialContext, "h2", "http/1.1")
		if !strings.Contains(c.Addr[0], "://") {
			node = "https" + strings.TrimPrefix(node, "http")
		}
	}
	if strings.HasPrefix(node, "http://") {
		s.Ignored("with an http:// address", "tls-ca", "tls-cert", "tls-key")
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, node+path, http.NoBody)
	if err != nil {
		return err
	}
	res, err := transport.RoundTrip(req)
	if err != nil {
		return fmt.Errorf("%w: %w", rpcclient.ErrUnavailable, err)
	}
	defer res.Body.Close()
	body, err := io.ReadAll(io.LimitReader(res.Body, 4<<10))
	line := strings.TrimSpace(string(body))
	switch {
	case err != nil:
		return fmt.Errorf("%w: %w", rpcclient.ErrUnavailable, err)
	case res.StatusCode == http.StatusBadRequest && strings.HasPrefix(line, speaksTLS):
		return fmt.Errorf("%w: %s speaks TLS: set --tls-ca to the CA that signs the nodes' certificates", rpcclient.ErrUnavailable, node)
	case res.StatusCode != http.StatusOK && res.StatusCode != http.StatusServiceUnavailable:
		return fmt.Errorf("%w: %s answers %d: give the node's --probe-listen address, as in --addr http://127.0.0.1:7403",
			cli.ErrBadAnswer, node, res.StatusCode)
	}
	ok := res.StatusCode == http.StatusOK
	return s.Verdict(ok, map[string]any{"ok": ok, "answer": line}, nil, func(out *cli.Printer) { out.Printf("%s\n", line) })
}

// speaksTLS is the beginning of the answer of Go's server to plain HTTP, if it speaks TLS.
const speaksTLS = "Client sent an HTTP request to an HTTPS server"
