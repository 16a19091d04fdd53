package gateway_test

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/gateway"
	"github.com/keyquorum/keyquorum/internal/softkey"
	"github.com/keyquorum/keyquorum/internal/testkit"
)

const (
	registerPath = "/_keyquorum/device/register"
	refreshPath  = "/_keyquorum/device/refresh"
)

func binding(c *gateway.Config) { c.Client.BindSessions = true }

func fromPath(c *gateway.Config) { c.URLFrom, c.MethodFrom = gateway.FromPath, gateway.FromRequest }

// browser does what a browser with DBSC does.
type browser struct {
	*rig
	key   *softkey.Key
	login appAnswer
	// post sends a request for one of the two paths.
	post                 func(url, id, proof string) *httptest.ResponseRecorder
	id, refreshURL       string
	cookie, refreshToken string
}

// postToListener sends a browser's request as a proxy would pass it on.
func (r *rig) postToListener(url, id, proof string) *httptest.ResponseRecorder {
	var header []string
	if id != "" {
		header = append(header, "Sec-Secure-Session-Id", id)
	}
	if proof != "" {
		header = append(header, "Secure-Session-Response", proof)
	}
	return r.ask("POST", "http://shop.example"+url, "", header...)
}

// postToApp sends it as a package would.
func (r *rig) postToApp(url, id, proof string) *httptest.ResponseRecorder {
	r.Helper()
	a := r.call("device", fields{"url": url, "method": "POST", "secureSessionId": id, "secureSessionResponse": proof})
	res := httptest.NewRecorder()
	for _, line := range a.Headers {
		res.Header().Add(line[0], line[1])
	}
	res.WriteHeader(a.Status)
	res.Body.WriteString(a.Body)
	return res
}

// find returns what the group of a pattern matches.
func (r *rig) find(pattern, text string) string {
	r.Helper()
	match := regexp.MustCompile(pattern).FindStringSubmatch(text)
	if match == nil {
		r.Fatalf("%s is not in %s", pattern, text)
	}
	return match[1]
}

// bind logs ada in at the application API, and binds the session through post.
func (r *rig) bind(post func(url, id, proof string) *httptest.ResponseRecorder, cookieName string) *browser {
	r.Helper()
	b := &browser{rig: r, key: softkey.New(), post: post}
	b.login = r.call("login", fields{"user": "ada", "cookieName": cookieName})
	b.refreshToken = r.find(`(kqr_[\w-]+)`, b.login.cookies())
	var offer string
	for _, line := range b.login.Headers {
		if line[0] == "Secure-Session-Registration" {
			offer = line[1]
		}
	}
	res := post(r.find(`path="(.*?)"`, offer), "", b.key.Registration(r.find(`challenge="(.*?)"`, offer)))
	var session struct {
		ID  string `json:"session_identifier"`
		URL string `json:"refresh_url"`
	}
	if err := json.Unmarshal(res.Body.Bytes(), &session); err != nil || res.Code != http.StatusOK {
		r.Fatalf("register: %s", dump(res))
	}
	b.id, b.refreshURL = session.ID, session.URL
	b.refresh()
	return b
}

// refresh signs a challenge, and keeps the new cookie.
func (b *browser) refresh() {
	b.Helper()
	challenge := b.find(`^403 (?s:.*)Secure-Session-Challenge:\["(.*?)"`, dump(b.post(b.refreshURL, b.id, "")))
	b.cookie = b.find(`^200 (?s:.*)Set-Cookie:\[([^=]+=ey[^;]+)`, dump(b.post(b.refreshURL, b.id, b.key.Proof(challenge))))
}

func (b *browser) cookies() string { return b.cookie + "; session-refresh=" + b.refreshToken }

func (b *browser) token() string {
	_, token, _ := strings.Cut(b.cookie, "=")
	return token
}

func TestEveryGatewayServesABoundBrowser(t *testing.T) {
	t.Parallel()
	r := start(t, "", withApp, binding)
	const strict = "rules: [{path: /, claims: {role: admin}}]"
	same := func(c *gateway.Config) { c.Client.Addrs = r.cluster.Addrs() }
	for name, at := range map[string]*rig{
		"with binding":       r,
		"with binding off":   r.sibling(refreshing),
		"without --refresh":  r.sibling(),
		"with rules":         start(t, strict, same, refreshing, fromPath),
		"for other audience": r.sibling(refreshing, func(c *gateway.Config) { c.Client.Audience = "bank" }),
	} {
		t.Log(name)
		b := r.bind(at.postToListener, "session")
		r.contains(dump(r.ask("GET", "/auth", "", "Cookie", b.cookie)), "200 ", "X-Auth-User:[ada]")
		r.contains(at.metrics(), `{endpoint="`+registerPath+`",status="200"} 1`, `{endpoint="`+refreshPath+`",status="403"} 1`)
		at.lacks(at.log.String(), b.id)
	}
}

func TestTheQueryChoosesTheCookie(t *testing.T) {
	t.Parallel()
	r := start(t, "", withApp, binding, func(c *gateway.Config) { c.Client.CookiePath = "/my%20shop/" })
	for _, post := range []func(url, id, proof string) *httptest.ResponseRecorder{r.postToListener, r.postToApp} {
		for _, name := range []string{"session", "bank"} {
			b := r.bind(post, name)
			if !strings.HasPrefix(b.cookie, name+"=") || b.refreshURL != "/my%20shop"+refreshPath+"?cookie="+name {
				t.Errorf("for the cookie %s: %.20s from %s", name, b.cookie, b.refreshURL)
			}
			b.refreshURL = strings.TrimPrefix(b.refreshURL, "/my%20shop") // as a proxy may do
			b.refresh()
			r.contains(dump(post(refreshPath+"?cookie=a%20b", b.id, "")), "503 ")
		}
	}
}

func TestOnlyAnEndedSessionEndsTheBinding(t *testing.T) {
	t.Parallel()
	r := start(t, "", withApp, binding)
	b := r.bind(r.postToListener, "session")
	lacksRole := start(t, "", withApp, behind(t, refusing("permission_denied")))
	for _, proof := range []string{"", b.key.Proof("challenge")} {
		r.contains(dump(lacksRole.postToListener(b.refreshURL, b.id, proof)), "503 ")
		r.contains(dump(lacksRole.postToApp(b.refreshURL, b.id, proof)), "503 ")
	}
	r.call("logout", fields{"cookie": "session-refresh=" + b.refreshToken})
	for _, res := range []*httptest.ResponseRecorder{r.postToListener(b.refreshURL, b.id, ""), r.postToApp(b.refreshURL, b.id, "")} {
		if res.Code/100 != 4 || res.Code == http.StatusForbidden {
			t.Errorf("after a logout: %s", dump(res))
		}
	}
}

func TestAuthOpensOnlyTheTwoPaths(t *testing.T) {
	t.Parallel()
	const strict = "rules: [{path: /, claims: {role: admin}}]"
	r := start(t, strict, refreshing, fromPath, binding)
	ada := refreshCookie(r.logIn("shop", "ada"))
	for _, page := range []string{registerPath, refreshPath + "?cookie=bank"} {
		got := dump(r.ask("POST", "/auth"+page, "", "Cookie", ada))
		r.contains(got, "200 ", "X-Auth-User:[]")
		r.lacks(got, "Cookie")
		r.contains(dump(r.ask("POST", "/auth"+page, "", "X-Auth-User", "eve")), "403 ")
		r.contains(dump(r.ask("GET", "/auth"+page, "")), "401 ")
		r.contains(dump(r.ask("POST", "/auth"+page, "", "X-Http-Method-Override", "GET")), "401 ")
	}
	for _, page := range []string{
		"/admin" + refreshPath, refreshPath + "/", refreshPath + "/../../../admin", "/admin?" + refreshPath, "/_keyquorum/device/",
	} {
		r.contains(dump(r.ask("POST", "/auth"+page, "", "X-Forwarded-Uri", refreshPath)), "401 ")
	}
	for _, url := range []string{"/auth", "/auth" + refreshPath} { // without --url-from, no source is trusted
		r.contains(dump(r.sibling(binding).ask("POST", url, "", "X-Forwarded-Uri", refreshPath)), "401 ")
	}
	forwarded := r.sibling(binding, func(c *gateway.Config) { c.URLFrom, c.Client.CookiePath = gateway.FromForwardedURI, "/app" })
	for page, want := range map[string]string{"/app" + refreshPath: "200 ", refreshPath: "401 "} {
		r.contains(dump(forwarded.ask("HEAD", "/auth", "", "X-Forwarded-Host", "shop.example", "X-Forwarded-Uri", page)), want)
	}
}

func TestWithoutBindingAuthOpensOnlyTheRefreshesOfBoundSessions(t *testing.T) {
	t.Parallel()
	r := start(t, "", withApp, binding)
	b, off := r.bind(r.postToApp, "session"), r.sibling(fromPath)
	for device, want := range map[string]string{b.id: "200 ", "": "401 ", "kqd_" + b.refreshToken[4:]: "401 "} {
		r.contains(dump(off.ask("POST", "/auth"+refreshPath, "", "Sec-Secure-Session-Id", device)), want)
	}
	r.contains(dump(off.ask("POST", "/auth"+registerPath, "")), "401 ")
	r.contains(dump(off.ask("POST", "/auth/admin", "", "Sec-Secure-Session-Id", b.id)), "401 ")
	r.call("end-all-sessions", fields{"user": "ada"})
	r.contains(dump(off.ask("POST", "/auth"+refreshPath, "", "Sec-Secure-Session-Id", b.id)), "401 ")
}

// A refresh's 200 at /auth would admit a request that no rule has seen.
func TestAuthDoesNotServeTheTwoPaths(t *testing.T) {
	t.Parallel()
	r := start(t, "", withApp, binding, func(c *gateway.Config) { c.Client.CookiePath = "/auth" })
	b := r.bind(r.postToApp, "session")
	r.contains(dump(r.postToListener(b.refreshURL, b.id, "")), "401 ")
}

func TestAuthMakesABoundBrowserRefresh(t *testing.T) {
	t.Parallel()
	r := start(t, "", withApp, binding, refreshing)
	b := r.bind(r.postToListener, "session")
	r.call("set-claims", fields{"user": "ada", "claims": fields{"role": "admin"}})
	for uri, location := range map[string]string{
		"/a%2Fb?c=d&e": "/a%2Fb?c=d&e", "//other.example/": "/.//other.example/", "/é": "/%C3%A9",
	} {
		for source, request := range map[gateway.URLSource][]string{
			"":                       {"/auth", "X-Forwarded-Uri", uri},
			gateway.FromPath:         {"/auth" + uri, "X-Forwarded-Uri", "/other"},
			gateway.FromForwardedURI: {"/auth/other", "X-Forwarded-Uri", uri},
			gateway.FromOriginalURL:  {"/auth", "X-Original-Url", "https://shop.example" + uri},
		} {
			at := r.sibling(refreshing, func(c *gateway.Config) { c.URLFrom = source })
			got := dump(at.ask("GET", request[0], "", request[1], request[2], "Cookie", b.cookies()))
			r.contains(got, "307 ", "Location:["+location+"]", "Set-Cookie:[session=; ", "no-store", "X-Auth-User:[]")
		}
	}
	r.contains(dump(r.ask("GET", "/auth", "", "X-Forwarded-Uri", `/\other.example`, "Cookie", b.cookies())), "Location:[/%5Cother.example]")
	for _, unknown := range []string{"", "other.example"} {
		got := dump(r.ask("GET", "/auth", "", "X-Forwarded-Uri", unknown, "Cookie", b.cookies()))
		r.contains(got, "401 ", "Set-Cookie:[session=; ")
		r.lacks(got, "Location")
	}
	b.refresh()
	r.contains(dump(r.ask("GET", "/auth", "", "Cookie", b.cookies())), "200 ")
}

func TestASkippedRefreshIsNoLogout(t *testing.T) {
	t.Parallel()
	r := start(t, "", withApp, binding, refreshing)
	b := r.bind(r.postToListener, "session")
	copied, skipped := "session-refresh="+b.refreshToken, `server_error;session_identifier="`+b.id+`"`
	check := func(skipped, status string, guest bool) {
		t.Helper()
		r.contains(dump(r.ask("GET", "/auth", "", "Cookie", copied, "Secure-Session-Skipped", skipped)), status+" ")
		a := r.call("authenticate", fields{"cookie": copied, "secureSessionSkipped": skipped})
		if r.contains(a.text, `"status":`+status); a.Guest != guest {
			t.Errorf("with %q: %s", skipped, a.text)
		}
	}
	check("", "401", true)
	check(skipped, "503", false)
	for _, call := range []string{"login", "restart-login"} { // it could not end ada's session
		r.contains(r.try(call, asJSON(fields{"user": "bob", "secureSessionSkipped": skipped})).text, `"unavailable"`)
	}
	r.call("end-all-sessions", fields{"user": "ada"})
	r.gateway = r.sibling(withApp, refreshing).gateway
	check(skipped, "401", true)
}

func TestAnApplicationServesABoundBrowser(t *testing.T) {
	t.Parallel()
	r := start(t, "", withApp, binding)
	r.lacks(r.call("login", fields{"user": "bob", "remember": false}).text, "Secure-Session")
	r.lacks(r.sibling(withApp).call("login", fields{"user": "bob"}).text, "Secure-Session")
	r.contains(r.call("authenticate", fields{"authorization": "Bearer " + r.issue("shop", "bob", nil)}).text,
		`"loggedInAt":null,"bound":false`)

	b := r.bind(r.postToApp, "session")
	user := r.call("authenticate", fields{"cookie": b.cookies()}).User
	began := b.login.User
	if !user.Bound || began.Bound || !user.LoggedInAt.Equal(began.LoggedInAt) || time.Since(user.LoggedInAt) > time.Minute {
		t.Errorf("bound: %+v\nat the login: %+v", user, began)
	}
	r.call("login", fields{"user": "ada"})
	r.contains(r.call("devices", fields{"token": b.token()}).text, `"bound":true`, `"bound":false`)

	r.call("set-claims", fields{"user": "ada", "claims": fields{"role": "admin"}})
	a := r.call("authenticate", fields{"cookie": b.cookies(), "url": "/cart?a=b"})
	r.contains(a.text, `"status":307,"headers":[["Location","/cart?a=b"]]`, `"guest":false`, `"setCookie":["session=; `, `"noStore":true`)
	for _, unusable := range []any{nil, "/cart?a=\r\nb"} {
		a = r.call("authenticate", fields{"cookie": b.cookies(), "url": unusable})
		r.contains(a.text, `"status":401`, `"guest":true`, `"setCookie":["session=; `)
	}
	r.contains(r.call("authenticate", fields{"cookie": "session-refresh=" + b.refreshToken}).text, `"needsProof":true`)
	r.contains(r.call("authenticate", fields{"cookie": "session-refresh=" + forge(b.refreshToken)}).text, `"needsProof":false`)
	r.contains(r.metrics(), `authentications_total{result="redirect"} 1`)
}

func TestAnApplicationDemandsARecentOrBoundLogin(t *testing.T) {
	t.Parallel()
	const met, insufficient = `{"refusal":null}`, `insufficient_user_authentication`
	r := start(t, "", withApp, binding)
	young := r.call("login", fields{"user": "bob"})
	unbound := fields{"token": young.User.Token, "cookie": young.cookies(), "bound": true, "url": "/pay?x"}
	r.contains(r.call("demand", unbound).text, `"status":307`, `["Location","/pay?x"]`, `["Set-Cookie","session=; `)
	r.contains(r.call("demand", fields{"token": young.User.Token, "bound": true}).text, `"status":401`, insufficient, "device-bound")

	b := r.bind(r.postToApp, "session")
	r.contains(r.call("demand", fields{"token": b.token(), "bound": true, "maxAge": 300}).text, met)
	r.cluster.Advance(quiet)
	b.refresh()
	r.gateway = r.sibling(withApp).gateway // which reads the cluster's new time
	old := r.call("demand", fields{"token": b.token(), "cookie": b.cookies(), "maxAge": 300}).text
	r.contains(old, `"status":401`, insufficient, "max_age=", "300")
	r.lacks(old, "Set-Cookie")
	r.contains(r.call("demand", fields{"token": b.token(), "maxAge": 3600}).text, met)
	for _, invalid := range []string{forge(b.token()), "", "a b"} {
		r.contains(r.call("demand", fields{"token": invalid}).text, `"status":40`)
	}
}

func TestGraceRedirectsABoundBrowserOnlyToAKnownURL(t *testing.T) {
	t.Parallel()
	grace := func(c *gateway.Config) { c.Client.Grace = 10 * time.Minute }
	r := start(t, "", withApp, binding)
	b := r.bind(r.postToListener, "session")
	r.cluster.Advance(8 * time.Minute) // over half of the token's life
	proxy, app := r.sibling(refreshing, grace), r.sibling(withApp, grace)
	for _, ask := range []func(url string) string{
		func(url string) string {
			return dump(proxy.ask("GET", "/auth", "", "X-Forwarded-Uri", url, "Cookie", b.cookies()))
		},
		func(url string) string {
			return app.call("authenticate", fields{"cookie": b.cookies(), "url": url, "grace": true}).text
		},
	} {
		var got string
		testkit.Await(t, "a redirect", func() bool {
			r.contains(ask(""), "ada")
			got = ask("/cart")
			return strings.Contains(got, "Location")
		})
		r.contains(got, "307", "/cart", b.cookie+";", "Max-Age=100;")
	}
}
