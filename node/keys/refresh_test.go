package keys_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/internal/seal"
	"github.com/keyquorum/keyquorum/node/keyring"
	"github.com/keyquorum/keyquorum/node/keys"
	"github.com/keyquorum/keyquorum/rpc"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

var errLogIn = &fsm.Refusal{Code: fsm.CodeSessionEnded}

// newLeaders returns two rigs with one keyring, and a refresh token of a session that only the first has.
func newLeaders(t *testing.T) (current, behind *rig, req *v1.RefreshRequest) {
	t.Helper()
	master, err := seal.NewKeyring()
	if err != nil {
		t.Fatal(err)
	}
	share := func(cfg *keys.Config) {
		cfg.Keyring, cfg.Secrets = master, &keyring.Keyring{Keyring: master, View: cfg.State().View}
	}
	current, behind = newRig(t, share), newRig(t, share)
	if _, err := current.propose(t.Context(), fsm.Command{Op: fsm.Upgrade{Format: 2}}); err != nil {
		t.Fatal(err)
	}
	behind.apply(current.entries[1])
	res, err := current.Login(t.Context(), &v1.LoginRequest{User: "ada", Session: "phone"})
	if err != nil {
		t.Fatal(err)
	}
	return current, behind, &v1.RefreshRequest{RefreshToken: res.GetRefreshToken()}
}

func TestALeaderThatIsBehindLogsNobodyOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		current, behind, req := newLeaders(t)
		behind.round = func(context.Context) error { return fault.ErrNoLeader }
		if _, err := behind.Refresh(t.Context(), req); !errors.Is(err, fault.ErrNoLeader) {
			t.Errorf("deposed: %v", err)
		}
		if res, err := behind.Revoke(t.Context(), &v1.RevokeRequest{Token: &req.RefreshToken}); err == nil {
			t.Errorf("deposed, it confirmed a logout: %v", res)
		}
		behind.round, behind.unproved = nil, true
		if _, err := behind.Refresh(t.Context(), req); !errors.Is(err, fault.ErrStale) {
			t.Errorf("with a state that was replaced after the round: %v", err)
		}
		behind.round, behind.unproved = func(context.Context) error { return behind.apply(current.entries[2]).Err }, false
		if _, err := behind.Refresh(t.Context(), req); err != nil {
			t.Errorf("after catching up: %v", err)
		}
	})
}

func TestALeaderThatIsBehindEnforcesTheLimitsOfANewAPIToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, _, req := newLeaders(t)
		caller := fsm.APIToken{
			ID: "abcdefghijklmnop", Hash: make([]byte, 32), Roles: []string{"issuer"},
			Limits: fsm.Limits{Audiences: []string{"shop"}},
		}
		r.round = func(ctx context.Context) error {
			_, err := r.propose(ctx, fsm.Command{Origin: fsm.Origin{Actor: "test"}, Op: fsm.PutAPIToken{Token: caller}})
			return err
		}
		ctx := rpc.WithOrigin(t.Context(), fsm.Origin{Actor: fsm.APITokenActor(caller.ID)})
		if _, err := r.Refresh(ctx, req); !errors.Is(err, fault.ErrPermissionDenied) {
			t.Error(err)
		}
	})
}

func TestABadOrLateRefreshTokenWritesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, _, req := newLeaders(t)
		raw, written, revision := req.GetRefreshToken(), len(r.commands), r.fsm.View().Revision()
		bad := []string{raw + "A", raw + strings.Repeat("A", 1<<20)}
		for i := range raw {
			other := "B"
			if raw[i] == 'B' {
				other = "C"
			}
			bad = append(bad, raw[:i], raw[:i]+other+raw[i+1:])
		}
		for _, text := range bad {
			if _, err := r.Refresh(t.Context(), &v1.RefreshRequest{RefreshToken: text}); !errors.Is(err, errLogIn) {
				t.Errorf("%.100q: %v", text, err)
			}
		}
		late, cancel := context.WithTimeout(t.Context(), 0)
		defer cancel()
		if _, err := r.Refresh(late, req); !errors.Is(err, context.DeadlineExceeded) || len(r.commands) != written {
			t.Errorf("%d commands were proposed; a late request got %v", len(r.commands)-written, err)
		}
		for _, text := range bad {
			res, err := r.Revoke(t.Context(), &v1.RevokeRequest{Token: &text})
			if res.GetNote() == "" || res.GetRevision() != revision {
				t.Errorf("a logout by %.100q: %v, %v", text, res, err)
			}
		}
		if _, err := r.Refresh(t.Context(), req); err != nil {
			t.Errorf("the genuine token: %v", err)
		}
	})
}

func TestALeaderThatIsBehindConfirmsNoLogoutOfALegacyToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, _, _ := newLeaders(t)
		r.round = func(ctx context.Context) error {
			_, err := r.propose(ctx, fsm.Command{Op: fsm.UpdateSettings{AdoptUntil: new(time.Now().Add(time.Hour))}})
			return err
		}
		res, err := r.Revoke(t.Context(), &v1.RevokeRequest{Token: new("a.legacy.token")})
		if err == nil || !strings.Contains(err.Error(), "revoke its user by name") {
			t.Errorf("%v, %v", res, err)
		}
	})
}
