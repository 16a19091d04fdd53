//go:build unix

package rpcclient_test

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/keyquorum/keyquorum/internal/certs"
	"github.com/keyquorum/keyquorum/internal/identity"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
	"github.com/keyquorum/keyquorum/internal/testkit"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newCA(t *testing.T) *certs.CA {
	t.Helper()
	ca, err := certs.NewCA(nil)
	must(t, err)
	return ca
}

// certFiles returns files that trust these CAs. They have a certificate if leaf is not nil.
func certFiles(t *testing.T, leaf *certs.Pair, trusted ...*certs.CA) certs.Files {
	t.Helper()
	dir := t.TempDir()
	f := certs.Files{CA: filepath.Join(dir, "ca.crt")}
	trust(t, f, trusted...)
	if leaf != nil {
		f.Certificate, f.Key = filepath.Join(dir, "tls.crt"), filepath.Join(dir, "tls.key")
		must(t, leaf.Write(f.Certificate, f.Key))
	}
	return f
}

// trust replaces the trusted CAs in the files.
func trust(t *testing.T, f certs.Files, trusted ...*certs.CA) {
	t.Helper()
	var b bytes.Buffer
	for _, ca := range trusted {
		b.Write(certs.EncodeCertificate(ca.Certificate()))
	}
	must(t, os.WriteFile(f.CA+".new", b.Bytes(), 0o600))
	must(t, os.Rename(f.CA+".new", f.CA))
}

// replace replaces the certificate and then the key, since two files cannot be replaced at once.
func replace(t *testing.T, f certs.Files, leaf *certs.Pair) {
	t.Helper()
	next := certFiles(t, leaf)
	must(t, os.Rename(next.Certificate, f.Certificate))
	must(t, os.Rename(next.Key, f.Key))
}

func nodeLeaf(t *testing.T, ca *certs.CA, host string, validFor time.Duration) *certs.Pair {
	t.Helper()
	leaf, err := ca.Issue(certs.Request{Name: host, Hosts: []string{host}, ValidFor: validFor})
	must(t, err)
	return leaf
}

func appLeaf(t *testing.T, ca *certs.CA, validFor time.Duration) *certs.Pair {
	t.Helper()
	leaf, err := ca.Issue(certs.Request{Name: "app", Roles: []identity.Role{identity.Verifier, identity.Issuer}, ValidFor: validFor})
	must(t, err)
	return leaf
}

// serverTLS returns a node's TLS configuration, which reads the files again at each handshake.
func serverTLS(t *testing.T, f certs.Files, who certs.Callers) *tls.Config {
	t.Helper()
	source, err := certs.Open(f, certs.Options{})
	must(t, err)
	config := source.Server(who)
	config.NextProtos = []string{"h2", "http/1.1"}
	config.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) {
		return nil, source.Reload(context.Background())
	}
	return config
}

// restart stops the node gracefully, and starts it again with this TLS configuration.
func (s *testNode) restart(speaks *tls.Config) {
	synctest.Wait() // the server may still be starting
	_ = s.server.Shutdown(context.Background())
	s.tls = speaks
	s.start()
}

// secure makes all nodes use TLS with certificates of ca, and returns the nodes' files.
func (f *testCluster) secure(ca *certs.CA, who certs.Callers) []certs.Files {
	f.t.Helper()
	var all []certs.Files
	for _, s := range f.nodes {
		files := certFiles(f.t, nodeLeaf(f.t, ca, s.host, 0), ca)
		all = append(all, files)
		s.restart(serverTLS(f.t, files, who))
	}
	return all
}

// own returns a client with its own transport, which is configured with all nodes.
func (f *testCluster) own(opts ...rpcclient.Option) *rpcclient.Client {
	f.t.Helper()
	var addresses []string
	for _, s := range f.nodes {
		addresses = append(addresses, s.address())
	}
	c, err := rpcclient.New(addresses, append([]rpcclient.Option{rpcclient.WithDialer(f.net.Dialer("app"))}, opts...)...)
	must(f.t, err)
	f.t.Cleanup(c.Close)
	return c
}

func TestMutualTLS(t *testing.T) {
	withNodes(t, 2, func(t *testing.T, f *testCluster) {
		ca := newCA(t)
		f.secure(ca, certs.Identified)
		var heard atomic.Int32
		f.intercept = func(_ http.ResponseWriter, r *http.Request) bool {
			id, err := identity.OfCertificate(r.TLS.PeerCertificates[0])
			if r.ProtoMajor != 2 || err != nil || id.Name != "app" {
				t.Errorf("%s from %v, %v", r.Proto, id, err)
			}
			heard.Add(1)
			return false
		}
		late := f.addNode("n3") // the client learns of it
		late.restart(serverTLS(t, certFiles(t, nodeLeaf(t, ca, "n3", 0), ca), certs.Identified))
		f.setMembers(f.nodes...)
		f.nodes = f.nodes[:2]
		c := f.own(rpcclient.WithTLS(certFiles(t, appLeaf(t, ca, 0), ca)))
		for range 50 {
			verify(t, c)
		}
		rest(time.Second)
		if got := c.Addresses(); !slices.Equal(got, []string{"https://n1:7400", "https://n2:7400", "https://n3:7400"}) {
			t.Error(got)
		}
		for range 50 {
			verify(t, c)
		}
		if heard.Load() < 100 || late.verifyCount() == 0 {
			t.Errorf("%d requests reached the nodes", heard.Load())
		}
	})
}

// A certificate error has a helpful message, is ErrUnavailable, and means that nothing was sent.
func TestATLSErrorIsExplainedAndNothingWasSent(t *testing.T) {
	type setting struct {
		ca, other *certs.CA
		node      *testNode
		files     certs.Files // the client's files
	}
	speak := func(t *testing.T, s *setting, leaf *certs.Pair) {
		t.Helper()
		s.node.restart(serverTLS(t, certFiles(t, leaf, s.ca), certs.Identified))
	}
	for told, harm := range map[string]func(t *testing.T, s *setting){
		"the node's certificate is not accepted: no CA in ": func(t *testing.T, s *setting) { speak(t, s, nodeLeaf(t, s.other, "n1", 0)) },
		"it, or the CA that signed it, has expired": func(t *testing.T, s *setting) {
			speak(t, s, nodeLeaf(t, s.ca, "n1", time.Hour))
			s.node.tls.GetConfigForClient = nil // the node no longer reloads its files, so it does not notice the expiry
			rest(2 * time.Hour)
		},
		"it is not for n1, but for n2":                        func(t *testing.T, s *setting) { speak(t, s, nodeLeaf(t, s.ca, "n2", 0)) },
		"it is not for n1, but for no host: is it a client's": func(t *testing.T, s *setting) { speak(t, s, appLeaf(t, s.ca, 0)) },
		"the node speaks plain HTTP, not TLS":                 func(_ *testing.T, s *setting) { s.node.restart(nil) },
		"the node does not speak TLS 1.3": func(_ *testing.T, s *setting) {
			old := s.node.tls.Clone()
			old.MinVersion, old.MaxVersion = 0, tls.VersionTLS12
			s.node.restart(old)
		},
		"the node does not accept this side's certificate (tls: bad certificate): it is valid until": func(t *testing.T, s *setting) {
			s.files = certFiles(t, appLeaf(t, s.other, 0), s.ca)
		},
		"the node does not accept this side's certificate (tls: bad certificate): it has expired": func(t *testing.T, s *setting) {
			s.files = certFiles(t, appLeaf(t, s.ca, 3*time.Hour), s.ca)
		},
		"the node requires a client certificate, and this side has none": func(t *testing.T, s *setting) {
			s.files = certFiles(t, nil, s.ca)
		},
	} {
		withNodes(t, 1, func(t *testing.T, f *testCluster) {
			s := &setting{ca: newCA(t), other: newCA(t), node: f.nodes[0]}
			s.files = certFiles(t, appLeaf(t, s.ca, 0), s.ca)
			f.secure(s.ca, certs.Identified)
			harm(t, s)
			c := f.own(rpcclient.WithTLS(s.files), rpcclient.InOrder())
			if strings.Contains(told, "(tls: bad certificate): it has expired") {
				rest(4 * time.Hour) // the client exists already
			}
			for name, call := range methods {
				err := call(t.Context(), c)
				e, ok := errors.AsType[*rpcclient.Error](err)
				if !ok || !errors.Is(err, rpcclient.ErrUnavailable) || !strings.Contains(e.Message, told) {
					t.Errorf("%s: %v, want %q", name, err, told)
				}
			}
		})
	}
}

func TestPlainHTTPToANodeWithTLSIsExplained(t *testing.T) {
	withNodes(t, 1, func(t *testing.T, f *testCluster) {
		f.secure(newCA(t), certs.Anyone)
		err := methods["Rotate"](t.Context(), f.own(rpcclient.InOrder()))
		if !errors.Is(err, rpcclient.ErrUnavailable) || !strings.Contains(err.Error(), "the node speaks TLS") {
			t.Error(err)
		}
	})
}

// All nodes and the client get certificates of a new CA, one after the other, while 32 callers verify. No verification fails if
// each side trusts both CAs in between. The nodes restart now and then, since open connections stay open after their certificates
// have expired.
func TestANewCAUnderLoad(t *testing.T) {
	testkit.Full(t)
	withNodes(t, 3, func(t *testing.T, f *testCluster) {
		old, next := newCA(t), newCA(t)
		nodes := f.secure(old, certs.Identified)
		mine := certFiles(t, appLeaf(t, old, 0), old)
		c := f.own(rpcclient.WithTLS(mine))
		var mu sync.Mutex
		var issuer []byte // the issuer of the certificate that the client last sent
		f.intercept = func(_ http.ResponseWriter, r *http.Request) bool {
			mu.Lock()
			defer mu.Unlock()
			issuer = r.TLS.PeerCertificates[0].RawIssuer
			return false
		}
		stop := f.load(c)
		roll := func(change func(i int)) {
			for i, s := range f.nodes {
				change(i)
				rest(time.Second)
				s.restart(serverTLS(t, nodes[i], certs.Identified))
				rest(3 * time.Second)
			}
		}
		roll(func(i int) { trust(t, nodes[i], old, next) })
		trust(t, mine, old, next)
		rest(11 * time.Second)
		roll(func(i int) { replace(t, nodes[i], nodeLeaf(t, next, f.nodes[i].host, 0)) })
		replace(t, mine, appLeaf(t, next, 0))
		rest(11 * time.Second)
		roll(func(int) {})
		trust(t, mine, next)
		roll(func(i int) { trust(t, nodes[i], next) })
		f.resetCounts()
		rest(10 * time.Second)
		for _, s := range f.nodes {
			if s.verifyCount() == 0 {
				t.Errorf("%s is no longer asked", s.host)
			}
		}
		if n := stop(); n < 5000 {
			t.Errorf("%d verifications", n)
		}
		mu.Lock()
		defer mu.Unlock()
		if !bytes.Equal(issuer, next.Certificate().RawSubject) {
			t.Error("the client still sends its old certificate")
		}
	})
}

// watched counts the open connections.
type watched struct {
	net.Conn
	open *atomic.Int32
	once sync.Once
}

func (w *watched) Close() error {
	w.once.Do(func() { w.open.Add(-1) })
	return w.Conn.Close()
}

// With HTTP/2, a connection stays open after a request has timed out. Only a ping shows that it no longer works.
func TestADeadConnectionIsClosed(t *testing.T) {
	withNodes(t, 1, func(t *testing.T, f *testCluster) {
		ca := newCA(t)
		f.secure(ca, certs.Identified)
		var open atomic.Int32
		dial := f.net.Dialer("app")
		c := f.own(rpcclient.WithTLS(certFiles(t, appLeaf(t, ca, 0), ca)), rpcclient.InOrder(),
			rpcclient.WithDialer(func(ctx context.Context, network, address string) (net.Conn, error) {
				conn, err := dial(ctx, network, address)
				if err != nil {
					return nil, err
				}
				open.Add(1)
				return &watched{Conn: conn, open: &open}, nil
			}))
		verify(t, c)
		rest(20 * time.Second)
		if open.Load() != 1 {
			t.Fatalf("%d connections", open.Load())
		}
		f.nodes[0].hang()
		rest(12 * time.Second)
		if open.Load() != 0 {
			t.Errorf("%d connections are still open", open.Load())
		}
		f.nodes[0].resume()
		verify(t, c)
	})
}

func TestAHangingTLSHandshakeIsUnavailable(t *testing.T) {
	withNodes(t, 1, func(t *testing.T, f *testCluster) {
		ca := newCA(t)
		f.nodes[0].kill()
		l, err := f.net.Listen("n1:7400")
		must(t, err)
		t.Cleanup(func() { l.Close() })
		c := f.own(rpcclient.WithTLS(certFiles(t, nil, ca)), rpcclient.InOrder())
		begun := time.Now()
		err = methods["Rotate"](t.Context(), c)
		if took := time.Since(begun); !errors.Is(err, rpcclient.ErrUnavailable) || !strings.Contains(err.Error(), "timeout during the TLS handshake") || took > 6*time.Second {
			t.Errorf("after %v: %v", took, err)
		}
	})
}

func TestOptionsThatContradictTLSAreReported(t *testing.T) {
	ca := newCA(t)
	good := certFiles(t, appLeaf(t, ca, 0), ca)
	for _, c := range []struct {
		addrs []string
		opts  []rpcclient.Option
		told  []string
	}{
		{[]string{"n1", "http://n2:7400", "http://127.0.0.1:7400"}, []rpcclient.Option{rpcclient.WithTLS(good)}, []string{
			`address "http://n2:7400" is plain HTTP, and TLS was asked for`, `address "http://127.0.0.1:7400" is plain HTTP`,
		}},
		{[]string{"http://n1"}, []rpcclient.Option{rpcclient.WithTLS(rpcclient.TLSFiles{Certificate: "x"})}, []string{
			`address "http://n1"`, "TLS: no CA: name the file",
		}},
		{[]string{"n1"}, []rpcclient.Option{rpcclient.WithTLS(rpcclient.TLSFiles{CA: "/no/such/file"})}, []string{"TLS: ", "open /no/such/file: no such file"}},
	} {
		_, err := rpcclient.New(c.addrs, c.opts...)
		for _, told := range c.told {
			if err == nil || !strings.Contains(err.Error(), told) {
				t.Errorf("%v, want %q", err, told)
			}
		}
	}
	c, err := rpcclient.New([]string{"n1", "n2:7401", "[::1]:7400", "https://n3"}, rpcclient.WithTLS(good))
	must(t, err)
	defer c.Close()
	if got := c.Addresses(); !slices.Equal(got, []string{"https://n1:7400", "https://n2:7401", "https://[::1]:7400", "https://n3"}) {
		t.Error(got)
	}
}

func TestACallWaitsForANodeThatClosesItsConnection(t *testing.T) {
	for _, test := range []struct {
		method       string
		tls, headers bool // with TLS, a GOAWAY comes first
		want         error
	}{
		{"Revoke", true, false, nil},
		{"Revoke", true, true, nil},
		{"Verify", true, true, nil},
		{"Verify", false, true, nil},
		{"Rotate", true, true, rpcclient.ErrOutcomeUnknown},
		{"Rotate", false, true, rpcclient.ErrOutcomeUnknown},
	} {
		withNodes(t, 1, func(t *testing.T, f *testCluster) {
			var hold atomic.Bool
			f.intercept = func(w http.ResponseWriter, r *http.Request) bool {
				if !strings.HasSuffix(r.URL.Path, test.method) || !hold.Swap(false) {
					return false
				}
				_, _ = io.Copy(io.Discard, r.Body)
				if test.headers {
					w.Header().Set("Content-Type", "application/proto")
					w.Header().Set("Keyquorum-Request-Id", "r1")
					_ = http.NewResponseController(w).Flush()
				}
				<-r.Context().Done()
				return true
			}
			var opts []rpcclient.Option
			if test.tls {
				ca := newCA(t)
				f.secure(ca, certs.Anyone)
				opts = append(opts, rpcclient.WithTLS(certFiles(t, nil, ca)))
			}
			c, n := f.own(opts...), f.nodes[0]
			verify(t, c)
			hold.Store(true)
			var all sync.WaitGroup
			defer all.Wait()
			all.Go(func() {
				if err := methods[test.method](t.Context(), c); !errors.Is(err, test.want) {
					t.Errorf("%+v: %v", test, err)
				}
			})
			rest(20 * time.Millisecond)
			ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
			defer cancel()
			if n.server.Shutdown(ctx) == nil {
				t.Errorf("%+v: the node has not held the call", test)
			}
			_ = n.server.Close()
			rest(3 * time.Second)
			n.start()
		})
	}
}
