package client_test

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/client/clienttest"
)

// oldCheck accepts the tokens DEVICE.USER.signed, with or without padding.
type oldCheck struct{}

func (oldCheck) VerifyLegacy(_ context.Context, token string) (client.LegacyToken, error) {
	parts := strings.Split(strings.TrimRight(token, "="), ".")
	switch parts[2] {
	case "signed":
		claims := map[string]string{"sub": parts[1], "plan": "pro"}
		return client.LegacyToken{User: parts[1], ExpiresAt: time.Now().Add(time.Hour), Claims: claims}, nil
	case "outage":
		return client.LegacyToken{}, client.ErrUnavailable
	}
	return client.LegacyToken{}, errors.New("forged")
}

func adoptingCluster(t *testing.T) *clienttest.Cluster {
	t.Helper()
	return clienttest.NewWith(t, clienttest.Settings{AdoptUntil: time.Now().Add(2 * time.Hour)})
}

func TestALegacyCookieIsReplaced(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"jwt", "s"} {
		cfg := client.Config{CookieName: "s", Legacy: oldCheck{}, LegacyCookie: client.LegacyCookie{Name: name}}
		kq := adoptingCluster(t).Client(cfg)
		h, ada, bob := kq.Require(kq.Require(whoami)), name+"=phone.ada.signed", name+"=phone.bob.signed"
		lost := expectPage(t, h, "ada -"+name+" +s +s-refresh", ada)
		set := expectPage(t, h, "ada -"+name+" +s +s-refresh", ada+"=")
		if all, err := kq.Sessions(t.Context(), "ada"); len(all) != 1 || lost[2].Value == set[2].Value {
			t.Errorf("a retry must get another refresh token of the same session: %v, %v", all, err)
		}
		expectPage(t, h, "ada +s", bob+"; s-refresh="+set[2].Value)
		expectPage(t, h, "Bad Request", ada+"; "+bob)
		expectPage(t, h, "Unauthorized", name+"=phone.ada.forged")
		expectPage(t, h, "Service Unavailable", name+"=phone.ada.outage")
		noError(t, kq.RevokeUser(t.Context(), "cy"))
		expectPage(t, h, "Unauthorized", name+"=phone.cy.signed")
		logout := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { kq.SetCookies(w, nil) })
		expectPage(t, kq.Require(logout), "-"+name+" -s -s-refresh", bob)
	}
}

func TestALegacyBearerTokenWorksUntilItsLogout(t *testing.T) {
	t.Parallel()
	const ada = "cron.ada.signed"
	var calls loginCalls
	cluster, ctx := adoptingCluster(t), t.Context()
	kq := cluster.Client(client.Config{CookieName: "s", Legacy: oldCheck{}, WrapTransport: calls.wrap})
	h, other := kq.Require(whoami), cluster.Client(client.Config{Legacy: oldCheck{}})
	valid, revoked := tokens(t, kq)
	expectPage(t, h, "ada", "", ada)
	expectPage(t, h, "ada -s", "s="+revoked, ada)
	expectPage(t, h, "Bad Request", "s="+valid, ada)
	expectPage(t, h, "Unauthorized", "", "cron.ada.forged")
	expectPage(t, h, "Unauthorized", "s="+ada) // no LegacyCookie
	forum := cluster.Client(client.Config{Audience: "forum", Legacy: oldCheck{}}).Require(whoami)
	expectPage(t, forum, "ada", "", ada)
	adopted, err := other.Adopt(ctx, ada)
	noError(t, err)
	me := verifier(t, other)(other.Refresh(ctx, adopted.RevealRefresh()))
	if expectPage(t, h, "ada", "", ada); calls.Load() != 1 {
		t.Errorf("%d adoptions", calls.Load())
	}
	if kq.RevokeToken(ctx, ada) == nil {
		t.Error("RevokeToken reports a logout that it cannot make")
	}
	noError(t, other.Logout(ctx, me))
	expectPage(t, h, "Unauthorized", "", ada)
	noError(t, other.RevokeUser(ctx, "ada"))
	expectPage(t, forum, "Unauthorized", "", ada)
}

func TestMistakesInAdoptionAreNoLogouts(t *testing.T) {
	t.Parallel()
	cluster := clienttest.New(t)
	kq := cluster.Client(client.Config{Legacy: oldCheck{}})
	expectPage(t, kq.Optional(whoami), "Service Unavailable", "", "phone.ada.signed")
	with := func(cfg client.Config, cookie string) error {
		cfg.Addrs, cfg.LegacyCookie.Name = cluster.Addrs(), cookie
		return ignore(client.New(cfg))
	}
	for want, err := range map[string]error{
		"adopt-until":   ignore(kq.Adopt(t.Context(), "phone.ada.signed")),
		"set User":      ignore(kq.Adopt(t.Context(), "phone..signed")),
		"Config.Legacy": ignore(cluster.Client(client.Config{}).Adopt(t.Context(), "phone.ada.signed")),
		"set Legacy":    with(client.Config{}, "jwt"),
		"NoRefresh":     with(client.Config{Legacy: oldCheck{}, NoRefresh: true}, "jwt"),
		"LegacyCookie":  with(client.Config{Legacy: oldCheck{}}, "a b"),
	} {
		if client.HTTPStatus(err) != 500 || !strings.Contains(err.Error(), want) {
			t.Errorf("%v; want %q", err, want)
		}
	}
}
