package server_test

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"
	"golang.org/x/sync/errgroup"

	"github.com/keyquorum/keyquorum/internal/audit"
	"github.com/keyquorum/keyquorum/internal/certs"
	"github.com/keyquorum/keyquorum/internal/certs/certstest"
	"github.com/keyquorum/keyquorum/internal/conns"
	"github.com/keyquorum/keyquorum/internal/identity"
	"github.com/keyquorum/keyquorum/internal/seal"
	"github.com/keyquorum/keyquorum/internal/server"
	"github.com/keyquorum/keyquorum/internal/testkit"
	"github.com/keyquorum/keyquorum/node"
	"github.com/keyquorum/keyquorum/node/timing"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1/keyquorumv1connect"
)

// secureCluster has three members with TLS on real sockets, and one CA.
type secureCluster struct {
	t       *testing.T
	ca      *certstest.CA
	keyring *seal.Keyring
	members []*server.Server
	files   []certs.Files
	logs    *testkit.Log
}

const loopback = "127.0.0.1"

// patient is the heartbeat of tests in which no write may fail: a slow disk causes no election.
const patient = 2 * time.Second

func startSecure(t *testing.T) *secureCluster {
	t.Helper()
	ca := certstest.New(t)
	return startSecureWith(t, ca, nil, patient, func(name string) certs.Files { return ca.Node(t, name, loopback) })
}

// startSecureWith starts members with the certificates that files returns. If dial is not nil, they use it to connect.
// A heartbeat of 0 is the default.
func startSecureWith(t *testing.T, ca *certstest.CA, dial conns.Dial, heartbeat time.Duration, files func(name string) certs.Files) *secureCluster {
	t.Helper()
	c := &secureCluster{t: t, ca: ca, keyring: testKeyring(t), logs: new(testkit.Log)}
	ctx, stop := context.WithCancel(t.Context())
	var all errgroup.Group
	t.Cleanup(func() {
		stop()
		if err := all.Wait(); err != nil {
			t.Error(err)
		}
		if t.Failed() {
			t.Log(c.logs.String())
		}
	})
	for i := range 3 {
		name := fmt.Sprint("n", i+1)
		own := files(name)
		cfg := testServer(t.TempDir(), c.keyring, c.logs)
		useTLS(&cfg, own)
		cfg.Settings.Settings, cfg.Node.Dial = node.Settings{Name: name}, dial
		cfg.Node.Timing = timing.Timing{Heartbeat: heartbeat, Stable: 100 * time.Millisecond}
		cfg.Node.Logger = slog.New(slog.NewTextHandler(c.logs, nil))
		if i > 0 {
			cfg.Join = []string{c.members[0].GossipAddress}
		}
		m, err := server.Open(cfg)
		if err != nil {
			t.Fatal(err)
		}
		c.members, c.files = append(c.members, m), append(c.files, own)
		all.Go(func() error { return m.Run(ctx) })
	}
	c.found()
	return c
}

func useTLS(cfg *server.Config, files certs.Files) {
	cfg.TLSCert, cfg.TLSKey, cfg.TLSCA = files.Certificate, files.Key, files.CA
}

// found founds the cluster with a client certificate, and waits until all three members are ready.
func (c *secureCluster) found() {
	c.t.Helper()
	ada := c.ca.Client(c.t, "ada", identity.Operator, identity.Issuer, identity.Verifier)
	cluster := keyquorumv1connect.NewClusterServiceClient(httpAs(c.t, ada), c.url(0))
	if _, err := cluster.Init(c.t.Context(), &v1.InitRequest{}); err != nil {
		c.t.Fatal(err)
	}
	testkit.Await(c.t, "three ready members", func() bool {
		for _, m := range c.members {
			if m.Ready() != nil || len(m.View().Members()) != 3 {
				return false
			}
		}
		return true
	})
}

func (c *secureCluster) url(i int) string { return "https://" + c.members[i].RPCAddress }

// httpAs returns an HTTP client with the certificate in the files.
func httpAs(t *testing.T, files certs.Files) *http.Client { return httpFrom(t, loopback, files) }

// httpFrom is like httpAs, with the caller's address.
func httpFrom(t *testing.T, address string, files certs.Files) *http.Client {
	t.Helper()
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(address)}}
	transport := &http.Transport{DialContext: dialer.DialContext, TLSClientConfig: certstest.Open(t, files).Client(loopback), ForceAttemptHTTP2: true}
	t.Cleanup(transport.CloseIdleConnections)
	return &http.Client{Transport: transport, Timeout: 10 * time.Second}
}

// bearing returns an HTTP client that sends the token and has no certificate.
func (c *secureCluster) bearing(token string) *http.Client {
	files := c.ca.Client(c.t, "unused", identity.Auditor)
	cfg := certstest.Open(c.t, files).Client(loopback)
	cfg.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return new(tls.Certificate), nil }
	transport := &http.Transport{TLSClientConfig: cfg, ForceAttemptHTTP2: true}
	c.t.Cleanup(transport.CloseIdleConnections)
	return &http.Client{Transport: sends{transport, token}, Timeout: 10 * time.Second}
}

type sends struct {
	http.RoundTripper
	token string
}

func (s sends) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.Header.Set("Authorization", "Bearer "+s.token)
	return s.RoundTripper.RoundTrip(r)
}

// elsewhere returns the address of a caller. It differs from the nodes' address if the machine has more than one loopback
// address.
func elsewhere() string {
	if runtime.GOOS == "linux" {
		return "127.0.0.9"
	}
	return loopback
}

// Everything in the cluster uses TLS, including forwarded requests, and the audit records have the true caller.
func TestASecureClusterWorks(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	c := startSecure(t)
	ada := c.ca.Client(t, "ada", identity.Issuer, identity.Verifier)
	for i := range c.members {
		tokens := keyquorumv1connect.NewTokenServiceClient(httpFrom(t, elsewhere(), ada), c.url(i))
		issued, err := tokens.Issue(t.Context(), &v1.IssueRequest{User: "eve"})
		if err != nil {
			t.Fatalf("issue at n%d: %v", i+1, err)
		}
		for j := range c.members {
			tokens := keyquorumv1connect.NewTokenServiceClient(httpAs(t, ada), c.url(j))
			res, err := tokens.Verify(t.Context(), &v1.VerifyRequest{Token: issued.GetToken()})
			if err != nil || !res.GetValid() {
				t.Errorf("verify at n%d what n%d issued: %v, %v", j+1, i+1, res, err)
			}
		}
	}
	from := func(node string) string { return "cert:ada from " + elsewhere() + " at " + node }
	want := []string{from("n1"), from("n2"), from("n3")}
	olga := httpAs(t, c.ca.Client(t, "olga", identity.Auditor))
	for i := range c.members {
		var got []string
		testkit.Await(t, fmt.Sprintf("the records of the tokens at n%d", i+1), func() bool {
			got = issuers(t, keyquorumv1connect.NewAuditServiceClient(olga, c.url(i)))
			return len(got) == len(want)
		})
		if !slices.Equal(got, want) {
			t.Errorf("n%d has the records %q, want %q", i+1, got, want)
		}
	}
}

// issuers returns the caller, its address and the node of each issued token in a node's audit records.
func issuers(t *testing.T, node keyquorumv1connect.AuditServiceClient) (all []string) {
	t.Helper()
	res, err := node.List(t.Context(), &v1.AuditServiceListRequest{})
	if err != nil {
		t.Fatal(err)
	}
	for _, r := range res.GetRecords() {
		if r.GetKind() == string(audit.TokenIssued) {
			all = append(all, fmt.Sprintf("%s from %s at %s", r.GetActor(), r.GetSource(), r.GetNode()))
		}
	}
	return all
}

// An API token that was created at one node is valid at all nodes, and is revoked at all nodes.
// The founder leads, and its certificate expires after some seconds. No other node can ask it then, so another one has to lead.
func TestALeaderWhoseCertificateExpiredIsReplaced(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	ca := certstest.New(t)
	c := startSecureWith(t, ca, nil, 0, func(name string) certs.Files {
		if name == "n1" {
			return ca.Expiring(t, 12*time.Second, name, loopback)
		}
		return ca.Node(t, name, loopback)
	})
	caller := httpAs(t, ca.Client(t, "ada", identity.Issuer, identity.Operator))
	testkit.Await(t, "another leader", func() bool {
		res, err := keyquorumv1connect.NewClusterServiceClient(caller, c.url(1)).Status(t.Context(), &v1.StatusRequest{})
		return err == nil && slices.ContainsFunc(res.GetMembers(), func(m *v1.Member) bool { return m.GetNodeId() == res.GetLeaderId() && m.GetName() != "n1" })
	})
	for i := range c.members[1:] {
		if _, err := keyquorumv1connect.NewTokenServiceClient(caller, c.url(i+1)).Issue(t.Context(), &v1.IssueRequest{User: "ada"}); err != nil {
			t.Errorf("issue at n%d: %v", i+2, err)
		}
	}
}

func TestAPITokensAreValidAtAllNodes(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	c := startSecure(t)
	operator := c.ca.Client(t, "ada", identity.Operator)
	first, err := keyquorumv1connect.NewAccessServiceClient(httpAs(t, operator), c.url(0)).CreateAPIToken(t.Context(), &v1.CreateAPITokenRequest{
		Roles: []v1.APIToken_Role{v1.APIToken_OPERATOR}, NeverExpires: true,
	})
	if err != nil {
		t.Fatal(err)
	}
	access := keyquorumv1connect.NewAccessServiceClient(c.bearing(first.GetToken()), c.url(1))
	testkit.Await(t, "the operator's token at n2", func() bool {
		_, err := access.ListAPITokens(t.Context(), &v1.ListAPITokensRequest{})
		return err == nil
	})
	made, err := access.CreateAPIToken(t.Context(), &v1.CreateAPITokenRequest{
		Name: "the gateway's", Roles: []v1.APIToken_Role{v1.APIToken_VERIFIER}, NeverExpires: true,
	})
	if err != nil {
		t.Fatal(err)
	}
	verify := func(i int) error {
		tokens := keyquorumv1connect.NewTokenServiceClient(c.bearing(made.GetToken()), c.url(i))
		_, err := tokens.Verify(t.Context(), &v1.VerifyRequest{Token: "x"})
		return err
	}
	for i := range c.members {
		testkit.Await(t, fmt.Sprintf("the token at n%d", i+1), func() bool { return verify(i) == nil })
	}
	list, err := access.ListAPITokens(t.Context(), &v1.ListAPITokensRequest{})
	if err != nil || len(list.GetTokens()) != 2 {
		t.Fatalf("listed %v, %v", list, err)
	}
	for _, kept := range list.GetTokens() {
		if text := kept.String(); strings.Contains(text, first.GetToken()) || strings.Contains(text, made.GetToken()) {
			t.Errorf("the entry of %s has an API token", kept.GetId())
		}
		if kept.GetId() == made.GetId() && !strings.HasPrefix(kept.GetCreator(), "token:") {
			t.Errorf("it was created by %q", kept.GetCreator())
		}
	}
	if _, err := access.RevokeAPIToken(t.Context(), &v1.RevokeAPITokenRequest{Id: made.GetId()}); err != nil {
		t.Fatal(err)
	}
	for i := range c.members {
		if err := verify(i); connect.CodeOf(err) != connect.CodeUnauthenticated {
			t.Errorf("n%d returned %v for the revoked API token", i+1, err)
		}
	}
}

// strangers returns callers that must be refused at a port for nodes.
func strangers(t *testing.T, c *secureCluster) map[string]*tls.Config {
	other := certstest.New(t)
	foreign := other.Node(t, "n2", loopback)
	foreign.CA = c.ca.File // it trusts the cluster's CA, but its certificate is from another one
	trusting := func(files certs.Files) *tls.Config { return certstest.Open(t, files).Client(loopback) }
	nobody := trusting(c.files[1])
	nobody.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return new(tls.Certificate), nil }
	older := trusting(c.files[1])
	older.MinVersion, older.MaxVersion = tls.VersionTLS12, tls.VersionTLS12
	return map[string]*tls.Config{
		"an operator":            trusting(c.ca.Client(t, "ada", identity.Operator, identity.Issuer, identity.Verifier, identity.Auditor)),
		"another CA's node":      trusting(foreign),
		"nobody":                 nobody,
		"a node that speaks 1.2": older,
		"plaintext":              nil,
	}
}

func TestOnlyNodesAreAcceptedAtTheRaftPort(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	c := startSecure(t)
	for name, cfg := range strangers(t, c) {
		if err := knock(t, c.members[0].RaftAddress, cfg, c.members[0].ID()); err == nil {
			t.Errorf("%s got an answer", name)
		}
	}
	if err := knock(t, c.members[0].RaftAddress, certstest.Open(t, c.files[1]).Client(loopback), c.members[0].ID()); err != nil {
		t.Errorf("a node got no answer: %v", err)
	}
}

var errSilent = errors.New("no answer")

// knock connects to the Raft port as a member does, and asks for a vote in term 0. A node answers that with a refusal.
func knock(t *testing.T, address string, cfg *tls.Config, id string) error {
	t.Helper()
	raw, err := new(net.Dialer).DialContext(t.Context(), "tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	defer raw.Close()
	conn := raw
	if cfg != nil {
		conn = tls.Client(raw, cfg)
	}
	if err := conn.SetDeadline(time.Now().Add(5 * time.Second)); err != nil {
		t.Fatal(err)
	}
	const requestVote = 1
	hello := append([]byte{byte(len(id))}, id...)
	if _, err := conn.Write(append(hello, requestVote, 0x80)); err != nil { // an empty map in msgpack
		return err
	}
	switch n, err := io.ReadAtLeast(conn, make([]byte, 1), 1); {
	case err != nil:
		return err
	case n == 0:
		return errSilent
	}
	return nil
}
