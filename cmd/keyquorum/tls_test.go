//go:build unix

package main

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"

	"github.com/keyquorum/keyquorum/internal/certs"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

const (
	testToken      = "kq_7_dGhlIHNlY3JldA"
	anotherToken   = "kq_8_YW5vdGhlciBvbmU"
	needsAnAPIName = "who is calling?"
)

// testCA is a test's own CA, with the certificates of a node at 127.0.0.1 and of a client.
type testCA struct {
	dir string
	sh  *shell
}

func newTestCA(t *testing.T) *testCA {
	t.Helper()
	o := &testCA{dir: filepath.Join(t.TempDir(), "ca"), sh: &shell{t: t}}
	newCA(t, o.dir)
	o.sh.must(0, "cert", "n1", "--ca", o.dir, "--host", "127.0.0.1")
	o.sh.must(0, "cert", "ops", "--ca", o.dir, "--role", "operator,issuer")
	return o
}

func (o *testCA) path(name string) string { return filepath.Join(o.dir, name) }

// flags returns the flags to trust the CA and to send the client's certificate.
func (o *testCA) flags() []string {
	return []string{"--tls-ca", o.path("ca.crt"), "--tls-cert", o.path("ops.crt"), "--tls-key", o.path("ops.key")}
}

// serveTLS runs a handler on loopback with the node's certificate, and returns its address without a scheme.
func (o *testCA) serveTLS(t *testing.T, who certs.Callers, handler http.Handler) string {
	t.Helper()
	return o.serveAs(t, "n1", who, handler)
}

// serveAs is like serveTLS, with the certificate of the node with that name.
func (o *testCA) serveAs(t *testing.T, name string, who certs.Callers, handler http.Handler) string {
	t.Helper()
	source, err := certs.Open(certs.Files{CA: o.path("ca.crt"), Certificate: o.path(name + ".crt"), Key: o.path(name + ".key")}, certs.Options{})
	if err != nil {
		t.Fatal(err)
	}
	config := source.Server(who)
	config.NextProtos = []string{"h2", "http/1.1"}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: handler, ErrorLog: slog.NewLogLogger(slog.DiscardHandler, 0)}
	go server.Serve(tls.NewListener(listener, config))
	t.Cleanup(func() { server.Close() })
	return listener.Addr().String()
}

// requires refuses requests that do not have the token.
func requires(token string, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") == "Bearer "+token {
			next.ServeHTTP(w, r)
			return
		}
		_ = connect.NewErrorWriter().Write(w, r, connect.NewError(connect.CodeUnauthenticated, errors.New(needsAnAPIName)))
	})
}

func TestCommandsSpeakTLS(t *testing.T) {
	o := newTestCA(t)
	address := o.serveTLS(t, certs.Identified, (&fakeNode{}).handler())
	for _, addr := range []string{address, "https://" + address} {
		at(t, addr).must(0, append([]string{"issue", "alice"}, o.flags()...)...)
	}
	sh := at(t, address)
	file := settingsIn(t, fmt.Sprintf("tls-ca: %s\ntls-cert: %s\ntls-key: %s\n", o.path("ca.crt"), o.path("ops.crt"), o.path("ops.key")))
	sh.must(0, "rotate", "alice", "--config", file)
	for name, path := range map[string]string{"CA": "ca.crt", "CERT": "ops.crt", "KEY": "ops.key"} {
		sh.env["KEYQUORUM_TLS_"+name] = o.path(path)
	}
	sh.must(0, "rotate", "alice")
	wants(t, at(t, address).must(3, "rotate", "alice").errors, "unavailable: the node speaks TLS")
	wants(t, at(t, address).must(3, "rotate", "alice", "--tls-ca", o.path("ca.crt")).errors, "the node requires a client certificate")
	other := newTestCA(t)
	wants(t, at(t, address).must(3, append([]string{"rotate", "alice"}, other.flags()...)...).errors,
		"unavailable: the node's certificate is not accepted: no CA in "+other.path("ca.crt"))
	plain := strings.TrimPrefix((&fakeNode{}).serve(t), "http://")
	wants(t, at(t, plain).must(3, append([]string{"rotate", "alice"}, o.flags()...)...).errors, "the node speaks plain HTTP")
}

// The message begins with the reason, whichever address was tried last. It also names a next step that helps.
func TestEachConnectionErrorNamesTheNextStep(t *testing.T) {
	unavailable := func(reason v1.Unavailable_Reason) string {
		return (&fakeNode{fail: refusal(connect.CodeUnavailable, "why", &v1.Unavailable{Reason: reason})}).serve(t)
	}
	fails := func(code connect.Code, details ...proto.Message) string {
		return (&fakeNode{fail: refusal(code, "why", details...)}).serve(t)
	}
	o, other := newTestCA(t), newTestCA(t)
	o.sh.must(0, "cert", "n2", "--ca", o.dir, "--host", "n2.example")
	secured := o.serveTLS(t, certs.Anyone, (&fakeNode{}).handler())
	elsewhere := o.serveAs(t, "n2", certs.Anyone, (&fakeNode{}).handler())
	picky := o.serveTLS(t, certs.Identified, (&fakeNode{}).handler())
	plain := strings.TrimPrefix((&fakeNode{}).serve(t), "http://")
	ca := []string{"--tls-ca", o.path("ca.crt")}
	for name, c := range map[string]struct {
		address string
		flags   []string
		first   string // the beginning of the message
		next    string
	}{
		"no leader":           {unavailable(v1.Unavailable_NO_LEADER), nil, "unavailable: why", "try again in a few seconds: a leader is being elected"},
		"no quorum":           {unavailable(v1.Unavailable_CUT_OFF), nil, "unavailable: why", `start the members that are down, which "keyquorum status" shows`},
		"busy":                {unavailable(v1.Unavailable_BUSY), nil, "unavailable: why", "try again in a moment"},
		"token ahead":         {unavailable(v1.Unavailable_TOKEN_AHEAD), nil, "unavailable: why", "try again, or try another node with --addr"},
		"refused by one node": {unavailable(v1.Unavailable_UNSPECIFIED), nil, "unavailable: why", ""}, // for example a removal that would cost the quorum

		"nobody there":                         {nobody(), nil, "unavailable: dial tcp", "check that a node runs at that address"},
		"a node with TLS, a client without":    {secured, nil, "unavailable: the node speaks TLS", "set --tls-ca to that CA"},
		"a node without TLS, a client with it": {plain, ca, "unavailable: the node speaks plain HTTP", ""},
		"another host's":                       {elsewhere, ca, "unavailable: the node's certificate is not accepted: it is not for 127.0.0.1", "use a host name in --addr that the node's certificate has"},
		"another CA's":                         {secured, []string{"--tls-ca", other.path("ca.crt")}, "unavailable: the node's certificate is not accepted", "set --tls-ca to the CA that signed"},
		"no client certificate":                {picky, ca, "unavailable: the node requires a client certificate", "not the one for Raft"}, // a node does not require one for requests
		"the port for Raft":                    {o.serveTLS(t, certs.NodesOnly, nil), o.flags(), "unavailable: the node does not accept", "not the one for Raft"},
		"the port for gossip":                  {hangsUp(t), ca, "unavailable: ", "not the one for Raft or gossip"},

		"limit":    {fails(connect.CodeResourceExhausted), nil, "limit reached: why", ""},
		"invalid":  {fails(connect.CodeInvalidArgument), nil, "invalid argument: why", ""},
		"role":     {fails(connect.CodePermissionDenied), nil, "permission denied: why", ""},
		"unknown":  {fails(connect.CodeNotFound), nil, "not found: why", ""},
		"conflict": {fails(connect.CodeAborted), nil, "conflict: why", `another change came first: see "keyquorum sessions USER"`},
		"stranger": {fails(connect.CodeUnauthenticated), nil, "unauthenticated: why", "authenticate with"},
		"old node": {fails(connect.CodeUnimplemented), nil, "unimplemented: why", "check that --addr names a Keyquorum node"},
		"broken":   {fails(connect.CodeInternal), nil, "internal error: why", "the node's log has details"},
		"late":     {fails(connect.CodeDeadlineExceeded), nil, "out of time: ", "allow more time with --timeout"},
	} {
		for _, addresses := range []string{c.address, c.address + "," + nobody()} {
			sh := at(t, addresses)
			told := sh.run(append([]string{"issue", "alice"}, c.flags...)...).errors
			if c.address != addresses && !strings.Contains(c.first, "why") {
				continue // no node answered: either error may come first
			}
			if !strings.HasPrefix(told, "keyquorum issue: "+c.first) {
				t.Errorf("%s: %q does not begin with %q", name, told, c.first)
			}
			_, next, found := strings.Cut(told, "next ")
			if found != (c.next != "") || !strings.Contains(next, c.next) {
				t.Errorf("%s: %q, want the next step %q", name, told, c.next)
			}
		}
	}
}

// hangsUp returns the address of a server that closes each connection after it has read the first bytes, as the gossip port does.
func hangsUp(t *testing.T) string {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { listener.Close() })
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			_, _ = conn.Read(make([]byte, 1<<16))
			conn.Close()
		}
	}()
	return listener.Addr().String()
}

func TestCommandsSendAnAPIToken(t *testing.T) {
	o := newTestCA(t)
	address := o.serveTLS(t, certs.Anyone, requires(testToken, (&fakeNode{}).handler()))
	path := filepath.Join(t.TempDir(), "token")
	if err := os.WriteFile(path, []byte(testToken+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	sh := at(t, address)
	sh.env["KEYQUORUM_TLS_CA"] = o.path("ca.crt")
	sh.must(0, "issue", "alice", "--api-token-file", path)
	r := sh.must(1, "issue", "alice")
	wants(t, r.errors, "unauthenticated: "+needsAnAPIName, "authenticate with --tls-cert and --tls-key, or with --api-token-file")
	sh.env["KEYQUORUM_API_TOKEN"] = testToken
	sh.must(0, "issue", "alice")
	sh.env["KEYQUORUM_API_TOKEN"] = anotherToken
	r = sh.must(1, "issue", "alice", "--json")
	if strings.Contains(r.errors+r.out, anotherToken) {
		t.Errorf("the output has the API token: %+v", r)
	}
	for _, line := range []string{"issue --help", "completion bash"} {
		if out := sh.must(0, strings.Fields(line)...).out; strings.Contains(out, anotherToken) || strings.Contains(out, "--api-token ") {
			t.Errorf("%s: %s", line, out)
		}
	}
	wants(t, sh.must(2, "issue", "alice", "--api-token=x").errors, "unknown flag --api-token")
	wants(t, sh.must(2, "issue", "alice", "--config", settingsIn(t, "api-token: x\n")).errors, "api-token: there is no such setting")
}

func TestAllErrorsOfCredentialsAreReportedAtOnce(t *testing.T) {
	o := newTestCA(t)
	open := filepath.Join(t.TempDir(), "token")
	if err := os.WriteFile(open, []byte(testToken), 0o644); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		line  string
		token string
		told  []string
	}{
		{"issue alice --tls-cert x --ttl 5", "", []string{"--tls-ca: is required with --tls-cert", "--tls-cert and --tls-key must be used together", `--ttl: "5" is not a duration`}},
		{"rotate alice --tls-key x --tls-ca y", "", []string{"--tls-cert and --tls-key must be used together"}},
		{"health --tls-key x --tls-ca y", "", []string{"--tls-cert and --tls-key must be used together"}},
		{"health --tls-ca /no/such/file", "", []string{"TLS: ", "/no/such/file"}},
		{"init --wait=-1s --tls-ca /no/such/file", "", []string{"--wait: \"-1s\" is too short", "TLS: ", "/no/such/file"}},
		{"settings x=1 --tls-ca /no/such/file", "", []string{"x: is not a setting", "/no/such/file"}},
		{"status --tls-ca /no/such/file --api-token-file " + open, "", []string{"TLS: ", "/no/such/file", "API token: " + open + " has mode 0644"}},
		{"verify x --api-token-file " + open, testToken, []string{"KEYQUORUM_API_TOKEN: cannot be used together with --api-token-file"}},
		{"verify x", "not a token", []string{"API token: it is not of the form"}},
		{"verify x --addr n1:7400,127.0.0.1", testToken, []string{`address "n1:7400" is plain HTTP on another machine`}},
		{"verify x --addr http://n1 --tls-ca " + o.path("ca.crt"), "", []string{`address "http://n1" is plain HTTP, and TLS was asked for`}},
	} {
		sh := &shell{t: t, env: map[string]string{"KEYQUORUM_API_TOKEN": c.token}}
		r := sh.must(2, strings.Fields(c.line)...)
		wants(t, r.errors, c.told...)
		if strings.Contains(r.errors, testToken) || strings.Contains(r.errors, "not a token\n") {
			t.Errorf("the error has the API token: %s", r.errors)
		}
	}
}

// Each member is asked with TLS, and with the same certificate or API token as the first.
func TestClusterStatusAsksMembersAsTheSameCaller(t *testing.T) {
	o := newTestCA(t)
	first, second := &fakeNode{}, &fakeNode{}
	a := o.serveTLS(t, certs.Anyone, requires(testToken, first.handler()))
	b := o.serveTLS(t, certs.Anyone, requires(testToken, second.handler()))
	one := &v1.Member{NodeId: "id-1", Name: "n1", RpcAddress: a, Role: v1.Member_VOTER}
	two := &v1.Member{NodeId: "id-2", Name: "n2", RpcAddress: b, Role: v1.Member_VOTER}
	first.status = &v1.StatusResponse{Node: one, Ready: true, Members: []*v1.Member{one, two}}
	second.status = &v1.StatusResponse{Node: two, NotReadyBecause: "it says so itself", Members: []*v1.Member{one, two}}
	sh := at(t, a)
	sh.env["KEYQUORUM_API_TOKEN"] = testToken
	out := sh.must(1, "status", "--tls-ca", o.path("ca.crt")).out
	wants(t, out, "n2 is not ready: it says so itself")
	if strings.Contains(out, "no answer") {
		t.Error(out)
	}
}

func TestHealthOfANodeThatSpeaksTLS(t *testing.T) {
	o := newTestCA(t)
	probes := http.NewServeMux()
	var mu sync.Mutex
	var carried string
	probes.HandleFunc("GET /readyz", func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		carried += r.Header.Get("Authorization")
		_, _ = io.WriteString(w, "ok\n")
	})
	secured := o.serveTLS(t, certs.Anyone, probes)
	plain := httptest.NewServer(probes)
	t.Cleanup(plain.Close)
	ca := []string{"--tls-ca", o.path("ca.crt")}
	health := func(code int, addr string, flags ...string) result {
		sh := at(t, addr)
		sh.env["KEYQUORUM_API_TOKEN"] = testToken
		return sh.must(code, append([]string{"health"}, flags...)...)
	}
	wants(t, health(0, secured, ca...).out, "ok")
	wants(t, health(0, "https://"+secured, o.flags()...).out, "ok")
	wants(t, health(0, plain.URL, ca...).out, "ok") // if the probes have a separate address
	wants(t, health(0, strings.TrimPrefix(plain.URL, "http://")).out, "ok")
	wants(t, health(3, strings.TrimPrefix(plain.URL, "http://"), ca...).errors, "the node speaks plain HTTP")
	wants(t, health(3, secured).errors, "speaks TLS: set --tls-ca")
	wants(t, health(3, secured, "--tls-ca", newTestCA(t).path("ca.crt")).errors, "no CA in ")
	other := newTestCA(t)
	wants(t, health(3, secured, "--tls-ca", o.path("ca.crt"), "--tls-cert", other.path("ops.crt"), "--tls-key", other.path("ops.key")).errors,
		"the node does not accept this side's certificate")
	mu.Lock()
	defer mu.Unlock()
	if carried != "" {
		t.Errorf("a probe was sent %q", carried)
	}
}
