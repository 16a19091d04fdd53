package main

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/keyquorum/keyquorum/internal/identity"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1/keyquorumv1connect"
)

// accessNode is a node with one API token, which was created by another one.
type accessNode struct {
	keyquorumv1connect.UnimplementedAccessServiceHandler
	created *v1.CreateAPITokenRequest
	revoked *v1.RevokeAPITokenRequest
	// lost is how many answers to RevokeAPIToken are lost. err is the error of the next answer.
	lost atomic.Int32
	err  error
}

func (n *accessNode) serve(t *testing.T) *shell {
	_, handler := keyquorumv1connect.NewAccessServiceHandler(n)
	s := httptest.NewServer(handler)
	t.Cleanup(s.Close)
	return at(t, s.URL)
}

func (n *accessNode) CreateAPIToken(_ context.Context, r *v1.CreateAPITokenRequest) (*v1.CreateAPITokenResponse, error) {
	n.created = r
	return &v1.CreateAPITokenResponse{Token: "kq_a_b", Id: "a"}, nil
}

func (n *accessNode) tokens() []*v1.APIToken {
	return []*v1.APIToken{{
		Id: "made", Roles: []v1.APIToken_Role{v1.APIToken_ISSUER, v1.APIToken_REVOKER}, Creator: "token:a",
		Limits: &v1.APIToken_Limits{Users: []string{"ada"}, UserPrefixes: []string{"customer:"}, Audiences: []string{"shop"}, MaxTtl: durationpb.New(time.Minute)},
	}}
}

func (n *accessNode) ListAPITokens(context.Context, *v1.ListAPITokensRequest) (*v1.ListAPITokensResponse, error) {
	return &v1.ListAPITokensResponse{Tokens: n.tokens()}, nil
}

func (n *accessNode) RevokeAPIToken(_ context.Context, r *v1.RevokeAPITokenRequest) (*v1.RevokeAPITokenResponse, error) {
	if n.lost.Add(-1) >= 0 {
		panic(http.ErrAbortHandler)
	}
	n.revoked = r
	return &v1.RevokeAPITokenResponse{Made: n.tokens()}, n.err
}

func TestFlagsOfAPITokenCreate(t *testing.T) {
	n := new(accessNode)
	sh := n.serve(t)
	r := sh.must(0, strings.Fields("api-token create --name shop --role issuer,revoker --role viewer --ttl 8760h "+
		"--user ada --user b,c --user-prefix customer: --audience shop --max-ttl 15m")...)
	if r.out != "kq_a_b\n" {
		t.Errorf("%q", r.out)
	}
	want := &v1.CreateAPITokenRequest{
		Name: "shop", Roles: []v1.APIToken_Role{v1.APIToken_ISSUER, v1.APIToken_REVOKER, v1.APIToken_VIEWER}, Ttl: durationpb.New(8760 * time.Hour),
		Limits: &v1.APIToken_Limits{
			Users: []string{"ada", "b,c"}, UserPrefixes: []string{"customer:"}, Audiences: []string{"shop"}, MaxTtl: durationpb.New(15 * time.Minute),
		},
	}
	if !proto.Equal(n.created, want) {
		t.Errorf("the request was %v", n.created)
	}
	sh.must(0, "api-token", "create", "--role", "operator", "--ttl", "never")
	if !proto.Equal(n.created, &v1.CreateAPITokenRequest{Roles: []v1.APIToken_Role{v1.APIToken_OPERATOR}, NeverExpires: true}) {
		t.Errorf("the request was %v", n.created)
	}
	wants(t, sh.must(2, "api-token", "create", "--role", "operator").errors, "missing flags: --ttl")
	wants(t, sh.must(2, "api-token", "create", "--role", "operator", "--ttl", "ever").errors, `--ttl: "ever" is not a duration: write it like 90s, 15m, 1h30m or 30d, or never`)
	wants(t, sh.must(2, "issue", "ada", "--ttl", "never").errors, `--ttl: "never" is not a duration`)
	wants(t, sh.must(0, "api-token").out, "made", "issuer,revoker", "--user ada --user-prefix customer: --audience shop --max-ttl 1m")
}

func TestARevocationListsTheAPITokensThatItCreated(t *testing.T) {
	n := new(accessNode)
	sh := n.serve(t)
	wants(t, sh.must(0, "api-token", "revoke", "a").out, "Revoked API token a.", "still valid", "made  ")
	wants(t, sh.must(0, "api-token", "revoke", "a", "--and-made").out, "Revoked API token a.", "Also revoked", "made  ")
	if !n.revoked.GetAndMade() {
		t.Error("the request did not ask to revoke them")
	}
}

// If the answer is lost, the client repeats the request, and so learns whether the token was revoked. If a token has revoked
// itself, the second request is refused.
func TestARevocationIsRepeatedIfItsAnswerIsLost(t *testing.T) {
	t.Parallel()
	id, text, _ := identity.NewAPIToken()
	for _, c := range []struct {
		name, id string
		err      error
		code     int
		told     string
	}{
		{"its own", id, refusal(connect.CodeUnauthenticated, "revoked"), 0, "Revoked API token " + id},
		{"another", "other", nil, 0, "Revoked API token other"},
		{"another, by a token that was revoked", "other", refusal(connect.CodeUnauthenticated, "revoked"), 1, "unauthenticated"},
		{"not revoked yet", id, nil, 0, "Revoked API token " + id},
	} {
		n := &accessNode{err: c.err}
		n.lost.Store(2)
		sh := n.serve(t)
		sh.env["KEYQUORUM_API_TOKEN"] = text
		r := sh.must(c.code, "api-token", "revoke", c.id)
		wants(t, r.out+r.errors, c.told)
	}
}
