package rpc_test

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/certs"
	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/internal/identity"
	"github.com/keyquorum/keyquorum/rpc"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

const logins = "/keyquorum.v1.LoginService/"

// legacyToken has the fields of Adopt that describe the token.
var legacyToken = `"legacyHash":"` + strings.Repeat("A", 43) + `=","legacyExpiresAt":"2030-01-01T00:00:00Z"`

func TestOnlyARevokerEndsSessionsWithSetClaims(t *testing.T) {
	s := secureServer(t)
	const request = `{"user":"ada","claims":{},"revokePlain":true}`
	status, body := s.send(t, s.as(t, certs.Files{}), logins[1:]+"SetClaims", "token-issuer", request)
	if status != http.StatusForbidden || !strings.Contains(body, "revokePlain") || len(s.node.requests()) > 0 {
		t.Errorf("as an issuer: %d %s", status, body)
	}
	both := s.as(t, s.ca.Client(t, "shop", identity.Issuer, identity.Revoker))
	if status, body := s.send(t, both, logins[1:]+"SetClaims", "", request); status != http.StatusOK {
		t.Errorf("with both roles: %d %s", status, body)
	}
	by := rpc.WithOrigin(t.Context(), fsm.Origin{Actor: "cert:shop", Source: "10.0.0.1", Node: "n2"})
	leader := leaderAt(s.as(t, s.ca.Node(t, "n2", "127.0.0.1")), s.url, "id2")
	req := &v1.SetClaimsRequest{User: "ada", Claims: &structpb.Struct{}, RevokePlain: true}
	if _, err := rpc.AtLeader(by, leader, req, new(fakeNode).SetClaims); err != nil {
		t.Errorf("forwarded: %v", err)
	}
}

func TestAnOlderLeaderRefusesNewFeatures(t *testing.T) {
	old := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", r.Header.Get("Content-Type"))
		if r.URL.Path != issue {
			http.NotFound(w, r)
		} else if r.Header.Get("Content-Type") == "application/json" {
			w.WriteHeader(http.StatusBadRequest)
			_, _ = io.WriteString(w, `{"code":"invalid_argument","message":"label: unknown field: there are user"}`)
		}
	}))
	t.Cleanup(old.Close)
	leader, n := leaderAt(old.Client(), old.URL, "id2"), new(fakeNode)
	if _, err := rpc.AtLeader(t.Context(), leader, &v1.IssueRequest{User: "ada"}, n.Issue); err != nil {
		t.Error(err)
	}
	_, labelled := rpc.AtLeader(t.Context(), leader, &v1.IssueRequest{User: "ada", Label: new("phone")}, n.Issue)
	_, login := rpc.AtLeader(t.Context(), leader, &v1.LoginRequest{User: "ada"}, n.Login)
	if !errors.Is(labelled, fault.ErrFormat) || !errors.Is(login, fault.ErrFormat) {
		t.Errorf("Issue with a label: %v; Login: %v", labelled, login)
	}
}
