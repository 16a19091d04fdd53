package client_test

import (
	"errors"
	"maps"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/client/clienttest"
)

type jwtProfile struct {
	jwt.RegisteredClaims
	Profile
}

// verifier returns a function that verifies the result of Issue or Renew.
func verifier(t *testing.T, kq *client.Client) func(*client.Token, error) *client.Verified {
	t.Helper()
	return func(issued *client.Token, err error) *client.Verified {
		t.Helper()
		noError(t, err)
		me, err := kq.Verify(t.Context(), issued.Reveal())
		noError(t, err)
		return me
	}
}

func TestRegisteredClaimsAreDecodedAndCanBePassedBack(t *testing.T) {
	t.Parallel()
	kq := clienttest.NewWith(t, clienttest.Settings{Issuer: "acme"}).Client(client.Config{Audience: "shop"})
	verified, ctx := verifier(t, kq), t.Context()
	me := verified(kq.Issue(ctx, "ada", Profile{"pro"}))
	var (
		typed    jwtProfile
		mapped   jwt.MapClaims
		own, all map[string]any
		partial  struct {
			Profile
			User    string `json:"sub"`
			Session string `json:"sid"`
		}
		unrelated struct {
			Profile
			Sub bool `json:",omitempty"`
		}
	)
	noError(t, errors.Join(me.Claims(&typed), me.Claims(&mapped), me.Claims(&own), me.AllClaims(&all),
		me.Claims(&partial), me.Claims(&unrelated)))
	if typed.Subject != "ada" || typed.Issuer != "acme" || !typed.ExpiresAt.Equal(me.ExpiresAt) ||
		mapped["sub"] != "ada" || all["aud"] != "shop" || partial.User != "ada" || len(own) != 1 {
		t.Error(typed, mapped, own, all, partial)
	}
	check := func(next *client.Verified) {
		t.Helper()
		var got map[string]any
		if err := next.Claims(&got); err != nil || !maps.Equal(got, own) {
			t.Error(got, err)
		}
	}
	for _, claims := range []any{typed, mapped, own, all, partial, unrelated} {
		next := verified(kq.Renew(ctx, me, claims))
		check(next)
		check(verified(kq.Renew(ctx, next, claims)))
	}
	check(verified(kq.Issue(ctx, "ada", typed, client.InSession("phone"))))

	typed.ExpiresAt = jwt.NewNumericDate(me.ExpiresAt.Add(time.Hour))
	for _, err := range []error{
		ignore(kq.Renew(ctx, me, typed)),
		ignore(kq.Issue(ctx, "ada", jwt.RegisteredClaims{ExpiresAt: typed.ExpiresAt})),
	} {
		if e, ok := errors.AsType[*client.Error](err); !ok || e.Field != "claims.exp" {
			t.Errorf("with the caller's own exp: %v", err)
		}
	}
}

func TestKeepTTLKeepsTheLifetimeUpToTheLimit(t *testing.T) {
	t.Parallel()
	for _, ttl := range []time.Duration{30 * 24 * time.Hour, time.Hour - time.Second} {
		kq := clienttest.NewWith(t, clienttest.Settings{MaxTTL: ttl}).Client(client.Config{})
		verified, ctx := verifier(t, kq), t.Context()
		me := verified(kq.Issue(ctx, "ada", nil, client.WithTTL(ttl), client.KeepTTL()))
		for i := range 2 {
			me.IssuedAt = me.ExpiresAt.Add(-ttl - time.Second)
			if ttl%time.Hour == 0 && i == 0 { // as if it was issued on a full second
				me.IssuedAt = me.ExpiresAt.Add(-ttl)
			}
			me = verified(kq.Renew(ctx, me, nil, client.KeepTTL()))
			if got := me.ExpiresAt.Sub(me.IssuedAt); got < ttl || got > ttl+time.Second {
				t.Fatalf("%v became %v", ttl, got)
			}
		}
		if me = verified(kq.Renew(ctx, me, nil)); me.ExpiresAt.Sub(me.IssuedAt) > 16*time.Minute {
			t.Errorf("without the option: %+v", me)
		}
	}
}

func TestAFakeUserHasClaimsButNoAccess(t *testing.T) {
	t.Parallel()
	me, err := client.FakeUser("ada", Profile{"pro"}, client.InSession("phone"), client.WithTTL(time.Hour))
	noError(t, err)
	var got jwtProfile
	noError(t, me.Claims(&got))
	if got.Subject != "ada" || got.Plan != "pro" || got.ExpiresAt.Sub(me.IssuedAt) != time.Hour || me.Session != "phone" {
		t.Errorf("%+v, %+v", me, got)
	}
	kq := clienttest.New(t).Client(client.Config{})
	for i, err := range []error{
		kq.Logout(t.Context(), me),
		ignore(kq.Renew(t.Context(), me, nil)),
		ignore(client.FakeUser("ada", map[string]string{"sub": "bob"})),
	} {
		if client.HTTPStatus(err) != 400 {
			t.Errorf("case %d: %v", i, err)
		}
	}
}
