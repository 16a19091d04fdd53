package main

import (
	"bufio"
	"bytes"
	"context"
	"encoding/base64"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/certs/certstest"
	"github.com/keyquorum/keyquorum/internal/seal"
	"github.com/keyquorum/keyquorum/internal/server"
	"github.com/keyquorum/keyquorum/node"
	"github.com/keyquorum/keyquorum/rpc"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/test/memnet"
)

func TestARequestThatNeverEndsIsCutOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New()
		listener, err := network.Listen("app:80")
		if err != nil {
			t.Fatal(err)
		}
		ctx, stop := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() { ended <- serve(ctx, listener, http.NotFoundHandler()) }()
		for what, text := range map[string]string{
			"nothing": "", "half a header": "GET / HTTP/1.1\r\nHost: a", "half a body": "POST / HTTP/1.1\r\nHost: app\r\nContent-Length: 9\r\n\r\nx",
		} {
			c, err := network.Dialer("slow")(t.Context(), "tcp", "app:80")
			if err != nil {
				t.Fatal(err)
			}
			began := time.Now()
			_, _ = io.WriteString(c, text)
			if _, err := io.Copy(io.Discard, c); err != nil || time.Since(began) > 11*time.Second {
				t.Errorf("%s: %v after %v", what, err, time.Since(began))
			}
			_ = c.Close()
		}
		stop()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
}

func TestTheServiceEndsWhenItsRequestsAreAnswered(t *testing.T) {
	t.Parallel()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	entered, answered := make(chan struct{}), make(chan struct{})
	ended := make(chan error, 1)
	go func() {
		ended <- serve(ctx, listener, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			close(entered)
			<-answered
			_, _ = io.WriteString(w, "done")
		}))
	}()
	got := make(chan string, 1)
	go func() { got <- bodyAt("http://" + listener.Addr().String()) }()
	<-entered
	stop()
	for err == nil { // until nobody new is let in
		var c net.Conn
		if c, err = net.Dial("tcp", listener.Addr().String()); err == nil {
			c.Close()
		}
	}
	close(answered)
	if body := <-got; body != "done" {
		t.Errorf("the request in flight got %q", body)
	}
	if err := <-ended; err != nil {
		t.Error(err)
	}
}

// bodyAt returns what is at a URL, or the error.
func bodyAt(address string) string {
	res, err := http.Get(address)
	if err != nil {
		return err.Error()
	}
	defer res.Body.Close()
	body, _ := io.ReadAll(res.Body)
	return string(body)
}

// If the cluster does not answer, the page says so before the server closes the connection.
func TestALogOutWithoutAnAnswerIsReported(t *testing.T) {
	demoUsers()
	synctest.Test(t, func(t *testing.T) {
		hangs := func(r *http.Request) (*http.Response, error) {
			if !strings.HasSuffix(r.URL.Path, "/Verify") {
				<-r.Context().Done()
				return nil, r.Context().Err()
			}
			body, err := proto.Marshal(&v1.VerifyResponse{Valid: true, User: new("ada"), Session: new("phone")})
			header := http.Header{"Content-Type": {"application/proto"}}
			return &http.Response{StatusCode: http.StatusOK, Header: header, Body: io.NopCloser(bytes.NewReader(body)), Request: r}, err
		}
		a, err := newApp(client.Config{WrapTransport: func(http.RoundTripper) http.RoundTripper { return roundTrip(hangs) }},
			demoUsers(), slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		defer a.kq.Close()
		network := memnet.New()
		listener, err := network.Listen("app:80")
		if err != nil {
			t.Fatal(err)
		}
		ctx, stop := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() { ended <- serve(ctx, listener, a.handler()) }()
		transport := &http.Transport{DialContext: network.Dialer("browser")}
		b := &browser{t, &http.Client{Transport: transport}, chrome}
		cookie := client.DefaultCookieName + "=h." + base64.RawURLEncoding.EncodeToString([]byte(`{"sub":"ada"}`)) + ".s"
		if got := b.logOut("http://app:80", everywhere, "Cookie", cookie); got.StatusCode != http.StatusServiceUnavailable {
			t.Errorf("%s\n%s", got.Status, got.body)
		}
		transport.CloseIdleConnections()
		stop()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
}

// secureNode starts a cluster of one node with TLS. It returns the node's address, the CA's file, and one with an API token that has
// the rights of README.md.
func secureNode(t *testing.T) (address, ca, token string) {
	t.Helper()
	keyring, err := seal.NewKeyring()
	if err != nil {
		t.Fatal(err)
	}
	files := certstest.New(t).Node(t, "n1", "127.0.0.1")
	m, err := server.Open(server.Config{
		Settings: server.Settings{
			DataDir: t.TempDir(), TLSCert: files.Certificate, TLSKey: files.Key, TLSCA: files.CA,
			Listen: "127.0.0.1:0", RaftListen: "127.0.0.1:0", GossipListen: "127.0.0.1:0", Settings: node.Settings{Name: "n1"},
		},
		Node: node.Config{Keyring: keyring, Logger: slog.New(slog.DiscardHandler)},
	})
	if err != nil {
		t.Fatal(err)
	}
	runUntilTheEnd(t, m.Run)
	operator := rpc.WithOrigin(t.Context(), fsm.Origin{Actor: "test"})
	if _, err := m.Services.Cluster.Init(operator, &v1.InitRequest{}); err != nil {
		t.Fatal(err)
	}
	created, err := m.Services.Access.CreateAPIToken(operator, &v1.CreateAPITokenRequest{
		Roles:        []v1.APIToken_Role{v1.APIToken_ISSUER, v1.APIToken_REVOKER, v1.APIToken_VERIFIER, v1.APIToken_VIEWER},
		NeverExpires: true,
		Limits: &v1.APIToken_Limits{
			Users: []string{"ada", "bob"}, Audiences: []string{audience},
			MaxTtl: durationpb.New(15 * time.Minute), MaxSession: durationpb.New(720 * time.Hour),
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	token = filepath.Join(t.TempDir(), "token")
	if err := os.WriteFile(token, []byte(created.GetToken()), 0o600); err != nil {
		t.Fatal(err)
	}
	return m.RPCAddress, files.CA, token
}

// runUntilTheEnd runs a function until the end of the test. The function must succeed.
func runUntilTheEnd(t *testing.T, run func(context.Context) error) {
	t.Helper()
	ctx, stop := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- run(ctx) }()
	t.Cleanup(func() {
		stop()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
}

// As README.md starts it.
func TestTheServiceWorksOverTLS(t *testing.T) {
	t.Parallel()
	node, ca, token := secureNode(t)
	out, shown := io.Pipe()
	runUntilTheEnd(t, func(ctx context.Context) error {
		return run(ctx, "127.0.0.1:0", client.Config{Addrs: []string{node}, CAFile: ca, APITokenFile: token}, shown, io.Discard)
	})
	var app, password string
	if _, err := fmt.Fscanf(bufio.NewReader(out), "%s\nLog in as ada with the password %12s", &app, &password); err != nil {
		t.Fatal(err)
	}
	target, err := url.Parse(app)
	if err != nil {
		t.Fatal(err)
	}
	proxy := httptest.NewTLSServer(httputil.NewSingleHostReverseProxy(target))
	defer proxy.Close()
	app = proxy.URL
	b := newBrowser(t, chrome)
	b.mustLogIn(app, "ada", password)
	if got := b.logOut(app, everywhere); !strings.Contains(got.body, "You are logged out.") {
		t.Errorf("log out: %s\n%s", got.Status, got.body)
	}
}

func TestWhatIsWrongWithTheSettingsIsNamed(t *testing.T) {
	t.Parallel()
	for setting, args := range map[string][2]string{
		"KEYQUORUM_": {"127.0.0.1:0", "127.0.0.1:7400,ftp://x"},
		"--listen":   {"nowhere", "127.0.0.1:7400"},
	} {
		err := run(t.Context(), args[0], client.Config{Addrs: []string{args[1]}}, io.Discard, io.Discard)
		if err == nil || !strings.Contains(err.Error(), setting) {
			t.Errorf("%s: %v", setting, err)
		}
	}
}
