package rpc_test

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/certs"
	"github.com/keyquorum/keyquorum/internal/compat/oldapi"
	"github.com/keyquorum/keyquorum/internal/compat/oldapi/oldpb"
	"github.com/keyquorum/keyquorum/internal/identity"
	"github.com/keyquorum/keyquorum/rpc"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

func TestOldRoutesNeedTodaysRoles(t *testing.T) {
	s := secureServer(t)
	nobody := s.as(t, certs.Files{})
	for route, procedure := range oldapi.Routes {
		if status, _ := s.post(t, nobody, string(route[1:]), ""); status != http.StatusUnauthorized {
			t.Errorf("%s without credentials: status %d", route, status)
		}
		for _, role := range callerRoles {
			status, body := s.post(t, nobody, string(route[1:]), "token-"+string(role))
			if (status == http.StatusForbidden) == strings.Contains(whoMay[procedure[1:]], string(role)) {
				t.Errorf("%s as %s: status %d, %s", route, role, status, body)
			}
		}
	}
	watch := connect.NewClient[v1.AuditServiceListRequest, v1.AuditServiceListResponse](nobody, s.url+oldapi.WatchRoute)
	for token, want := range map[string]connect.Code{
		"unknown": connect.CodeUnauthenticated, "token-operator": connect.CodePermissionDenied,
	} {
		req := connect.NewRequest(new(v1.AuditServiceListRequest))
		req.Header().Set("Authorization", "Bearer "+token)
		stream, err := watch.CallServerStream(t.Context(), req)
		if err != nil {
			t.Fatal(err)
		}
		if stream.Receive() || connect.CodeOf(stream.Err()) != want {
			t.Errorf("Watch with %s: %v", token, stream.Err())
		}
		stream.Close()
	}
}

func TestOldJSONRequests(t *testing.T) {
	s := secureServer(t)
	s.node.bearers["limited"] = rpc.Bearer{
		ID: "limited", Limits: fsm.Limits{Users: []string{"ada"}, MaxTTL: time.Minute},
		Roles: []identity.Role{identity.Issuer, identity.Revoker, identity.Viewer},
	}
	nobody := s.as(t, certs.Files{})
	const ada, bob = `{"subject":"ada"}`, `{"subject":"bob"}`
	for _, c := range []struct {
		route, body, response string
		reaches               proto.Message
	}{
		{
			"TokenService/Issue", `{"ttl":"60s","subject":"ada","audience":["shop"]}`, `"token"`,
			&v1.IssueRequest{User: "ada", Ttl: durationpb.New(time.Minute), Audience: []string{"shop"}},
		},
		{"TokenService/Issue", bob, "limited to other users", nil},
		{"TokenService/Issue", `{"subject":"ada","ttl":"61s"}`, "max-ttl", nil},
		{"TokenService/Issue", `{"subject":"ada","tll":"1s"}`, "tll: unknown field", nil},
		{"TokenService/Issue", `{"user":"ada","subject":"bob"}`, "subject: unknown field", nil},
		{"KeyService/Rotate", ada, `"keyId":"key"`, &v1.RotateRequest{User: "ada"}},
		{"KeyService/Revoke", ada, `{"keyId":"none"`, &v1.RevokeRequest{User: "ada"}},
		{"KeyService/Delete", ada, `{"revision"`, &v1.RevokeRequest{User: "ada"}},
		{"KeyService/Rotate", bob, "limited to other users", nil},
		{"KeyService/Revoke", bob, "limited to other users", nil},
		{"KeyService/Get", bob, "limited to other users", nil},
		{"KeyService/Delete", "{}", "subject: must not be empty", nil},
		{"KeyService/Revoke", `{"subject":"ada","expectedKeyId":"k"}`, "expectedKeyId: is no longer", nil},
		{"ClusterService/Init", `{"omitOperatorToken":true}`, "clusterId", &v1.InitRequest{}},
		{"ClusterService/Init", `{"omitOperatorToken":false}`, "use CreateAPIToken", nil},
		{"ClusterService/UpdateSettings", `{"settings":{"maxRetiringKeys":2}}`, "is no longer", nil},
	} {
		bearer, before := "limited", len(s.node.requests())
		if strings.HasPrefix(c.route, "Cluster") {
			bearer = "token-operator"
		}
		_, response := s.send(t, nobody, "keyquorum.v1."+c.route, bearer, c.body)
		var reached proto.Message
		if all := s.node.requests(); len(all) > before {
			reached = all[before]
		}
		if !strings.Contains(response, c.response) || !proto.Equal(reached, c.reaches) {
			t.Errorf("%s %s: the node got %v, and the caller %s", c.route, c.body, reached, response)
		}
	}
}

// Every combination of the renumbered fields is refused with the old numbers, and accepted with today's.
func TestRenumberedFieldsAreNeverMisread(t *testing.T) {
	s := serve(t, nil)
	url := s.url + "/keyquorum.v1.TokenService/Issue"
	old := connect.NewClient[oldpb.IssueRequest, v1.IssueResponse](s.h2c(t), url)
	current := connect.NewClient[v1.IssueRequest, v1.IssueResponse](s.h2c(t), url)
	plan := &structpb.Struct{Fields: map[string]*structpb.Value{"plan": structpb.NewStringValue("pro")}}
	for _, ttl := range []*durationpb.Duration{nil, {Seconds: 65}, {Seconds: 900}, {Nanos: 1e6}} {
		for _, audience := range [][]string{nil, {"shop"}, {"hi", "pé"}, {"hi"}} { // "hi" is valid protobuf
			for _, claims := range []*structpb.Struct{nil, plan} {
				was := &oldpb.IssueRequest{Subject: "ada", Ttl: ttl, Audience: audience, Claims: claims}
				_, err := old.CallUnary(t.Context(), connect.NewRequest(was))
				same := ttl == nil && audience == nil && claims == nil
				if same != (err == nil) || err != nil && !strings.Contains(err.Error(), "0.0.1") {
					t.Errorf("old request %v: %v", was, err)
				}
				is := &v1.IssueRequest{User: "ada", Session: "phone", Ttl: ttl, Audience: audience, Claims: claims}
				if _, err := current.CallUnary(t.Context(), connect.NewRequest(is)); err != nil {
					t.Errorf("%v: %v", is, err)
				}
			}
		}
	}
}

func TestOldRoutesOverGRPC(t *testing.T) {
	s := serve(t, nil)
	revoke := connect.NewClient[oldpb.SubjectRequest, oldpb.RevokeResponse](
		s.h2c(t), s.url+"/keyquorum.v1.KeyService/Revoke", connect.WithGRPC())
	res, err := revoke.CallUnary(t.Context(), connect.NewRequest(&oldpb.SubjectRequest{Subject: "ada"}))
	if err != nil || res.Msg.GetKeyId() == "" {
		t.Errorf("got %v, %v", res, err)
	}
	// Field 2 is the session today: read as that, it would end nothing and report success.
	_, err = revoke.CallUnary(t.Context(),
		connect.NewRequest(&oldpb.SubjectRequest{Subject: "ada", ExpectedKeyId: "k"}))
	if violation, _ := detailOf[*v1.FieldViolation](t, err); violation.GetField() != "expectedKeyId" {
		t.Errorf("got %v", err)
	}
}

func TestAVerdictRepeatsTheUserAsSubject(t *testing.T) {
	for _, user := range []string{"ada", `a\`, `","user":"bob`, "é\u2028<"} {
		body, err := oldapi.AppendJSON(nil, &v1.VerifyResponse{Valid: true, User: &user})
		var got struct{ User, Subject string }
		if err != nil || json.Unmarshal(body, &got) != nil || got.User != user || got.Subject != user {
			t.Errorf("%q: got %s, %v", user, body, err)
		}
	}
}
