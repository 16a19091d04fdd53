package rpc_test

import (
	"context"
	"crypto/tls"
	"io"
	"maps"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"connectrpc.com/connect"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/certs"
	"github.com/keyquorum/keyquorum/internal/certs/certstest"
	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/internal/identity"
	"github.com/keyquorum/keyquorum/internal/secret"
	"github.com/keyquorum/keyquorum/internal/testkit"
	"github.com/keyquorum/keyquorum/internal/token"
	"github.com/keyquorum/keyquorum/rpc"
	peerv1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/peer/v1"
	"github.com/keyquorum/keyquorum/rpc/gen/keyquorum/peer/v1/peerv1connect"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// whoMay is the table of docs/operating/access.md.
var whoMay = map[string]string{
	"keyquorum.v1.TokenService/Issue":                "issuer",
	"keyquorum.v1.TokenService/Verify":               "verifier",
	"keyquorum.v1.TokenService/VerifyBatch":          "verifier",
	"keyquorum.v1.TokenService/Revoke":               "revoker operator",
	"keyquorum.v1.SessionService/Rotate":             "revoker operator",
	"keyquorum.v1.TokenService/Sessions":             "viewer operator",
	"keyquorum.v1.LeaseService/Follow":               "verifier",
	"keyquorum.v1.SessionService/List":               "operator",
	"keyquorum.v1.SessionService/RevokeEverybody":    "operator",
	"keyquorum.v1.LoginService/Login":                "issuer",
	"keyquorum.v1.LoginService/Refresh":              "refresher issuer",
	"keyquorum.v1.LoginService/Adopt":                "issuer",
	"keyquorum.v1.LoginService/SetClaims":            "issuer",
	"keyquorum.v1.LoginService/RevokeOthers":         "revoker operator",
	"keyquorum.v1.OrderService/Next":                 "issuer operator",
	"keyquorum.v1.OrderService/NextForLogin":         "issuer",
	"keyquorum.v1.ClusterService/Init":               "operator node",
	"keyquorum.v1.ClusterService/Status":             "operator",
	"keyquorum.v1.ClusterService/Members":            "verifier issuer refresher revoker viewer operator auditor node",
	"keyquorum.v1.CallService/Stream":                "verifier issuer refresher revoker viewer operator auditor node",
	"keyquorum.v1.ClusterService/Remove":             "operator",
	"keyquorum.v1.ClusterService/TransferLeadership": "operator",
	"keyquorum.v1.UpgradeService/Upgrade":            "operator",
	"keyquorum.v1.RecoveryService/Recover":           "operator node",
	"keyquorum.v1.ClusterService/SetTime":            "operator",
	"keyquorum.v1.SettingsService/GetSettings":       "operator",
	"keyquorum.v1.SettingsService/UpdateSettings":    "operator",
	"keyquorum.v1.KeyringService/KeyringStatus":      "operator",
	"keyquorum.v1.KeyringService/RetireMasterKey":    "operator",
	"keyquorum.v1.InspectService/Activity":           "operator auditor",
	"keyquorum.v1.InspectService/UserSessions":       "viewer operator",
	"keyquorum.v1.AuditService/List":                 "auditor",
	"keyquorum.v1.AuditService/Head":                 "auditor",
	"keyquorum.v1.AuditSearchService/Search":         "auditor",
	"keyquorum.peer.v1.AuditService/AuditRecords":    "node",
	"keyquorum.v1.AccessService/CreateAPIToken":      "operator",
	"keyquorum.v1.DeviceService/Register":            "issuer refresher",
	"keyquorum.v1.DeviceService/Challenge":           "verifier issuer refresher revoker operator",
	"keyquorum.v1.DeviceService/RefreshBound":        "issuer refresher",
	"keyquorum.v1.ScreenService/AwaitEnds":           "verifier issuer refresher revoker operator",
	"keyquorum.v1.ScreenService/Screen":              "verifier issuer refresher revoker operator",
	"keyquorum.v1.WatchService/Alive":                "verifier",
	"keyquorum.v1.BackupService/CreateBackup":        "operator",
	"keyquorum.v1.AccessService/ListAPITokens":       "operator",
	"keyquorum.v1.AccessService/RevokeAPIToken":      "operator",
	"keyquorum.peer.v1.ClockService/Clock":           "node",
	"keyquorum.peer.v1.MembershipService/NodeStatus": "node",
	"keyquorum.peer.v1.FreshnessService/Tick":        "node",
	"keyquorum.peer.v1.FreshnessService/Applied":     "node",
	"keyquorum.peer.v1.MembershipService/Challenge":  "node",
	"keyquorum.peer.v1.MembershipService/Join":       "node",
}

var callerRoles = []identity.Role{
	identity.Verifier, identity.Issuer, identity.Refresher, identity.Revoker, identity.Viewer,
	identity.Operator, identity.Auditor,
}

// secured is a server with access control over a fake node. Its API tokens are "token-ROLE".
type secured struct {
	*server
	ca   *certstest.CA
	host string
}

func secureServer(t *testing.T, change ...func(*rpc.Config)) *secured {
	t.Helper()
	s := &secured{server: &server{node: &fakeNode{}, logs: new(testkit.Log)}, ca: certstest.New(t)}
	s.node.bearers = make(map[string]rpc.Bearer)
	for _, role := range callerRoles {
		s.node.bearers["token-"+string(role)] = rpc.Bearer{ID: string(role), Roles: []identity.Role{role}}
	}
	s.reg = prometheus.NewRegistry()
	cfg := s.node.config()
	cfg.Logger, cfg.Bearer, cfg.Registry = s.log(), s.node.bearer, s.reg
	for _, do := range change {
		do(&cfg)
	}
	srv := rpc.NewServer(rpc.NewHandler(cfg), rpc.ServerConfig{Logger: s.log()})
	srv.TLSConfig = certstest.Open(t, s.ca.Node(t, "n1", "127.0.0.1")).Server(certs.Anyone)
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan struct{})
	go func() { defer close(done); _ = srv.ServeTLS(l, "", "") }()
	t.Cleanup(func() { _ = srv.Close(); <-done })
	s.host = l.Addr().String()
	s.url = "https://" + s.host
	return s
}

// as returns an HTTP client that sends the certificate in the files, and none if files has no certificate.
func (s *secured) as(t *testing.T, files certs.Files) *http.Client {
	t.Helper()
	cfg := certstest.Open(t, s.ca.Client(t, "nobody", identity.Auditor)).Client("127.0.0.1")
	if files.Certificate == "" {
		cfg.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return new(tls.Certificate), nil }
	} else {
		cfg = certstest.Open(t, files).Client("127.0.0.1")
	}
	transport := &http.Transport{TLSClientConfig: cfg, ForceAttemptHTTP2: true}
	t.Cleanup(transport.CloseIdleConnections)
	return &http.Client{Transport: transport, Timeout: 10 * time.Second}
}

// post calls a procedure with an empty request, and returns the answer's status and body.
func (s *secured) post(t *testing.T, h *http.Client, procedure, bearer string) (status int, body string) {
	t.Helper()
	return s.send(t, h, procedure, bearer, "{}")
}

// send is like post, with a request body.
func (s *secured) send(t *testing.T, h *http.Client, procedure, bearer, request string) (status int, body string) {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, s.url+"/"+procedure, strings.NewReader(request))
	if err != nil {
		t.Fatal(err)
	}
	req.Header.Set("Content-Type", "application/json")
	if bearer != "" {
		req.Header.Set("Authorization", "Bearer "+bearer)
	}
	res, err := h.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	if err != nil {
		t.Fatal(err)
	}
	if (res.StatusCode == http.StatusUnauthorized) != (res.Header.Get("WWW-Authenticate") != "") {
		t.Errorf("%s: status %d with WWW-Authenticate %q", procedure, res.StatusCode, res.Header.Get("WWW-Authenticate"))
	}
	return res.StatusCode, string(text)
}

func TestEachRPCIsOnlyForTheRolesInItsRow(t *testing.T) {
	s := secureServer(t)
	for path := range rpc.Methods {
		if _, ok := whoMay[path[1:]]; !ok {
			t.Errorf("%s needs a row in whoMay in rpc/access_test.go", path)
		}
	}
	nobody := s.as(t, certs.Files{})
	shown := map[string]*http.Client{"node": s.as(t, s.ca.Node(t, "n2", "127.0.0.1"))}
	for _, role := range callerRoles {
		shown[string(role)] = s.as(t, s.ca.Client(t, "caller", role))
	}
	for procedure, row := range whoMay {
		if status, _ := s.post(t, nobody, procedure, ""); status != http.StatusUnauthorized {
			t.Errorf("%s without credentials: status %d", procedure, status)
		}
		if status, _ := s.post(t, nobody, procedure, "token-none"); status != http.StatusUnauthorized {
			t.Errorf("%s for an unknown token: status %d", procedure, status)
		}
		for role, h := range shown {
			may := slices.Contains(strings.Fields(row), role)
			want := func(by string, status int, body string) {
				t.Helper()
				denied := strings.Contains(body, "permission_denied")
				if status == http.StatusUnauthorized || denied == may {
					t.Errorf("%s for %s by %s: status %d, %s", procedure, role, by, status, body)
				}
			}
			status, body := s.post(t, h, procedure, "")
			want("certificate", status, body)
			if role != "node" {
				status, body = s.post(t, nobody, procedure, "token-"+role)
				want("token", status, body)
			}
		}
	}
}

// tokenOf returns a token of a user, signed with some key.
func tokenOf(user string) string {
	now := time.Unix(1_800_000_000, 0)
	key, err := secret.Own(make([]byte, secret.KeySize))
	if err != nil {
		panic(err)
	}
	signed, err := token.Sign(token.Spec{
		Issuer: "i", Subject: user, ID: token.NewID(), KeyID: fsm.KeyID{Revision: 1, Random: 1}.String(), IssuedAt: now, ExpiresAt: now.Add(time.Hour),
	}, key)
	if err != nil {
		panic(err)
	}
	return signed
}

// An API token can only be used within its limits. Limits do not apply to Verify.
func TestAnAPITokenHasLimits(t *testing.T) {
	const (
		issue, revoke    = "keyquorum.v1.TokenService/Issue", "keyquorum.v1.TokenService/Revoke"
		rotate, sessions = "keyquorum.v1.SessionService/Rotate", "keyquorum.v1.TokenService/Sessions"
		verify           = "keyquorum.v1.TokenService/Verify"
	)
	users := fsm.Limits{Users: []string{"ada", "*"}, UserPrefixes: []string{"customer:"}}
	shop := fsm.Limits{Audiences: []string{"shop", "till"}}
	short := fsm.Limits{MaxTTL: 15 * time.Minute}
	s := secureServer(t)
	nobody := s.as(t, certs.Files{})
	for _, c := range []struct {
		limits    fsm.Limits
		procedure string
		request   string
		refused   string // part of the refusal; empty if the request is allowed
	}{
		{fsm.Limits{}, issue, `{"user":"bob","audience":["x"],"ttl":"3600s"}`, ""},
		{users, issue, `{"user":"ada"}`, ""},
		{users, issue, `{"user":"*","audience":["x"],"ttl":"3600s"}`, ""},
		{users, issue, `{"user":"customer:"}`, ""},
		{users, issue, `{"user":"customer:7"}`, ""},
		{users, issue, `{"user":"customer"}`, "user: "},
		{users, issue, `{"user":"Customer:7"}`, "user: "},
		{users, issue, `{"user":"adam"}`, "user: "},
		{users, issue, `{"user":"bob"}`, "user: "},
		{fsm.Limits{Users: []string{"ada"}}, issue, `{"user":"bob"}`, "user: "},
		{fsm.Limits{UserPrefixes: []string{"a"}}, issue, `{"user":"bob"}`, "user: "},
		{users, revoke, `{"user":"ada"}`, ""},
		{users, revoke, `{"user":"bob"}`, "user: "},
		{users, revoke, `{"token":"` + tokenOf("ada") + `"}`, ""},
		{users, revoke, `{"token":"` + tokenOf("bob") + `"}`, "user: "},
		{users, revoke, `{"token":"Bearer ` + tokenOf("ada") + `\n"}`, ""},
		{users, revoke, `{"token":"Bearer ` + tokenOf("bob") + `\n"}`, "user: "},
		{users, revoke, `{"token":"malformed"}`, ""},
		{users, logins[1:] + "Login", `{"user":"bob"}`, "user: "},
		{users, logins[1:] + "Refresh", `{"refreshToken":"` + rpc.RefreshTokenOf("ada") + `"}`, ""},
		{users, logins[1:] + "Refresh", `{"refreshToken":"'` + rpc.RefreshTokenOf("bob") + `'\r\n"}`, "user: "},
		{users, revoke, `{"token":"` + rpc.RefreshTokenOf("bob") + `"}`, "user: "},
		{users, logins[1:] + "RevokeOthers", `{"user":"bob","keepSession":""}`, "user: "},
		{users, logins[1:] + "Adopt", `{"user":"ada",` + legacyToken + `}`, ""},
		{shop, logins[1:] + "Adopt", `{"user":"ada",` + legacyToken + `}`, "audience: "},
		{shop, logins[1:] + "SetClaims", `{"user":"ada","claims":{}}`, "audience: "},
		{shop, logins[1:] + "SetClaims", `{"user":"ada","claims":{},"audience":"till"}`, ""},
		{users, rotate, `{"user":"ada"}`, ""},
		{users, rotate, `{"user":"bob"}`, "user: "},
		{users, sessions, `{"user":"ada"}`, ""},
		{users, sessions, `{"user":"bob"}`, "user: "},
		{users, verify, `{"token":"x"}`, ""},
		{shop, verify, `{"token":"x","audience":"other"}`, ""},
		{shop, issue, `{"user":"ada","audience":["shop"]}`, ""},
		{shop, issue, `{"user":"ada","audience":["till","shop"]}`, ""},
		{shop, issue, `{"user":"ada"}`, "audience: must be set"},
		{shop, issue, `{"user":"ada","audience":["shop","other"]}`, "audience[1]: "},
		{shop, revoke, `{"user":"ada"}`, ""},
		{short, issue, `{"user":"ada"}`, ""},
		{short, issue, `{"user":"ada","ttl":"900s"}`, ""},
		{short, issue, `{"user":"ada","ttl":"900.001s"}`, "ttl: must not be longer than 15m0s, the max-ttl"},
	} {
		s.node.bearers["token-limited"] = rpc.Bearer{
			ID: "limited", Limits: c.limits, Roles: []identity.Role{identity.Verifier, identity.Issuer, identity.Revoker, identity.Viewer},
		}
		before := len(s.node.requests())
		status, body := s.send(t, nobody, c.procedure, "token-limited", c.request)
		carriedOut := len(s.node.requests()) > before
		if c.refused == "" && (status != http.StatusOK || !carriedOut) ||
			c.refused != "" && (status != http.StatusForbidden || carriedOut || !strings.Contains(body, c.refused)) {
			t.Errorf("%s %s with %+v: status %d, carried out: %v, %s", c.procedure, c.request, c.limits, status, carriedOut, body)
		}
	}
}

// If a request has a token and a certificate, only the token counts.
func TestATokenCountsAndNotTheCertificate(t *testing.T) {
	s := secureServer(t)
	operator := s.as(t, s.ca.Client(t, "ada", identity.Operator))
	if status, body := s.post(t, operator, "keyquorum.v1.ClusterService/Status", "token-verifier"); status != http.StatusForbidden {
		t.Errorf("got %d, %s", status, body)
	}
	if status, body := s.post(t, operator, "keyquorum.v1.ClusterService/Status", "token-none"); status != http.StatusUnauthorized {
		t.Errorf("got %d, %s", status, body)
	}
}

// issueThrough forwards a request of ada as a node does.
func issueThrough(t *testing.T, h *http.Client, url, node, id string) error {
	t.Helper()
	by := rpc.WithOrigin(t.Context(), fsm.Origin{Actor: "cert:ada", Source: "10.0.0.1", Node: node})
	_, err := rpc.AtLeader(by, leaderAt(h, url, id), &v1.IssueRequest{User: "ada"}, new(fakeNode).Issue)
	return err
}

// leaderAt returns a Leader that forwards from the node with the id to the leader at a URL.
func leaderAt(h *http.Client, url, id string) *rpc.Leader {
	return &rpc.Leader{
		Self: id, Current: func() string { return "leader" }, Serving: func() error { return nil }, Isolated: func() bool { return true },
		URL: func(string) (string, bool) { return url, true }, HTTP: h, Unsent: func(error) bool { return false },
	}
}

func TestTheNodeIsToldTheCertificatesCaller(t *testing.T) {
	s := secureServer(t)
	body := strings.NewReader(`{"node":"n2"}`)
	req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, s.url+"/keyquorum.v1.ClusterService/Remove", body)
	if err != nil {
		t.Fatal(err)
	}
	req.Header.Set("Content-Type", "application/json")
	res, err := s.as(t, s.ca.Client(t, "ada", identity.Operator)).Do(req)
	if err != nil {
		t.Fatal(err)
	}
	res.Body.Close()
	if by := s.node.caller; by.Actor != "cert:ada" || by.Source != "127.0.0.1" || by.Node != "n1" {
		t.Errorf("the node got the caller %+v", by)
	}
}

// A node cannot forward a request, join or ask for a tick in the name of another node.
func TestANodeCannotActAsAnotherNode(t *testing.T) {
	s := secureServer(t)
	s.node.members = []*v1.Member{{NodeId: "id-n2", Name: "n2"}, {NodeId: "id-n3", Name: "n3"}}
	transport := s.as(t, s.ca.Node(t, "n2", "127.0.0.1"))
	peer := peerv1connect.NewMembershipServiceClient(transport, s.url)
	ticks := peerv1connect.NewFreshnessServiceClient(transport, s.url)
	for _, node := range []string{"n2", "n3"} {
		err := issueThrough(t, transport, s.url, node, "id-"+node)
		if by := s.node.caller; node == "n2" && (by.Actor != "cert:ada" || by.Node != "n2") {
			t.Errorf("the leader got the caller %+v", by)
		}
		if denied := connect.CodeOf(err) == connect.CodePermissionDenied; denied != (node == "n3") {
			t.Errorf("forwarding as %s: %v", node, err)
		}
		_, err = peer.Join(t.Context(), &peerv1.JoinRequest{
			Member:    &v1.Member{NodeId: "id", Name: node, RpcAddress: "h:1", RaftAddress: "h:2", Format: 1},
			Challenge: []byte("c"), KeyringProof: []byte("p"), Nonce: []byte("n"), Process: []byte("p"),
		})
		if denied := connect.CodeOf(err) == connect.CodePermissionDenied; denied != (node == "n3") {
			t.Errorf("joining as %s: %v", node, err)
		}
		_, err = ticks.Tick(t.Context(), &peerv1.TickRequest{NodeId: "id-" + node})
		if denied := connect.CodeOf(err) == connect.CodePermissionDenied; denied != (node == "n3") {
			t.Errorf("asking for a tick as %s: %v", node, err)
		}
	}
}

// A node that was removed still has its certificate, but cannot forward requests or read audit records. That is also so if
// another node now has its name.
func TestANodeThatIsNotAMemberCannotForward(t *testing.T) {
	for name, member := range map[string]*v1.Member{
		"no node has its name": {NodeId: "id-n3", Name: "n3"}, "another node has its name": {NodeId: "id-of-another", Name: "n2"},
	} {
		t.Run(name, func(t *testing.T) { cannotForward(t, member) })
	}
}

func cannotForward(t *testing.T, member *v1.Member) {
	s := secureServer(t)
	s.node.members = []*v1.Member{member}
	transport := s.as(t, s.ca.Node(t, "n2", "127.0.0.1"))
	err := issueThrough(t, transport, s.url, "n2", "id-n2")
	if connect.CodeOf(err) != connect.CodePermissionDenied || !strings.Contains(err.Error(), "a member's certificate") {
		t.Errorf("forwarding returned %v", err)
	}
	if len(s.node.requests()) != 0 {
		t.Error("the forwarded write was executed")
	}
	if _, err := peerv1connect.NewMembershipServiceClient(transport, s.url).NodeStatus(t.Context(), &peerv1.NodeStatusRequest{}); err != nil {
		t.Errorf("it could not call NodeStatus: %v", err)
	}
	_, err = peerv1connect.NewAuditServiceClient(transport, s.url).AuditRecords(t.Context(), &peerv1.AuditRecordsRequest{NodeId: "id-n2"})
	if connect.CodeOf(err) != connect.CodePermissionDenied {
		t.Errorf("AuditRecords returned %v", err)
	}
}

func TestMetricsNeedARole(t *testing.T) {
	s := secureServer(t)
	for _, c := range []struct {
		path, bearer string
		want         int
	}{
		{"/livez", "", 200},
		{"/readyz", "", 200},
		{"/metrics", "", 401},
		{"/metrics", "token-issuer", 403},
		{"/metrics", "token-operator", 200},
		{"/metrics", "token-auditor", 200},
	} {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, s.url+c.path, http.NoBody)
		if err != nil {
			t.Fatal(err)
		}
		if c.bearer != "" {
			req.Header.Set("Authorization", "Bearer "+c.bearer)
		}
		res, err := s.as(t, certs.Files{}).Do(req)
		if err != nil {
			t.Fatal(err)
		}
		res.Body.Close()
		if res.StatusCode != c.want {
			t.Errorf("%s with %q: status %d, want %d", c.path, c.bearer, res.StatusCode, c.want)
		}
	}
}

// Neither the refusal nor the log contains the secret of the API token.
func TestRefusalsDoNotContainTheSecret(t *testing.T) {
	s := secureServer(t)
	const secret = "kq_aaaaaaaaaaaaaaaa_c2VjcmV0LXNlY3JldC1zZWNyZXQtc2VjcmV0LXNlY3I"
	_, body := s.post(t, s.as(t, certs.Files{}), "keyquorum.v1.TokenService/Verify", secret)
	for _, where := range []string{body, s.logs.String()} {
		if strings.Contains(where, "c2VjcmV0") {
			t.Errorf("%q has the secret", where)
		}
	}
}

// A path is refused unless it is written exactly as in the table, with every method and protocol. So no other spelling avoids the
// check.
func TestOtherSpellingsOfAPathAreRefused(t *testing.T) {
	s := secureServer(t)
	nobody := s.as(t, certs.Files{})
	nobody.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	one := s.as(t, certs.Files{})
	one.CheckRedirect = nobody.CheckRedirect
	one.Transport.(*http.Transport).Protocols = new(http.Protocols)
	one.Transport.(*http.Transport).Protocols.SetHTTP1(true)
	for _, path := range []string{
		"/keyquorum.v1.TokenService/Verify", "//keyquorum.v1.TokenService/Verify", "/keyquorum.v1.TokenService//Verify",
		"/keyquorum.v1.TokenService/Verify/", "/./keyquorum.v1.TokenService/Verify", "/x/../keyquorum.v1.TokenService/Verify",
		"/keyquorum.v1.TokenService/%56erify", "/keyquorum.v1.TokenService%2FVerify", "/KEYQUORUM.V1.TOKENSERVICE/VERIFY",
		"/keyquorum.v1.TokenService/Verify;x=1", "/keyquorum.v1.TokenService/Verify?message=%7B%7D&encoding=json&connect=v1",
		"/livez/../keyquorum.v1.TokenService/Verify", "/%6Detrics", "//metrics", "/metrics/", "/metrics?x=1",
	} {
		for _, method := range []string{http.MethodPost, http.MethodGet, http.MethodHead, http.MethodPut, http.MethodOptions, http.MethodConnect, "post"} {
			for _, content := range []string{"application/json", "application/proto", "application/grpc", "application/grpc-web+proto", "application/connect+json"} {
				for _, h := range []*http.Client{nobody, one} {
					req, err := http.NewRequestWithContext(t.Context(), method, s.url+path, strings.NewReader("{}"))
					if err != nil {
						t.Fatal(err)
					}
					req.Header.Set("Content-Type", content)
					res, err := h.Do(req)
					if err != nil {
						continue // the client does not send it, or the server closes the connection
					}
					_, _ = io.Copy(io.Discard, res.Body)
					res.Body.Close()
					// With gRPC and in streams, the refusal comes after the status.
					if res.StatusCode < 300 && res.Header.Get("WWW-Authenticate") == "" {
						t.Errorf("%s %s as %s: status %d, %v", method, path, content, res.StatusCode, res.Header)
					}
				}
			}
		}
	}
	if asked := s.node.requests(); len(asked) != 0 {
		t.Errorf("the requests %v reached the node", asked)
	}
}

// If the Authorization header appears twice or has another scheme, the request is refused. The certificate is not used instead.
func TestAnInvalidAuthorizationIsRefused(t *testing.T) {
	s := secureServer(t)
	operator := s.as(t, s.ca.Client(t, "ada", identity.Operator))
	for _, header := range [][]string{
		{""},
		{"Bearer"},
		{"Bearer "},
		{"Basic token-operator"},
		{"token-operator"},
		{"Bearer token-operator", "Bearer token-operator"},
		{"Bearer  token-operator"},
		{"Bearer token-operator,Bearer token-operator"},
	} {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, s.url+"/keyquorum.v1.ClusterService/Status", strings.NewReader("{}"))
		if err != nil {
			t.Fatal(err)
		}
		req.Header = http.Header{"Content-Type": {"application/json"}, "Authorization": header}
		res, err := operator.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		res.Body.Close()
		if res.StatusCode != http.StatusUnauthorized {
			t.Errorf("%q: status %d", header, res.StatusCode)
		}
	}
}

// The longest name that a certificate can have fits into an audit record. If it is shortened, it still differs from all others.
func TestACallerWithTheLongestNameCanWrite(t *testing.T) {
	s := secureServer(t)
	actors := map[string]bool{}
	for _, name := range []string{strings.Repeat("é", 125) + "a", strings.Repeat("é", 128), strings.Repeat("é", 127) + "ab"} {
		status, body := s.post(t, s.as(t, s.ca.Client(t, name, identity.Operator)), "keyquorum.v1.ClusterService/TransferLeadership", "")
		actor := s.node.caller.Actor
		if c := (fsm.Command{Op: fsm.Tick{}, Origin: fsm.Origin{Actor: actor}}); status != http.StatusOK || c.Validate() != nil {
			t.Errorf("%d bytes: status %d, %s; %v", len(actor), status, body, c.Validate())
		}
		actors[actor] = true
	}
	if len(actors) != 3 || !actors["cert:"+strings.Repeat("é", 125)+"a"] {
		t.Errorf("got %q", slices.Collect(maps.Keys(actors)))
	}
}

// Who holds back the body of a request until the API token is revoked gets no answer.
func TestARequestThatOutlivesItsAPITokenIsRefused(t *testing.T) {
	var revoked atomic.Bool
	checked := make(chan struct{}, 9)
	s := secureServer(t, func(cfg *rpc.Config) {
		cfg.Bearer = func(context.Context, string) (rpc.Bearer, error) {
			defer func() { checked <- struct{}{} }()
			if revoked.Load() {
				return rpc.Bearer{}, fault.ErrUnauthenticated
			}
			return rpc.Bearer{ID: "x", Roles: []identity.Role{identity.Operator, identity.Auditor, identity.Verifier}}, nil
		}
	})
	for _, procedure := range []string{"keyquorum.v1.AccessService/ListAPITokens", "keyquorum.v1.SessionService/List", "keyquorum.v1.TokenService/Verify"} {
		revoked.Store(false)
		body, w := io.Pipe()
		req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, s.url+"/"+procedure, body)
		if err != nil {
			t.Fatal(err)
		}
		req.Header.Set("Content-Type", "application/json")
		req.Header.Set("Authorization", "Bearer x")
		go func() {
			<-checked
			revoked.Store(true) // RevokeAPIToken returns here
			_, _ = io.WriteString(w, `{}`)
			_ = w.Close()
		}()
		res, err := s.as(t, certs.Files{}).Do(req)
		if err != nil {
			t.Fatal(err)
		}
		_ = res.Body.Close()
		if res.StatusCode != http.StatusUnauthorized {
			t.Errorf("%s: status %d for a request that was sent after the revocation", procedure, res.StatusCode)
		}
		for len(checked) > 0 {
			<-checked
		}
	}
}
