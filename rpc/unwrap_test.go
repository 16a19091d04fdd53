package rpc_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"testing"

	"google.golang.org/protobuf/proto"

	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// wantReceived posts a body with a text in place of its %s, and checks the request that reaches the service.
func (s *server) wantReceived(t *testing.T, procedure, body, text string, want proto.Message) {
	t.Helper()
	quoted, err := json.Marshal(text)
	if err != nil {
		t.Fatal(err)
	}
	if got := s.post(t, procedure, fmt.Sprintf(body, quoted)); got.status != http.StatusOK {
		t.Fatalf("%s with %q: %d %s", procedure, text, got.status, got.body)
	}
	if asked := s.node.requests(); !proto.Equal(asked[len(asked)-1], want) {
		t.Errorf("%s with %q: the service got %v, want %v", procedure, text, asked[len(asked)-1], want)
	}
}

func TestPastedTokensAndIDsAreUnwrapped(t *testing.T) {
	const revokeAPIToken = "/keyquorum.v1.AccessService/RevokeAPIToken"
	s := serve(t, nil)
	jwt, key, id, page := tokenOf("ada"), "AAAAAAAAAAEAAAAAAAAAAQ", "bearer234567abcd", "YWRhAA"
	for _, form := range []string{
		"%s", "Bearer %s", "bearer  %s", "%s\r\n", " %s\t", `"%s"`, "'%s'\n", "“%s”", "\ufeff%s", `"Bearer %s"`,
		`Bearer "%s"`, "Bearer Bearer %s", "Authorization: Bearer %s\r\n",
	} {
		wrap := func(text string) string { return fmt.Sprintf(form, text) }
		s.wantReceived(t, revoke, `{"token":%s}`, wrap(jwt), &v1.RevokeRequest{Token: &jwt})
		s.wantReceived(t, issue, `{"user":"a","renewsKeyId":%s}`, wrap(key), &v1.IssueRequest{User: "a", RenewsKeyId: &key})
		s.wantReceived(t, revokeAPIToken, `{"id":%s}`, wrap(id), &v1.RevokeAPITokenRequest{Id: id})
		s.wantReceived(t, list, `{"pageToken":%s}`, wrap(page), &v1.SessionServiceListRequest{PageToken: page})
	}
}

func TestNamesAndTokensToVerifyAreTakenLiterally(t *testing.T) {
	s := serve(t, nil)
	const text = `Bearer "ada" `
	s.wantReceived(t, verify, `{"token":%s}`, text, &v1.VerifyRequest{Token: text})
	s.wantReceived(t, revoke, `{"user":%s}`, text, &v1.RevokeRequest{User: text})
	s.wantReceived(t, list, `{"pageToken":%s}`, `""`, &v1.SessionServiceListRequest{PageToken: `""`})
}

// An older node forwards a wrapped token without having checked its user against the limits of the API token.
func TestAForwardedTokenIsNotUnwrapped(t *testing.T) {
	s := serve(t, nil)
	wrapped := "Bearer " + tokenOf("bob")
	s.post(t, revoke, `{"token":"`+wrapped+`"}`, forwardedFrom...)
	if asked := s.node.requests(); len(asked) != 1 || !proto.Equal(asked[0], &v1.RevokeRequest{Token: &wrapped}) {
		t.Errorf("the service got %v", asked)
	}
}
