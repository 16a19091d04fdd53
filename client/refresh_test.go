package client_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/client/clienttest"
)

// logIn begins a session with a refresh token and the plan "pro".
func logIn(t *testing.T, kq *client.Client, user string, options ...client.IssueOption) *client.Token {
	t.Helper()
	options = append([]client.IssueOption{client.WithRefresh(0, 0)}, options...)
	issued, err := kq.Issue(t.Context(), user, profile{Plan: "pro"}, options...)
	noError(t, err)
	return issued
}

func expectInvalid(t *testing.T, err error) {
	t.Helper()
	if !errors.Is(err, client.ErrInvalidToken) {
		t.Errorf("%v; want ErrInvalidToken", err)
	}
}

func TestALoginHasItsOptions(t *testing.T) {
	t.Parallel()
	kq, ctx := clienttest.New(t).Client(client.Config{Audience: "shop"}), t.Context()
	issued := logIn(t, kq, "ada", client.WithTTL(time.Minute), client.WithRefresh(time.Hour, 48*time.Hour),
		client.InSession("phone"), client.WithLabel("Firefox"))
	me := verifier(t, kq)(kq.Refresh(ctx, issued.RevealRefresh()))
	if issued.Session != "phone" || me.Session != "phone" || me.ExpiresAt.Sub(me.IssuedAt) > 61*time.Second {
		t.Errorf("%+v, %+v", issued, me)
	}
	all, err := kq.Sessions(ctx, "ada")
	if len(all) != 1 || all[0].Label != "Firefox" ||
		all[0].RefreshExpiresAt.Sub(me.IssuedAt).Round(time.Minute) != time.Hour {
		t.Errorf("%+v, %v", all, err)
	}
	if c := kq.RefreshCookie(issued); (c.MaxAge+30)/60 != 48*60 || !c.HttpOnly || !c.Secure {
		t.Error(c)
	}
	encoded, _ := json.Marshal(issued)
	if printed := fmt.Sprintf("%+v %#v %s", issued, *issued, encoded); strings.Contains(printed, "kqr_") {
		t.Error(printed)
	}
	var copied map[string]any
	noError(t, me.AllClaims(&copied))
	noError(t, ignore(kq.SetClaims(ctx, "ada", copied)))
}

func TestBadRefreshInputIsRefused(t *testing.T) {
	t.Parallel()
	kq, ctx := clienttest.New(t).Client(client.Config{}), t.Context()
	issued, plain := logIn(t, kq, "ada"), verifier(t, kq)(kq.Issue(ctx, "ada", nil))
	good := issued.RevealRefresh()
	cut, oversized := good[:len(good)-4], good+strings.Repeat("A", 1<<20)
	for _, bad := range []string{"", issued.Reveal(), cut, oversized, good + "\xff"} {
		expectInvalid(t, ignore(kq.Refresh(ctx, bad)))
	}
	for field, err := range map[string]error{
		"idle":     ignore(kq.Issue(ctx, "ada", nil, client.WithRefresh(time.Minute, 0))),
		"max":      ignore(kq.Issue(ctx, "ada", nil, client.WithRefresh(0, -time.Hour))),
		"options":  ignore(kq.Renew(ctx, plain, nil, client.WithRefresh(0, 0))),
		"token":    kq.RevokeToken(ctx, ""),
		"verified": kq.LogoutOthers(ctx, nil),
	} {
		if e, ok := errors.AsType[*client.Error](err); !ok || e.Field != field {
			t.Errorf("%s: %v", field, err)
		}
	}
	const advice = "options: a renewal cannot add a refresh token: pass WithRefresh to Issue"
	if _, err := kq.Renew(ctx, plain, nil, client.WithRefresh(0, 0)); err == nil || !strings.HasSuffix(err.Error(), advice) {
		t.Errorf("a renewal with WithRefresh: %v", err)
	}
	if _, err := kq.Renew(ctx, verifier(t, kq)(kq.Refresh(ctx, good)), nil); client.HTTPStatus(err) != 400 {
		t.Errorf("a renewal: %v", err)
	}
}

func TestSetCookiesReplacesOrDeletesTheRefreshCookie(t *testing.T) {
	t.Parallel()
	cluster := clienttest.New(t)
	kq := cluster.Client(client.Config{})
	login := logIn(t, kq, "ada")
	plain, _ := kq.Issue(t.Context(), "bob", nil)
	accessOnly, _ := kq.Refresh(t.Context(), login.RevealRefresh())
	failed, _ := kq.Refresh(t.Context(), "")
	for token, want := range map[*client.Token]string{
		login: "+__Host-session +__Host-refresh", plain: "+__Host-session -__Host-refresh",
		nil: "-__Host-session -__Host-refresh", accessOnly: "+__Host-session", failed: "",
	} {
		expectPage(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { kq.SetCookies(w, token) }), want, "")
	}
	c := cluster.Client(client.Config{CookiePath: "/app"}).RefreshCookie(login)
	if c.Name != "__Secure-refresh" || c.Path != "/app" {
		t.Error(c)
	}
}

func TestOtherDevicesAndTokensAreLoggedOut(t *testing.T) {
	t.Parallel()
	kq, ctx := clienttest.New(t).Client(client.Config{}), t.Context()
	phone, desk, unnamed := logIn(t, kq, "ada"), logIn(t, kq, "ada"), token(t, kq, "ada")
	noError(t, kq.LogoutOthers(ctx, verifier(t, kq)(phone, nil)))
	expectInvalid(t, ignore(kq.Refresh(ctx, desk.RevealRefresh())))
	expectInvalid(t, ignore(kq.Verify(ctx, unnamed)))
	noError(t, ignore(kq.Verify(ctx, phone.Reveal())))
	noError(t, kq.RevokeToken(ctx, phone.RevealRefresh()))
	expectInvalid(t, ignore(kq.Verify(ctx, phone.Reveal())))
}

func TestChangedClaimsArriveWithTheNextRefresh(t *testing.T) {
	t.Parallel()
	kq, ctx := clienttest.New(t).Client(client.Config{Audience: "shop"}), t.Context()
	phone, desk, plain := logIn(t, kq, "ada"), logIn(t, kq, "ada"), token(t, kq, "ada")
	plan := func(device *client.Token) string {
		var p profile
		noError(t, verifier(t, kq)(kq.Refresh(ctx, device.RevealRefresh())).Claims(&p))
		return p.Plan
	}
	res, err := kq.SetClaims(ctx, "ada", profile{Plan: "free"}, client.OnlySession(phone.Session))
	if res.Sessions != 1 || plan(phone) != "free" || plan(desk) != "pro" {
		t.Errorf("one session: %+v, %v", res, err)
	}
	expectInvalid(t, ignore(kq.Verify(ctx, phone.Reveal())))
	noError(t, ignore(kq.Verify(ctx, plain)))
	res, err = kq.SetClaims(ctx, "ada", nil, client.RevokePlain())
	if res != (client.ClaimsResult{Sessions: 2, PlainSessions: 1}) || plan(phone)+plan(desk) != "" {
		t.Errorf("all sessions: %+v, %v", res, err)
	}
	expectInvalid(t, ignore(kq.Verify(ctx, plain)))
}
