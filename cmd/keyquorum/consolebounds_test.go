package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/keyquorum/keyquorum/internal/testkit"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1/keyquorumv1connect"
)

const hugeRecords = 1_000_000_000

// hugeNode has a million sessions, and an audit record for each second since 1970. It counts what is read of them.
type hugeNode struct {
	keyquorumv1connect.UnimplementedClusterServiceHandler
	calls, items atomic.Int64
}

func (*hugeNode) Status(context.Context, *v1.StatusRequest) (*v1.StatusResponse, error) {
	self := &v1.Member{NodeId: "n1", Name: "n1", Role: v1.Member_VOTER}
	return &v1.StatusResponse{
		ClusterId: "c", Node: self, Members: []*v1.Member{self}, LeaderId: "n1", Ready: true, Sessions: 1_000_000,
	}, nil
}

func (*hugeNode) Activity(context.Context, *v1.ActivityRequest) (*v1.ActivityResponse, error) {
	return &v1.ActivityResponse{NodeId: "n1", AuditStored: hugeRecords}, nil
}

func (n *hugeNode) count(items int) {
	n.calls.Add(1)
	n.items.Add(int64(items))
}

func (n *hugeNode) UserSessions(context.Context, *v1.UserSessionsRequest) (*v1.UserSessionsResponse, error) {
	res := new(v1.UserSessionsResponse)
	for i := range 1000 {
		res.Sessions = append(res.Sessions, &v1.SessionDetail{Session: &v1.Session{Session: fmt.Sprint("s", i)}})
	}
	n.count(len(res.GetSessions()))
	return res, nil
}

func (n *hugeNode) sessions(
	_ context.Context, req *v1.SessionServiceListRequest,
) (*v1.SessionServiceListResponse, error) {
	res := &v1.SessionServiceListResponse{NextPageToken: "more"}
	for i := range req.GetPageSize() {
		res.Sessions = append(res.Sessions, &v1.Session{User: fmt.Sprint("user", i)})
	}
	n.count(len(res.GetSessions()))
	return res, nil
}

// records has short pages, as a node has for long records.
func (n *hugeNode) records(_ context.Context, req *v1.AuditServiceListRequest) (*v1.AuditServiceListResponse, error) {
	res := new(v1.AuditServiceListResponse)
	for i := range min(200, uint64(req.GetPageSize())) {
		sequence := req.GetFrom() + i
		res.Records = append(res.Records, &v1.AuditRecord{
			Sequence: sequence, Time: timestamppb.New(time.Unix(int64(sequence), 0)), Kind: "TOKEN_ISSUED", Subject: "bob",
		})
	}
	if n.count(len(res.GetRecords())); n.calls.Load() > 1000 {
		return nil, errors.New("too many calls")
	}
	return res, nil
}

func TestNoPageOfTheConsoleReadsInProportionToTheCluster(t *testing.T) {
	n, mux := new(hugeNode), http.NewServeMux()
	mux.Handle(keyquorumv1connect.NewClusterServiceHandler(n))
	mux.Handle(keyquorumv1connect.NewInspectServiceHandler(n))
	const sessions, records = keyquorumv1connect.SessionServiceListProcedure, keyquorumv1connect.AuditServiceListProcedure
	mux.Handle(sessions, connect.NewUnaryHandlerSimple(sessions, n.sessions))
	mux.Handle(records, connect.NewUnaryHandlerSimple(records, n.records))
	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)
	u := openConsole(t, "--addr", server.URL)
	for _, c := range []struct {
		path, want   string
		calls, items int64
	}{
		{".", "Sessions 1,000,000", 0, 0},
		{"expiry", "What expires", 0, 0},
		{"sessions", "Next page", 1, 50},
		{"user?name=ada", "More sessions", 402, 51_001},
		// This node cannot search, like one of 0.1.0.
		{"user?name=ada", "to 1,000,000,000, back to 2001-09-08 11:53:21 UTC, without a match. Older records were not searched", 402, 51_001},
		{"audit", "Searched 999,999,951 to 1,000,000,000", 2, 250},
		{"audit?before=101", "Searched 51 to 100", 1, 100},
		{"audit?user=ada", "No match in records 999,950,001 to 1,000,000,000. Older records", 400, 50_000},
		{"audit?until=1970-01-02", "Searched 86,350 to 86,399", 32, 280},
	} {
		t.Run(c.path, func(t *testing.T) {
			if c.items > 1000 {
				testkit.Full(t)
			}
			wants(t, u.get(c.path), c.want)
			if calls, items := n.calls.Swap(0), n.items.Swap(0); calls > c.calls || items > c.items {
				t.Errorf("it read %d items in %d calls, want at most %d in %d", items, calls, c.items, c.calls)
			}
		})
	}
}

func TestConsoleNamesTheRoleThatAPanelLacks(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == keyquorumv1connect.ClusterServiceMembersProcedure {
			connect.NewUnaryHandlerSimple(r.URL.Path, func(context.Context, *v1.MembersRequest) (*v1.MembersResponse, error) {
				n1 := &v1.Member{NodeId: "1", Name: "n1", RpcAddress: r.Host}
				return &v1.MembersResponse{LeaderId: "1", Members: []*v1.Member{n1}}, nil
			}).ServeHTTP(w, r)
			return
		}
		_ = connect.NewErrorWriter().Write(w, r, connect.NewError(connect.CodePermissionDenied, errors.New("no")))
	}))
	t.Cleanup(server.Close)
	u := openConsole(t, "--addr", server.URL)
	wants(t, u.get("."), "health needs the role operator", "n1 unknown leader")
	for path, role := range map[string]string{
		"sessions": "operator", "user?name=ada": "viewer", "audit": "auditor", "expiry": "operator",
	} {
		wants(t, u.get(path), "needs the role "+role)
	}
	wants(t, u.post("logout", url.Values{"user": {"ada"}, "all": {""}}), "A logout needs the role revoker")
	node, _ := startDev(t)
	raw := strings.TrimSpace(at(t, node).must(0, "issue", "ada", "--timeout", "2m").out)
	wants(t, u.post("token", url.Values{"token": {raw}}), "needs the role verifier", "What the token says")
}
