package client_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/client/clienttest"
	"github.com/keyquorum/keyquorum/internal/softkey"
	"github.com/keyquorum/keyquorum/internal/testkit"
)

func TestARefusalSaysWhichDemandsAreNotMet(t *testing.T) {
	t.Parallel()
	var refusal error
	kq, err := client.New(client.Config{Refuse: func(w http.ResponseWriter, _ *http.Request, status int, err error) {
		refusal = err
		w.WriteHeader(status)
	}})
	noError(t, err)
	defer kq.Close()
	fake := func(age time.Duration, bound bool) *client.Verified {
		v, err := client.FakeUser("ada", nil, client.WithRefresh(0, 0))
		noError(t, err)
		v.LoggedInAt, v.Bound = v.LoggedInAt.Add(-age), bound
		return v
	}
	plain, err := client.FakeUser("ada", nil)
	noError(t, err)
	const stepUp, old, unbound = `Bearer error="insufficient_user_authentication"`, `, max_age="300"`, `, acr_values="device-bound"`
	both := client.Demand{MaxAge: 5 * time.Minute, Bound: true}
	for name, c := range map[string]struct {
		user      *client.Verified
		demand    client.Demand
		challenge string
	}{
		"no demand":      {plain, client.Demand{}, ""},
		"a guest":        {nil, client.Demand{}, "Bearer"},
		"both are met":   {fake(4*time.Minute, true), both, ""},
		"too old":        {fake(6*time.Minute, true), both, stepUp + old},
		"not bound":      {fake(0, false), both, stepUp + unbound},
		"neither":        {plain, both, stepUp + old + unbound},
		"only bound":     {fake(time.Hour, true), client.Demand{Bound: true}, ""},
		"a negative age": {fake(-time.Hour, true), client.Demand{MaxAge: -time.Second}, stepUp + `, max_age="0"`},
		"the longest":    {plain, client.Demand{MaxAge: 1<<63 - 1}, stepUp + `, max_age="9223372036"`},
	} {
		refusal = nil
		w := httptest.NewRecorder()
		met := kq.Meets(w, httptest.NewRequestWithContext(client.NewContext(t.Context(), c.user), http.MethodGet, "/", nil), c.demand)
		if got := w.Header().Get("WWW-Authenticate"); got != c.challenge || met != (got == "") || met == (w.Code == http.StatusUnauthorized) {
			t.Errorf("%s: %v, %d, %s", name, met, w.Code, got)
		}
		if errors.Is(refusal, client.ErrLoginNotRecent) != strings.Contains(c.challenge, "max_age") ||
			errors.Is(refusal, client.ErrNotBound) != strings.Contains(c.challenge, "acr_values") ||
			errors.Is(refusal, client.ErrInvalidToken) || client.HTTPStatus(refusal) != w.Code {
			t.Errorf("%s: %v", name, refusal)
		}
	}
}

func TestRequireRecentNeedsAnAge(t *testing.T) {
	t.Parallel()
	for _, maxAge := range []time.Duration{0, 300, -time.Minute} {
		func() {
			defer func() {
				if text := fmt.Sprint(recover()); !strings.Contains(text, "maxAge") {
					t.Errorf("%v: %s", maxAge, text)
				}
			}()
			new(client.Client).RequireRecent(maxAge, whoami)
		}()
	}
}

// guardedUser returns the user that a guard finds for some cookies.
func guardedUser(t *testing.T, kq *client.Client, cookies string) (v *client.Verified) {
	t.Helper()
	w := httptest.NewRecorder()
	kq.Require(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		v = client.FromContext(r.Context())
	})).ServeHTTP(w, withCookies(cookies))
	if v == nil {
		t.Fatalf("status %d", w.Code)
	}
	return v
}

func TestOnlyALoginChangesTheLoginTime(t *testing.T) {
	t.Parallel()
	cluster := clienttest.NewWith(t, clienttest.Settings{NoLeases: true})
	kq, err := cluster.Client(client.Config{}).ForTenant(client.Tenant{Audience: "shop", CookieName: "s"})
	noError(t, err)
	h, first := kq.RequireRecent(5*time.Minute, whoami), browserLogin(t, kq.LoginBrowser, "", "ada")
	expectLoginTime := func(after, cookies string) {
		t.Helper()
		if got := guardedUser(t, kq, cookies).LoggedInAt; !got.Equal(first.LoggedInAt) || !got.Equal(first.IssuedAt) {
			t.Errorf("after %s: %v; the login was %+v", after, got, first.Verified)
		}
	}
	expectLoginTime("the login", first.access)
	expectPage(t, h, "ada", first.both())
	expectPage(t, h, "ada +s", first.refresh)

	cluster.Advance(6 * time.Minute)
	set := expectPage(t, h, "Unauthorized +s +s-refresh", first.refresh)
	access, refresh := "s="+set[0].Value+"; ", "s-refresh="+set[1].Value
	expectPage(t, h, "Unauthorized", access+refresh)
	expectLoginTime("a refresh", access)
	noError(t, ignore(kq.SetClaims(t.Context(), "ada", map[string]any{"auth_time": time.Now().Add(time.Hour).Unix()})))
	expectLoginTime("SetClaims", access+refresh)
	all, err := kq.Devices(t.Context(), first.Verified)
	if len(all) != 1 || !all[0].StartedAt.Truncate(time.Second).Equal(first.LoggedInAt) || all[0].Bound {
		t.Errorf("devices: %+v, %v", all, err)
	}
	expectPage(t, h, "ada", browserLogin(t, kq.LoginBrowser, refresh, "ada").both())
}

func TestPlainAndAdoptedSessionsAreNeverRecent(t *testing.T) {
	t.Parallel()
	kq := adoptingCluster(t).Client(client.Config{CookieName: "s", Legacy: oldCheck{}, LegacyCookie: client.LegacyCookie{Name: "jwt"}})
	h := kq.RequireRecent(time.Hour, whoami)
	set := expectPage(t, h, "Unauthorized -jwt +s +s-refresh", "jwt=phone.ada.signed")
	expectPage(t, h, "Unauthorized", "s="+set[1].Value)
	expectPage(t, h, "Unauthorized +s", "s-refresh="+set[2].Value)
	for _, bearer := range []string{"cron.ada.signed", token(t, kq, "ada"), token(t, kq, "ada", client.InSession("phone"))} {
		expectPage(t, h, "Unauthorized", "", bearer)
		expectPage(t, kq.Require(whoami), "ada", "", bearer)
	}
}

// The handler gets the session and the claims of the chosen token, so another one must not vouch for it.
func TestOnlyTheChosenTokenCanMeetADemand(t *testing.T) {
	t.Parallel()
	kq := clienttest.New(t).Client(client.Config{CookieName: "s"})
	h, recent, plain := kq.RequireRecent(time.Hour, whoami), logIn(t, kq, "ada").Reveal(), token(t, kq, "ada")
	expectPage(t, h, "Unauthorized", "s="+recent, plain)
	expectPage(t, h, "ada", "s="+plain, recent)
}

func TestTheLoginTimeLastsInTheCacheAndInGrace(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	cluster := clienttest.New(t)
	kq := cluster.Client(client.Config{CookieName: "s", Grace: time.Minute}).WithGrace(client.GraceForAllMethods)
	ada := browserLogin(t, kq.LoginBrowser, "", "ada")
	user := func() *client.Verified {
		v := guardedUser(t, kq, ada.access)
		if v.LoggedInAt.IsZero() || !v.LoggedInAt.Equal(ada.LoggedInAt) {
			t.Fatalf("%+v; the login was %+v", v, ada.Verified)
		}
		return v
	}
	testkit.Await(t, "a hit", func() bool { user(); return kq.Stats().Hits > 0 })
	cluster.Stop(0)
	testkit.Await(t, "grace", func() bool { return user().InGrace })
	expectPage(t, kq.RequireRecent(time.Hour, whoami), "ada", ada.access)
}

// boundPage returns a page that needs a bound session, with its client and cluster.
func boundPage(t *testing.T) (http.Handler, *client.Client, *clienttest.Cluster) {
	t.Helper()
	cluster := clienttest.NewWith(t, clienttest.Settings{NoLeases: true})
	kq := cluster.Client(client.Config{CookieName: "s", BindSessions: true})
	page := kq.RequireBound(whoami)
	return page, kq, cluster
}

func TestABrowserHasTimeToBindItsSession(t *testing.T) {
	t.Parallel()
	h, kq, _ := boundPage(t)
	login, key := httptest.NewRecorder(), softkey.New()
	ada, err := kq.LoginBrowser(login, withCookies(""), "ada")
	noError(t, err)
	first, began := httptest.NewRecorder(), time.Now()
	h.ServeHTTP(first, withCookies("s="+ada.Reveal()+"; s-refresh="+login.Result().Cookies()[1].Value))
	if set := first.Result().Cookies(); first.Code != http.StatusTemporaryRedirect || first.Header().Get("Location") != "/" ||
		len(set) != 1 || set[0].Name != "s" || set[0].MaxAge >= 0 || time.Since(began) < 500*time.Millisecond {
		t.Fatalf("after %v: %d, %v", time.Since(began), first.Code, first.Header())
	}

	var device struct {
		ID string `json:"session_identifier"`
	}
	post := func(step, proof string) *httptest.ResponseRecorder {
		w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, client.BindingPath+step, nil)
		r.Header.Set("Secure-Session-Response", proof)
		r.Header.Set("Sec-Secure-Session-Id", device.ID)
		h.ServeHTTP(w, r)
		return w
	}
	expectBound := func(want bool) {
		t.Helper()
		if all, err := kq.Devices(t.Context(), ada); len(all) != 1 || all[0].Bound != want {
			t.Errorf("devices: %+v, %v", all, err)
		}
	}
	challenge := strings.Split(login.Header().Get("Secure-Session-Registration"), `"`)[3]
	noError(t, json.NewDecoder(post("register", key.Registration(challenge)).Body).Decode(&device))
	expectBound(false)
	challenge = strings.Split(post("refresh", "").Header().Get("Secure-Session-Challenge"), `"`)[1]
	cookie := "s=" + post("refresh", key.Proof(challenge)).Result().Cookies()[0].Value
	expectBound(true)
	expectPage(t, h, "ada", cookie)
	if v := guardedUser(t, kq, cookie); !v.LoggedInAt.Equal(ada.LoggedInAt) {
		t.Errorf("%+v; the login was %+v", v, ada)
	}
}

func TestABrowserThatCannotBindIsRefusedAndStaysLoggedIn(t *testing.T) {
	t.Parallel()
	h, kq, cluster := boundPage(t)
	ada := browserLogin(t, kq.LoginBrowser, "", "ada")
	expectPage(t, h, "-s", ada.refresh)
	cluster.Advance(3 * time.Second)
	set := expectPage(t, h, "Unauthorized +s", ada.refresh)
	expectPage(t, h, "Unauthorized", ada.refresh+"s="+set[0].Value)
	expectPage(t, kq.Require(whoami), "ada", "s="+set[0].Value)
}

func TestNoCookieIsDeletedUnlessThatCanBindTheSession(t *testing.T) {
	t.Parallel()
	h, kq, cluster := boundPage(t)
	ada, other := browserLogin(t, kq.LoginBrowser, "", "ada"), browserLogin(t, kq.LoginBrowser, "", "ada")
	expectPage(t, h, "Unauthorized", ada.access)
	expectPage(t, h, "Unauthorized", ada.access+other.refresh)
	expectPage(t, h, "Unauthorized", ada.both(), ada.Reveal())
	expectPage(t, h, "Unauthorized", browserLogin(t, kq.LoginBrowser, "", "ada", client.RememberMe(false)).both())
	expectPage(t, cluster.Client(client.Config{CookieName: "s"}).RequireBound(whoami), "Unauthorized", ada.both())

	inGrace := *ada.Verified
	inGrace.InGrace = true
	for v, maxAge := range map[*client.Verified]time.Duration{&inGrace: 0, ada.Verified: -1} {
		expectPage(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			kq.Meets(w, r.WithContext(client.NewContext(r.Context(), v)), client.Demand{MaxAge: maxAge, Bound: true})
		}), "Unauthorized", ada.both())
	}
}

func TestASessionThatIsBoundToAKeyMeetsTheDemandAtOnce(t *testing.T) {
	t.Parallel()
	h, kq, _ := boundPage(t)
	options := []client.IssueOption{client.WithRefresh(0, 0), client.BindToKey(softkey.New().Thumbprint())}
	expectPage(t, h, "ada", "", token(t, kq, "ada", options...))
	if fake, err := client.FakeUser("ada", nil, options...); err != nil || !fake.Bound {
		t.Errorf("a fake user: %+v, %v", fake, err)
	}
}
