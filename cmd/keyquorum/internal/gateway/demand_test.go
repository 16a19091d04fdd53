package gateway_test

import (
	"strings"
	"testing"

	"github.com/keyquorum/keyquorum/internal/softkey"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

const demandingRules = `
rules:
  - {path: /email, recent: 5m}
  - {path: /keys, bound: true}
  - {path: /admin, recent: 5m, claims: {role: admin}}
`

func TestARuleDemandsARecentLogin(t *testing.T) {
	t.Parallel()
	r := start(t, demandingRules, refreshing)
	auth := func(page, cookies string) string { return dump(r.ask("GET", "/auth"+page, "", "Cookie", cookies)) }
	const refusal = `Www-Authenticate:[Bearer error="insufficient_user_authentication", max_age="300"]`
	ada := r.logIn("shop", "ada")
	r.contains(auth("/email", "session="+ada.Reveal()), "200 ", "X-Auth-User:[ada]")
	r.contains(auth("/email", ""), "401 ", "Www-Authenticate:[Bearer]")
	got := auth("/email", "session="+r.issue("shop", "bob", nil))
	r.contains(got, "401 ", refusal, "X-Auth-User:[]")
	r.lacks(got, "Set-Cookie")

	r.cluster.Advance(quiet)
	got = auth("/email", refreshCookie(ada))
	r.contains(got, "401 ", refusal, "Set-Cookie:[session=ey")
	r.lacks(got, "Keyquorum-", "kqr_")
	r.contains(auth("/admin", refreshCookie(ada)), "403 ") // a new login would not help
	r.contains(auth("/", refreshCookie(ada)), "200 ")
}

func TestARuleDemandsABoundSession(t *testing.T) {
	t.Parallel()
	r := start(t, demandingRules)
	auth := func(token string) string {
		return strings.ToLower(dump(r.ask("GET", "/auth/keys", "", "Authorization", "Bearer "+token)))
	}
	bound, err := r.nodes.Login(t.Context(), &v1.LoginRequest{User: "ada", Audience: []string{"shop"}, DpopJkt: new(softkey.New().Thumbprint())})
	if err != nil {
		t.Fatal(err)
	}
	r.contains(auth(bound.GetToken()), "200 ", "x-auth-user:[ada]")
	r.contains(auth(r.logIn("shop", "ada").Reveal()), "401 ", `acr_values="device-bound"`, "x-auth-user:[]")
}

func TestARuleGivesABrowserTimeToBind(t *testing.T) {
	t.Parallel()
	r := start(t, demandingRules, refreshing, binding, fromPath, withApp)
	auth := func(cookies string) string { return dump(r.ask("GET", "/auth/keys?page=2", "", "Cookie", cookies)) }
	got := auth(refreshCookie(r.logIn("shop", "ada")))
	r.contains(got, "307 ", "Location:[/keys?page=2]", "Set-Cookie:[session=;", "X-Auth-User:[]")
	r.lacks(got, "Keyquorum-", "session=ey")
	b := r.bind(r.postToListener, "session")
	r.contains(auth(b.cookies()), "200 ")
}
