package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/keyquorum/keyquorum/internal/compat/oldapi"
	"github.com/keyquorum/keyquorum/rpc"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1/keyquorumv1connect"
	"github.com/keyquorum/keyquorum/rpc/jsoncodec"
	"github.com/keyquorum/keyquorum/test/e2e"
)

// began is the time at which the fake cluster creates its keys and tokens.
var began = time.Date(2026, 11, 1, 12, 0, 0, 0, time.UTC)

// fakeNode is a node with its own sessions. If fail is set, every answer is that error.
type fakeNode struct {
	keyquorumv1connect.UnimplementedTokenServiceHandler
	keyquorumv1connect.UnimplementedSessionServiceHandler
	keyquorumv1connect.UnimplementedClusterServiceHandler
	keyquorumv1connect.UnimplementedSettingsServiceHandler
	keyquorumv1connect.UnimplementedKeyringServiceHandler

	mu       sync.Mutex
	fail     error
	revision uint64
	sessions []*v1.Session                 // ordered as in a list
	tokens   map[string]*v1.VerifyResponse // the answer for a token while its session has the key
	issued   *v1.IssueRequest              // the last one
	verified *v1.VerifyRequest             // the last one
	revoked  *v1.RevokeRequest             // the last one
	status   *v1.StatusResponse
}

// serve runs the node on loopback and returns its address.
func (n *fakeNode) serve(t *testing.T) string {
	t.Helper()
	server := httptest.NewServer(n.handler())
	t.Cleanup(server.Close)
	return server.URL
}

func (n *fakeNode) handler() http.Handler {
	n.tokens = map[string]*v1.VerifyResponse{}
	mux := http.NewServeMux()
	codec := connect.WithCodec(wireJSON{})
	mux.Handle(keyquorumv1connect.NewTokenServiceHandler(n, codec))
	mux.Handle(keyquorumv1connect.NewSessionServiceHandler(n, codec))
	mux.Handle(keyquorumv1connect.NewClusterServiceHandler(n, codec))
	mux.Handle(keyquorumv1connect.NewSettingsServiceHandler(n, codec))
	mux.Handle(keyquorumv1connect.NewKeyringServiceHandler(n, codec))
	return mux
}

// wireJSON is the JSON codec of nodes.
type wireJSON struct{}

func (wireJSON) Name() string                  { return "json" }
func (wireJSON) Marshal(m any) ([]byte, error) { return oldapi.AppendJSON(nil, m.(proto.Message)) }
func (wireJSON) Unmarshal(data []byte, m any) error {
	return jsoncodec.Unmarshal(data, m.(proto.Message))
}

func reply[T any](n *fakeNode, do func() *T) (*T, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.fail != nil {
		return nil, n.fail
	}
	return do(), nil
}

// find returns the index of a session, or the index at which it would be inserted.
func (n *fakeNode) find(user, id string) (int, bool) {
	return slices.BinarySearchFunc(n.sessions, [2]string{user, id}, func(s *v1.Session, name [2]string) int {
		return cmp.Or(strings.Compare(s.GetUser(), name[0]), strings.Compare(s.GetSession(), name[1]))
	})
}

// logIn returns a session. It creates the session if there is none.
func (n *fakeNode) logIn(user, id string) *v1.Session {
	at, ok := n.find(user, id)
	if !ok {
		begin, end := timestamppb.New(began), timestamppb.New(began.Add(15*time.Minute))
		n.sessions = slices.Insert(n.sessions, at, &v1.Session{User: user, Session: id, StartedAt: begin, RenewedAt: begin, ExpiresAt: end, KeyId: n.newKey()})
	}
	return n.sessions[at]
}

func (n *fakeNode) newKey() string {
	n.revision++
	return fmt.Sprintf("%d-k", n.revision)
}

func (n *fakeNode) Issue(_ context.Context, r *v1.IssueRequest) (*v1.IssueResponse, error) {
	return reply(n, func() *v1.IssueResponse {
		n.issued = r
		s := n.logIn(r.GetUser(), r.GetSession())
		token := fmt.Sprintf("token-%d.of.%s", len(n.tokens), r.GetUser())
		n.tokens[token] = &v1.VerifyResponse{
			Valid: true, User: new(r.GetUser()), Session: new(r.GetSession()), KeyId: new(s.GetKeyId()), Claims: r.GetClaims(),
			IssuedAt: s.GetRenewedAt(), ExpiresAt: s.GetExpiresAt(),
		}
		return &v1.IssueResponse{Token: token, KeyId: s.GetKeyId(), IssuedAt: s.GetRenewedAt(), ExpiresAt: s.GetExpiresAt()}
	})
}

func (n *fakeNode) Verify(ctx context.Context, r *v1.VerifyRequest) (*v1.VerifyResponse, error) {
	return reply(n, func() *v1.VerifyResponse {
		if info, ok := connect.CallInfoForHandlerContext(ctx); ok {
			info.ResponseHeader().Set(rpc.NodeHeader, "n1")
			info.ResponseHeader().Set(rpc.RevisionHeader, strconv.FormatUint(n.revision, 10))
		}
		n.verified = r
		res, ok := n.tokens[r.GetToken()]
		if !ok {
			return &v1.VerifyResponse{Reason: v1.VerifyResponse_MALFORMED}
		}
		if at, ok := n.find(res.GetUser(), res.GetSession()); res.GetKeyId() != "" && (!ok || n.sessions[at].GetKeyId() != res.GetKeyId()) {
			return &v1.VerifyResponse{Reason: v1.VerifyResponse_KEY_NOT_FOUND}
		}
		return res
	})
}

func (n *fakeNode) Rotate(_ context.Context, r *v1.RotateRequest) (*v1.RotateResponse, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	at, ok := n.find(r.GetUser(), r.GetSession())
	switch {
	case n.fail != nil:
		return nil, n.fail
	case !ok:
		return nil, refusal(connect.CodeNotFound, "the user has no such session")
	}
	n.sessions[at].KeyId = n.newKey()
	return &v1.RotateResponse{KeyId: n.sessions[at].GetKeyId(), Revision: n.revision}, nil
}

// end ends the sessions for which the function returns true, and returns their number.
func (n *fakeNode) end(which func(*v1.Session) bool) int {
	before := len(n.sessions)
	n.sessions = slices.DeleteFunc(n.sessions, which)
	n.revision++
	return before - len(n.sessions)
}

func (n *fakeNode) Revoke(_ context.Context, r *v1.RevokeRequest) (*v1.RevokeResponse, error) {
	return reply(n, func() *v1.RevokeResponse {
		n.revoked = r
		ended := n.end(func(s *v1.Session) bool {
			return s.GetUser() == r.GetUser() && (r.Session == nil || s.GetSession() == r.GetSession())
		})
		return &v1.RevokeResponse{Sessions: uint32(ended), Revision: n.revision, Finality: &v1.Finality{
			AppliedNodes: 3, ExpiredNodes: 2, Took: durationpb.New(6250400 * time.Microsecond),
		}}
	})
}

func (n *fakeNode) RevokeEverybody(context.Context, *v1.RevokeEverybodyRequest) (*v1.RevokeEverybodyResponse, error) {
	return reply(n, func() *v1.RevokeEverybodyResponse {
		ended := n.end(func(*v1.Session) bool { return true })
		return &v1.RevokeEverybodyResponse{Sessions: uint64(ended), Revision: n.revision, Finality: &v1.Finality{
			AppliedNodes: 3, Took: durationpb.New(4 * time.Millisecond), WaitedFor: new("node n2"),
		}}
	})
}

func (n *fakeNode) Sessions(_ context.Context, r *v1.SessionsRequest) (*v1.SessionsResponse, error) {
	return reply(n, func() *v1.SessionsResponse {
		res := &v1.SessionsResponse{Revision: n.revision}
		for _, s := range n.sessions {
			if s.GetUser() == r.GetUser() {
				res.Sessions = append(res.Sessions, s)
			}
		}
		return res
	})
}

func (n *fakeNode) List(_ context.Context, r *v1.SessionServiceListRequest) (*v1.SessionServiceListResponse, error) {
	return reply(n, func() *v1.SessionServiceListResponse {
		from, _ := strconv.Atoi(r.GetPageToken()) // the token is empty for the first page
		to := min(from+int(r.GetPageSize()), len(n.sessions))
		res := &v1.SessionServiceListResponse{Sessions: n.sessions[from:to], Revision: n.revision}
		if to < len(n.sessions) {
			res.NextPageToken = strconv.Itoa(to)
		}
		return res
	})
}

func (n *fakeNode) Status(context.Context, *v1.StatusRequest) (*v1.StatusResponse, error) {
	return reply(n, func() *v1.StatusResponse { return n.status })
}

// refusal returns an error in the form that a node sends.
func refusal(code connect.Code, message string, details ...proto.Message) error {
	e := connect.NewError(code, errors.New(message))
	for _, m := range append(details, &v1.RequestInfo{RequestId: "req-1"}) {
		d, err := connect.NewErrorDetail(m)
		if err != nil {
			panic(err)
		}
		e.AddDetail(d)
	}
	return e
}

// nobody returns an address where nothing listens, and that no other test gets.
func nobody() string { return "http://" + e2e.FreeAddress("127.0.0.1") }

func claimsOf(t *testing.T, m map[string]any) *structpb.Struct {
	t.Helper()
	s, err := structpb.NewStruct(m)
	if err != nil {
		t.Fatal(err)
	}
	return s
}
