package rpc_test

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"

	"connectrpc.com/connect"
	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/proto"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/internal/testkit"
	"github.com/keyquorum/keyquorum/rpc"
	peerv1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/peer/v1"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// fakeNode returns the configured answers, and records the requests. It implements all services except those of fakeAudit.
type fakeNode struct {
	mu    sync.Mutex
	asked []proto.Message
	// caller and requestID are those of the last request.
	caller    fsm.Origin
	requestID string
	// fail, if set, is the error of every answer.
	fail error
	// do, if set, runs during each answer.
	do      func(context.Context)
	verdict *v1.VerifyResponse
	ready   error
	live    error
	bearers map[string]rpc.Bearer
	members []*v1.Member
}

// config returns a Config whose services are the node's.
func (n *fakeNode) config() rpc.Config {
	audit := fakeAudit{n}
	return rpc.Config{
		Services: rpc.Services{
			Watches: n,
			Tokens:  n, Sessions: n, Leases: n, Cluster: n, Settings: n, Keyring: n, Access: n, Backup: n, Audit: audit, Clock: n, Freshness: n, Membership: n, PeerAudit: n,
			Upgrade: n, Recovery: n, Logins: n, Orders: n, Screen: n, Devices: fakeDevices{n}, Inspect: n, Search: n,
		},
		Name: "n1", Ready: func() error { return n.ready }, Live: func() error { return n.live }, MayBeMember: n.mayBeMember,
		Registry: prometheus.NewRegistry(),
	}
}

// configOf returns a Config for tests that call the handler with httptest. It logs nothing.
func configOf(n *fakeNode, change ...func(*rpc.Config)) rpc.Config {
	cfg := n.config()
	cfg.Logger, cfg.Hosts = quiet(), []string{"example.com"}
	for _, do := range change {
		do(&cfg)
	}
	return cfg
}

func (n *fakeNode) requests() []proto.Message {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.asked
}

func answer[Res any](ctx context.Context, n *fakeNode, req proto.Message, res *Res) (*Res, error) {
	n.mu.Lock()
	n.asked, n.caller, n.requestID = append(n.asked, req), rpc.OriginOf(ctx), rpc.RequestID(ctx)
	n.mu.Unlock()
	if n.do != nil {
		n.do(ctx)
	}
	if n.fail != nil {
		return nil, n.fail
	}
	return res, nil
}

func (n *fakeNode) bearer(_ context.Context, token string) (rpc.Bearer, error) {
	held, ok := n.bearers[token]
	if !ok {
		return rpc.Bearer{}, fault.ErrUnauthenticated
	}
	return held, nil
}

func (n *fakeNode) mayBeMember(name, id string) bool {
	return n.members == nil || slices.ContainsFunc(n.members, func(m *v1.Member) bool {
		return m.GetName() == name && m.GetNodeId() == id
	})
}

func (n *fakeNode) Verify(ctx context.Context, req *v1.VerifyRequest) (*v1.VerifyResponse, error) {
	verdict := n.verdict
	if verdict == nil {
		verdict = &v1.VerifyResponse{Reason: v1.VerifyResponse_EXPIRED}
	}
	return answer(ctx, n, req, verdict)
}

func (n *fakeNode) VerifyBatch(ctx context.Context, req *v1.VerifyBatchRequest) (*v1.VerifyBatchResponse, error) {
	res := &v1.VerifyBatchResponse{}
	for range req.GetTokens() {
		verdict := &v1.VerifyResponse{Reason: v1.VerifyResponse_MALFORMED}
		res.Results = append(res.Results, &v1.VerifyBatchResponse_Result{Result: &v1.VerifyBatchResponse_Result_Verdict{Verdict: verdict}})
	}
	return answer(ctx, n, req, res)
}

func (n *fakeNode) Issue(ctx context.Context, req *v1.IssueRequest) (*v1.IssueResponse, error) {
	return answer(ctx, n, req, &v1.IssueResponse{Token: secretToken, KeyId: "key"})
}

func (n *fakeNode) Login(ctx context.Context, req *v1.LoginRequest) (*v1.LoginResponse, error) {
	return answer(ctx, n, req, &v1.LoginResponse{})
}

func (n *fakeNode) Refresh(ctx context.Context, req *v1.RefreshRequest) (*v1.RefreshResponse, error) {
	return answer(ctx, n, req, &v1.RefreshResponse{})
}

func (n *fakeNode) Adopt(ctx context.Context, req *v1.AdoptRequest) (*v1.AdoptResponse, error) {
	return answer(ctx, n, req, &v1.AdoptResponse{})
}

func (n *fakeNode) Next(ctx context.Context, req *v1.OrderServiceNextRequest) (*v1.OrderServiceNextResponse, error) {
	return answer(ctx, n, req, &v1.OrderServiceNextResponse{})
}

func (n *fakeNode) NextForLogin(ctx context.Context, req *v1.NextForLoginRequest) (*v1.NextForLoginResponse, error) {
	return answer(ctx, n, req, &v1.NextForLoginResponse{})
}

func (n *fakeNode) SetClaims(ctx context.Context, req *v1.SetClaimsRequest) (*v1.SetClaimsResponse, error) {
	return answer(ctx, n, req, &v1.SetClaimsResponse{})
}

func (n *fakeNode) RevokeOthers(ctx context.Context, req *v1.RevokeOthersRequest) (*v1.RevokeOthersResponse, error) {
	return answer(ctx, n, req, &v1.RevokeOthersResponse{})
}

func (n *fakeNode) Rotate(ctx context.Context, req *v1.RotateRequest) (*v1.RotateResponse, error) {
	return answer(ctx, n, req, &v1.RotateResponse{KeyId: "key", Revision: 7})
}

func (n *fakeNode) Revoke(ctx context.Context, req *v1.RevokeRequest) (*v1.RevokeResponse, error) {
	return answer(ctx, n, req, &v1.RevokeResponse{Sessions: 1, Revision: 7})
}

func (n *fakeNode) RevokeEverybody(ctx context.Context, req *v1.RevokeEverybodyRequest) (*v1.RevokeEverybodyResponse, error) {
	return answer(ctx, n, req, &v1.RevokeEverybodyResponse{Revision: 7})
}

func (n *fakeNode) Sessions(ctx context.Context, req *v1.SessionsRequest) (*v1.SessionsResponse, error) {
	return answer(ctx, n, req, &v1.SessionsResponse{Revision: 7})
}

func (n *fakeNode) Follow(ctx context.Context, req *v1.FollowRequest) (*v1.FollowResponse, error) {
	return answer(ctx, n, req, &v1.FollowResponse{Through: 7})
}

func (n *fakeNode) List(ctx context.Context, req *v1.SessionServiceListRequest) (*v1.SessionServiceListResponse, error) {
	return answer(ctx, n, req, &v1.SessionServiceListResponse{Revision: 7})
}

func (n *fakeNode) Init(ctx context.Context, req *v1.InitRequest) (*v1.InitResponse, error) {
	return answer(ctx, n, req, &v1.InitResponse{ClusterId: "c"})
}

func (n *fakeNode) Status(ctx context.Context, req *v1.StatusRequest) (*v1.StatusResponse, error) {
	return answer(ctx, n, req, &v1.StatusResponse{})
}

func (n *fakeNode) Members(ctx context.Context, req *v1.MembersRequest) (*v1.MembersResponse, error) {
	return answer(ctx, n, req, &v1.MembersResponse{Members: n.members})
}

func (n *fakeNode) Remove(ctx context.Context, req *v1.RemoveRequest) (*v1.RemoveResponse, error) {
	return answer(ctx, n, req, &v1.RemoveResponse{NodeId: "id"})
}

func (n *fakeNode) Upgrade(ctx context.Context, req *v1.UpgradeRequest) (*v1.UpgradeResponse, error) {
	return answer(ctx, n, req, &v1.UpgradeResponse{})
}

func (n *fakeNode) Recover(ctx context.Context, req *v1.RecoverRequest) (*v1.RecoverResponse, error) {
	return answer(ctx, n, req, &v1.RecoverResponse{})
}

func (n *fakeNode) SetTime(ctx context.Context, req *v1.SetTimeRequest) (*v1.SetTimeResponse, error) {
	return answer(ctx, n, req, &v1.SetTimeResponse{})
}

func (n *fakeNode) TransferLeadership(ctx context.Context, req *v1.TransferLeadershipRequest) (*v1.TransferLeadershipResponse, error) {
	return answer(ctx, n, req, &v1.TransferLeadershipResponse{LeaderId: "id"})
}

func (n *fakeNode) GetSettings(ctx context.Context, req *v1.GetSettingsRequest) (*v1.GetSettingsResponse, error) {
	return answer(ctx, n, req, &v1.GetSettingsResponse{})
}

func (n *fakeNode) UpdateSettings(ctx context.Context, req *v1.UpdateSettingsRequest) (*v1.UpdateSettingsResponse, error) {
	return answer(ctx, n, req, &v1.UpdateSettingsResponse{Settings: &v1.Settings{}})
}

func (n *fakeNode) KeyringStatus(ctx context.Context, req *v1.KeyringStatusRequest) (*v1.KeyringStatusResponse, error) {
	return answer(ctx, n, req, &v1.KeyringStatusResponse{Keys: 7})
}

func (n *fakeNode) RetireMasterKey(ctx context.Context, req *v1.RetireMasterKeyRequest) (*v1.RetireMasterKeyResponse, error) {
	return answer(ctx, n, req, &v1.RetireMasterKeyResponse{MasterKey: &v1.MasterKey{Id: 7}})
}

func (n *fakeNode) CreateAPIToken(ctx context.Context, req *v1.CreateAPITokenRequest) (*v1.CreateAPITokenResponse, error) {
	return answer(ctx, n, req, &v1.CreateAPITokenResponse{Token: "kq_x", Id: "x"})
}

func (n *fakeNode) Activity(ctx context.Context, req *v1.ActivityRequest) (*v1.ActivityResponse, error) {
	return answer(ctx, n, req, &v1.ActivityResponse{})
}

func (n *fakeNode) UserSessions(ctx context.Context, req *v1.UserSessionsRequest) (*v1.UserSessionsResponse, error) {
	return answer(ctx, n, req, &v1.UserSessionsResponse{})
}

func (n *fakeNode) AwaitEnds(ctx context.Context, req *v1.AwaitEndsRequest) (*v1.AwaitEndsResponse, error) {
	return answer(ctx, n, req, &v1.AwaitEndsResponse{})
}

func (n *fakeNode) Register(ctx context.Context, req *v1.RegisterRequest) (*v1.RegisterResponse, error) {
	return answer(ctx, n, req, &v1.RegisterResponse{})
}

// fakeDevices is a type of its own, since the nodes' own service has a Challenge too.
type fakeDevices struct{ *fakeNode }

func (d fakeDevices) Challenge(ctx context.Context, req *v1.ChallengeRequest) (*v1.ChallengeResponse, error) {
	return answer(ctx, d.fakeNode, req, &v1.ChallengeResponse{})
}

func (n *fakeNode) RefreshBound(ctx context.Context, req *v1.RefreshBoundRequest) (*v1.RefreshBoundResponse, error) {
	return answer(ctx, n, req, &v1.RefreshBoundResponse{})
}

func (n *fakeNode) Screen(ctx context.Context, req *v1.ScreenRequest) (*v1.ScreenResponse, error) {
	return answer(ctx, n, req, &v1.ScreenResponse{})
}

func (n *fakeNode) Alive(ctx context.Context, req *v1.AliveRequest) (*v1.AliveResponse, error) {
	return answer(ctx, n, req, &v1.AliveResponse{})
}

func (n *fakeNode) CreateBackup(ctx context.Context, req *v1.CreateBackupRequest) (*v1.CreateBackupResponse, error) {
	return answer(ctx, n, req, &v1.CreateBackupResponse{})
}

func (n *fakeNode) ListAPITokens(ctx context.Context, req *v1.ListAPITokensRequest) (*v1.ListAPITokensResponse, error) {
	return answer(ctx, n, req, &v1.ListAPITokensResponse{})
}

func (n *fakeNode) RevokeAPIToken(ctx context.Context, req *v1.RevokeAPITokenRequest) (*v1.RevokeAPITokenResponse, error) {
	return answer(ctx, n, req, &v1.RevokeAPITokenResponse{})
}

func (n *fakeNode) Clock(ctx context.Context, req *peerv1.ClockRequest) (*peerv1.ClockResponse, error) {
	return answer(ctx, n, req, &peerv1.ClockResponse{WallNs: 5, NodeId: "id"})
}

func (n *fakeNode) Tick(ctx context.Context, req *peerv1.TickRequest) (*peerv1.TickResponse, error) {
	return answer(ctx, n, req, &peerv1.TickResponse{Position: 7})
}

func (n *fakeNode) Applied(ctx context.Context, req *peerv1.AppliedRequest) (*peerv1.AppliedResponse, error) {
	return answer(ctx, n, req, &peerv1.AppliedResponse{NodeId: "id", Position: 7})
}

func (n *fakeNode) NodeStatus(ctx context.Context, req *peerv1.NodeStatusRequest) (*peerv1.NodeStatusResponse, error) {
	return answer(ctx, n, req, &peerv1.NodeStatusResponse{NodeId: "id"})
}

func (n *fakeNode) Challenge(ctx context.Context, req *peerv1.ChallengeRequest) (*peerv1.ChallengeResponse, error) {
	return answer(ctx, n, req, &peerv1.ChallengeResponse{Challenge: []byte("c")})
}

func (n *fakeNode) Join(ctx context.Context, req *peerv1.JoinRequest) (*peerv1.JoinResponse, error) {
	return answer(ctx, n, req, &peerv1.JoinResponse{ClusterId: "c"})
}

func (n *fakeNode) AuditRecords(ctx context.Context, req *peerv1.AuditRecordsRequest) (*peerv1.AuditRecordsResponse, error) {
	return answer(ctx, n, req, &peerv1.AuditRecordsResponse{})
}

func (n *fakeNode) Search(ctx context.Context, req *v1.SearchRequest) (*v1.SearchResponse, error) {
	return answer(ctx, n, req, &v1.SearchResponse{})
}

// fakeAudit is the audit service. It is a type of its own because it has a method with the same name as another service.
type fakeAudit struct{ node *fakeNode }

func (a fakeAudit) List(ctx context.Context, req *v1.AuditServiceListRequest) (*v1.AuditServiceListResponse, error) {
	return answer(ctx, a.node, req, &v1.AuditServiceListResponse{})
}

func (a fakeAudit) Head(ctx context.Context, req *v1.AuditServiceHeadRequest) (*v1.AuditServiceHeadResponse, error) {
	return answer(ctx, a.node, req, &v1.AuditServiceHeadResponse{Sequence: 7})
}

const secretToken = "eyJsecret.token.whole"

// server is a handler over a fake node on a real port, with its log and its metrics.
type server struct {
	node *fakeNode
	url  string
	logs *testkit.Log
	reg  *prometheus.Registry
	http *http.Client
}

func serve(t testing.TB, change func(*rpc.Config)) *server {
	t.Helper()
	s := &server{node: &fakeNode{}, logs: new(testkit.Log), reg: prometheus.NewRegistry()}
	cfg := s.node.config()
	cfg.Registry, cfg.Logger = s.reg, s.log()
	if change != nil {
		change(&cfg)
	}
	s.listen(t, rpc.NewHandler(cfg))
	return s
}

// log returns the server's logger.
func (s *server) log() *slog.Logger {
	return slog.New(slog.NewJSONHandler(s.logs, &slog.HandlerOptions{Level: slog.LevelDebug}))
}

func (s *server) listen(t testing.TB, h http.Handler) {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	srv := rpc.NewServer(h, rpc.ServerConfig{Logger: s.log()})
	done := make(chan struct{})
	go func() { defer close(done); _ = srv.Serve(listener) }()
	s.url = "http://" + listener.Addr().String()
	s.http = &http.Client{Transport: &http.Transport{DisableCompression: true}}
	t.Cleanup(func() {
		s.http.CloseIdleConnections()
		_ = srv.Close()
		<-done
	})
}

// h2c returns a client that speaks HTTP/2 without TLS.
func (s *server) h2c(t testing.TB) *http.Client {
	t.Helper()
	protocols := new(http.Protocols)
	protocols.SetUnencryptedHTTP2(true)
	transport := &http.Transport{Protocols: protocols}
	t.Cleanup(transport.CloseIdleConnections)
	return &http.Client{Transport: transport}
}

// reply is the answer to a plain POST.
type reply struct {
	status int
	header http.Header
	body   string
}

// post sends JSON as curl would. Headers have the form "Name: value".
func (s *server) post(t testing.TB, procedure, body string, headers ...string) reply {
	t.Helper()
	return s.send(t, http.MethodPost, procedure, strings.NewReader(body), headers...)
}

func (s *server) send(t testing.TB, method, path string, body io.Reader, headers ...string) reply {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), method, s.url+path, body)
	if err != nil {
		t.Fatal(err)
	}
	req.Header.Set("Content-Type", "application/json")
	for _, h := range headers {
		name, value, _ := strings.Cut(h, ": ")
		req.Header.Set(name, value)
	}
	res, err := s.http.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	if err != nil {
		t.Fatal(err)
	}
	return reply{status: res.StatusCode, header: res.Header, body: string(text)}
}

// failure is an error in Connect's JSON format.
type failure struct {
	Code, Message string
	Details       []struct {
		Type  string
		Debug map[string]any
	}
}

func (r reply) failure(t testing.TB) failure {
	t.Helper()
	var f failure
	if err := json.Unmarshal([]byte(r.body), &f); err != nil {
		t.Fatalf("status %d, body %q: %v", r.status, r.body, err)
	}
	return f
}

// detail returns the failure's detail of a type. There must be at most one.
func (f failure) detail(t testing.TB, name string) map[string]any {
	t.Helper()
	var found map[string]any
	for _, d := range f.Details {
		if d.Type != "keyquorum.v1."+name {
			continue
		}
		if found != nil {
			t.Errorf("there are two details of the type %s: %+v", name, f)
		}
		if found = d.Debug; found == nil {
			found = map[string]any{}
		}
	}
	return found
}

// detailOf returns the detail of type M from a client's error. There must be at most one.
func detailOf[M proto.Message](t testing.TB, err error) (found M, ok bool) {
	t.Helper()
	wire, is := errors.AsType[*connect.Error](err)
	if !is {
		t.Fatalf("not a connect error: %v", err)
	}
	for _, d := range wire.Details() {
		value, err := d.Value()
		if err != nil {
			t.Fatal(err)
		}
		if m, is := value.(M); is {
			if ok {
				t.Errorf("there are two details of the type %T", m)
			}
			found, ok = m, true
		}
	}
	return found, ok
}
