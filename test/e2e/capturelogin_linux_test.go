package e2e_test

import (
	"crypto/rand"
	"errors"
	"slices"
	"testing"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
	"github.com/keyquorum/keyquorum/internal/seal"
	"github.com/keyquorum/keyquorum/internal/token"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// logIn begins a session that can refresh at each node, and changes its claims.
func (s *story) logIn(t *testing.T) {
	t.Helper()
	for _, n := range s.c.Nodes {
		api, user := s.c.ClientOf([]string{n.Addr()}, rpcclient.InOrder()), "login-"+n.Name
		res, err := api.Login(t.Context(), &v1.LoginRequest{User: user, Claims: s.claims(t)})
		if err != nil {
			t.Fatal(err)
		}
		s.tokens, s.refresh = append(s.tokens, res.GetToken()), append(s.refresh, res.GetRefreshToken())
		changed, err := api.SetClaims(t.Context(), &v1.SetClaimsRequest{User: user, Claims: s.claims(t)})
		if err != nil || changed.GetSessions() != 1 {
			t.Fatalf("SetClaims: %v, %v", changed, err)
		}
	}
}

// claims returns new claims, whose name and value are searched for.
func (s *story) claims(t *testing.T) *structpb.Struct {
	t.Helper()
	name, value := rand.Text(), rand.Text()
	s.secrets.bytes(t, "a stored claim's name", []byte(name))
	s.secrets.bytes(t, "a stored claim's value", []byte(value))
	return &structpb.Struct{Fields: map[string]*structpb.Value{name: structpb.NewStringValue(value)}}
}

// refreshAndLogOut uses each refresh token, also in requests that fail, since those are logged.
func (s *story) refreshAndLogOut(t *testing.T) {
	t.Helper()
	for i, raw := range s.refresh {
		api := s.c.ClientOf([]string{s.c.Nodes[i].Addr()}, rpcclient.InOrder())
		res, err := api.Refresh(t.Context(), &v1.RefreshRequest{RefreshToken: raw})
		if err != nil {
			t.Fatal(err)
		}
		s.tokens = append(s.tokens, res.GetToken())
		if res, err := api.Verify(t.Context(), &v1.VerifyRequest{Token: raw}); err != nil || res.GetValid() {
			t.Errorf("Verify of a refresh token: %v, %v", res, err)
		}
		s.cli(t, "sessions", res.GetUser())
		if _, err := api.Revoke(t.Context(), &v1.RevokeRequest{Token: &raw}); err != nil {
			t.Fatal(err)
		}
		for _, refused := range []string{raw, raw + "x"} {
			_, err := api.Refresh(t.Context(), &v1.RefreshRequest{RefreshToken: refused})
			if !errors.Is(err, rpcclient.ErrConflict) {
				t.Fatalf("a refresh after the logout: %v", err)
			}
			s.printed = append(s.printed, err.Error()...)
		}
	}
}

// knowsLogins collects the refresh tokens, and the secrets in the log that have made them.
func (s *story) knowsLogins(t *testing.T, keyring *seal.Keyring) {
	t.Helper()
	for _, raw := range s.refresh {
		s.secrets.text(t, "a refresh token", raw)
		s.secrets.text(t, "a refresh token's MAC", raw[len(raw)-32:])
		parsed, _ := token.ParseRefresh(raw)
		if !slices.ContainsFunc(s.logins, func(op fsm.Login) bool {
			key, err := keyring.OpenSecret(op.User, op.Secret.Random, op.Secret.Sealed)
			if err != nil {
				t.Fatal(err)
			}
			s.secrets.bytes(t, "a session's secret", key.Bytes())
			return parsed.Genuine(raw, key)
		}) {
			t.Fatalf("none of %d secrets has made a refresh token", len(s.logins))
		}
	}
}
