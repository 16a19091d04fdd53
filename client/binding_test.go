package client_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/client/clienttest"
	"github.com/keyquorum/keyquorum/internal/softkey"
	"github.com/keyquorum/keyquorum/internal/testkit"
)

const (
	access, refresh           = client.DefaultCookieName, "__Host-refresh"
	registerPath, refreshPath = client.BindingPath + "register", client.BindingPath + "refresh"
)

// keyed is a browser with a device key. A test takes each of its steps.
type keyed struct {
	t       *testing.T
	kq      *client.Client
	site    http.Handler
	cookies map[string]string
	key     *softkey.Key
	// challenge is the login's, and id the registration's.
	challenge, id string
}

func newKeyed(t *testing.T, kq *client.Client) *keyed {
	return &keyed{t: t, kq: kq, site: kq.Require(whoami), cookies: map[string]string{}, key: softkey.New()}
}

// request returns a request with the cookies, and with headers as pairs of name and value.
func (b *keyed) request(method, target string, headers ...string) *http.Request {
	r := httptest.NewRequest(method, target, nil)
	for name, value := range b.cookies {
		r.AddCookie(&http.Cookie{Name: name, Value: value})
	}
	for i := 0; i < len(headers); i += 2 {
		r.Header.Add(headers[i], headers[i+1])
	}
	return r
}

func (b *keyed) store(w *httptest.ResponseRecorder) {
	for _, cookie := range w.Result().Cookies() {
		if b.cookies[cookie.Name] = cookie.Value; cookie.MaxAge < 0 {
			delete(b.cookies, cookie.Name)
		}
	}
}

// expect sends a request, whose response must have a status.
func (b *keyed) expect(status int, method, target string, headers ...string) *httptest.ResponseRecorder {
	b.t.Helper()
	w := httptest.NewRecorder()
	if b.site.ServeHTTP(w, b.request(method, target, headers...)); w.Code != status {
		b.t.Fatalf("%s %s: %d %s, want %d", method, target, w.Code, w.Body, status)
	}
	b.store(w)
	return w
}

func challengeIn(header string) string {
	if match := regexp.MustCompile(`(?:^|challenge=)"([^"]+)"`).FindStringSubmatch(header); match != nil {
		return match[1]
	}
	return ""
}

// logIn returns the offer of binding.
func (b *keyed) logIn(user string, options ...client.LoginOption) string {
	b.t.Helper()
	w := httptest.NewRecorder()
	noError(b.t, ignore(b.kq.LoginBrowser(w, b.request("POST", "/"), user, options...)))
	b.store(w)
	b.challenge = challengeIn(w.Header().Get("Secure-Session-Registration"))
	return w.Header().Get("Secure-Session-Registration")
}

func (b *keyed) register(target string) *httptest.ResponseRecorder {
	b.t.Helper()
	w := b.expect(200, "POST", target, "Secure-Session-Response", b.key.Registration(b.challenge))
	var body struct {
		ID string `json:"session_identifier"`
	}
	noError(b.t, json.Unmarshal(w.Body.Bytes(), &body))
	b.id = body.ID
	return w
}

// proof returns the headers for the second request of a refresh.
func (b *keyed) proof() []string {
	b.t.Helper()
	header := b.expect(403, "POST", refreshPath, "Sec-Secure-Session-Id", b.id).Header().Get("Secure-Session-Challenge")
	if !strings.HasSuffix(header, `";id="`+b.id+`"`) {
		b.t.Fatalf("the challenge is %q", header)
	}
	return []string{"Sec-Secure-Session-Id", b.id, "Secure-Session-Response", b.key.Proof(challengeIn(header))}
}

func (b *keyed) refresh() *httptest.ResponseRecorder {
	b.t.Helper()
	return b.expect(200, "POST", refreshPath, b.proof()...)
}

func boundBrowser(t *testing.T, kq *client.Client, user string) *keyed {
	t.Helper()
	b := newKeyed(t, kq)
	b.logIn(user)
	b.register(registerPath)
	b.refresh()
	return b
}

// withOnly returns a copy of the browser that has only some of its cookies.
func (b *keyed) withOnly(names ...string) *keyed {
	other := *b
	other.cookies = map[string]string{}
	for _, name := range names {
		other.cookies[name] = b.cookies[name]
	}
	return &other
}

func (b *keyed) skipped() []string {
	return []string{"Secure-Session-Skipped", `unreachable;session_identifier="other", quota_exceeded;session_identifier="` + b.id + `"`}
}

func maxAgeIn(w *httptest.ResponseRecorder) int {
	if set := w.Result().Cookies(); len(set) == 1 {
		return set[0].MaxAge
	}
	return 0
}

func TestABrowserBindsItsSession(t *testing.T) {
	t.Parallel()
	cluster := clienttest.New(t)
	b := newKeyed(t, cluster.Client(client.Config{BindSessions: true}))
	testkit.Contains(t, b.logIn("ada"), `(ES256 RS256);path="/_keyquorum/device/register?cookie=__Host-session";challenge="`)
	b.site = cluster.Client(client.Config{}).ServeBinding(b.site) // the option is not needed from here on

	first := maps.Clone(b.cookies)
	w := b.register(registerPath + "?cookie=__Host-session")
	if maxAgeIn(w) != 100 || !maps.Equal(b.cookies, first) {
		t.Errorf("the registration sets %q", w.Header()["Set-Cookie"])
	}
	testkit.Contains(t, w.Body.String(), `"allowed_refresh_initiators":["*"]`, `"scope":{"include_site":false}`,
		`{"attributes":"Path=/; HttpOnly; Secure; SameSite=Lax","name":"__Host-session","type":"cookie"}`,
		`"refresh_url":"/_keyquorum/device/refresh?cookie=__Host-session"`)
	b.withOnly(refresh).expect(200, "GET", "/") // the response may have been lost

	owner := b.withOnly()
	proof := owner.proof()
	proof[1], proof[3] = `"`+proof[1]+`"`, `"`+proof[3]+`";a=b` // as the specification has them
	w = owner.expect(200, "POST", refreshPath, proof...)
	if maxAgeIn(w) < 900 || w.Header().Get("Cache-Control") != "no-store" || w.Header().Get("X-Frame-Options") != "DENY" {
		t.Errorf("the refresh has Max-Age %d, or lacks a header", maxAgeIn(w))
	}
	owner.expect(200, "GET", "/")
	b.withOnly(refresh).expect(401, "GET", "/")
	if maxAgeIn(owner.expect(403, "POST", refreshPath, proof...)) != 0 {
		t.Error("a used proof has changed the cookie")
	}
}

func TestWhichLoginsOfferBinding(t *testing.T) {
	t.Parallel()
	var log testkit.Log
	cluster := clienttest.New(t)
	b := newKeyed(t, cluster.Client(client.Config{BindSessions: true, Logger: slog.New(slog.NewTextHandler(&log, nil))}))
	if newKeyed(t, cluster.Client(client.Config{})).logIn("ada") != "" || b.logIn("ada", client.RememberMe(false)) != "" || log.String() != "" {
		t.Errorf("binding is offered, or missed, although it is not wanted: %s", log.String())
	}
	if b.logIn("ada", client.LoginTTL(time.Minute)) != "" {
		t.Error("binding is offered with short tokens")
	}
	testkit.Contains(t, log.String(), "cannot be bound", "under 5 minutes")
	b.expect(200, "GET", "/")
}

func TestOffersThatNoBrowserAnswersAreLoggedOnce(t *testing.T) {
	t.Parallel()
	cluster := clienttest.New(t)
	for registers, want := range map[bool]int{false: 1, true: 0} {
		var log testkit.Log
		kq := cluster.Client(client.Config{BindSessions: true, Logger: slog.New(slog.NewTextHandler(&log, nil))})
		if registers {
			boundBrowser(t, kq, "ada")
		}
		for i := range 110 {
			newKeyed(t, kq).logIn(fmt.Sprint("user-", i))
		}
		if got := strings.Count(log.String(), "ServeBinding"); got != want {
			t.Errorf("with a registration: %t; the log has the hint %d times, want %d", registers, got, want)
		}
	}
}

func TestBindingFollowsTheSettingsOfTheCookie(t *testing.T) {
	t.Parallel()
	var log testkit.Log
	kq := clienttest.New(t).Client(client.Config{
		Logger:       slog.New(slog.NewTextHandler(&log, nil)),
		BindSessions: true, CookieName: "a&b", CookieDomain: ".example.com", CookiePath: "/caf%C3%A9/", CookieSameSite: http.SameSiteNoneMode,
	})
	const target = "/caf%C3%A9/_keyquorum/device/register?cookie=a%26b"
	b := newKeyed(t, kq)
	testkit.Contains(t, b.logIn("ada"), `path="`+target+`"`)
	b = b.withOnly()
	b.expect(401, "POST", "/caf%C3%A9"+registerPath+"?cookie=other")
	b.expect(401, "POST", "/admin"+registerPath)
	w := b.register("https://app.example.com:8443" + target)
	testkit.Contains(t, w.Body.String(), `"allowed_refresh_initiators":[]`, `"include_site":true,"origin":"https://example.com:8443"`,
		`"Path=/caf%C3%A9/; Domain=example.com; HttpOnly; Secure; SameSite=None"`)
	testkit.Contains(t, log.String(), "CSRF", "https://example.com/.well-known/device-bound-sessions")
	if maxAgeIn(w) != -1 {
		t.Error("a registration without cookies must delete the access cookie, so that a refresh follows")
	}
}

func TestOnlyAnEndedSessionEndsABinding(t *testing.T) {
	t.Parallel()
	cluster := clienttest.New(t)
	kq := cluster.Client(client.Config{BindSessions: true})
	b := boundBrowser(t, kq, "ada")
	const id, response = "Sec-Secure-Session-Id", "Secure-Session-Response"
	for _, proof := range []string{"", softkey.New().Registration(b.challenge), "a.b.c", "\xff", strings.Repeat("a", 7000)} {
		if maxAgeIn(b.expect(400, "POST", registerPath, response, proof)) != 0 {
			t.Error("a failed registration has changed the cookie")
		}
	}
	for _, proof := range []string{"a.b.c", "\xff", strings.Repeat("a", 7000)} {
		b.expect(503, "POST", refreshPath, id, b.id, response, proof)
	}
	stranger := b.withOnly()
	stranger.key = softkey.New()
	stranger.expect(503, "POST", refreshPath, stranger.proof()...)
	b.expect(503, "POST", refreshPath)
	b.expect(405, "GET", refreshPath)
	b.expect(401, "POST", refreshPath, id, b.cookies[refresh])
	for _, code := range []string{"permission_denied", "unimplemented", "unauthenticated", "invalid_argument", "not_found"} {
		stranger.site = cluster.Client(client.Config{
			WrapTransport: func(http.RoundTripper) http.RoundTripper { return failingNode(code) },
		}).Require(whoami)
		stranger.expect(503, "POST", refreshPath, id, b.id)
		stranger.expect(503, "POST", refreshPath, b.proof()...)
	}
	b.refresh()
	proof := b.proof()
	noError(t, kq.RevokeUser(t.Context(), "ada"))
	b.expect(401, "POST", refreshPath, proof...)
	b.expect(401, "POST", refreshPath, id, b.id)
}

func TestAnEarlierBindingDoesNotReplaceALaterLogin(t *testing.T) {
	t.Parallel()
	kq := clienttest.New(t).Client(client.Config{BindSessions: true})
	b := boundBrowser(t, kq, "ada").withOnly()
	b.logIn("bob") // as from another site's form, which has no cookies
	if w := b.refresh(); !strings.Contains(w.Body.String(), `"continue":false`) || maxAgeIn(w) != 0 {
		t.Errorf("the refresh has Max-Age %d and returns %s", maxAgeIn(w), w.Body)
	}
	noError(t, kq.RevokeUser(t.Context(), "bob"))
	if maxAgeIn(b.refresh()) <= 0 {
		t.Error("the cookie of an ended session prevents a refresh")
	}
}

func TestAnAppRefreshesWithProofs(t *testing.T) {
	t.Parallel()
	const url = "https://example.com/token"
	var log testkit.Log
	cluster := clienttest.New(t)
	kq := cluster.Client(client.Config{Audience: "shop", Logger: slog.New(slog.NewTextHandler(&log, nil))})
	key := softkey.New()
	bind, lasting := client.BindToKey(key.Thumbprint()), client.WithRefresh(0, 0)
	for _, options := range [][]client.IssueOption{{bind}, {client.BindToKey(""), lasting}, {client.BindToKey("\xff"), lasting}} {
		if _, err := cluster.Client(client.Config{}).Issue(t.Context(), "ada", nil, options...); client.HTTPStatus(err) != 400 {
			t.Errorf("Issue with wrong options: %v", err)
		}
	}
	for _, options := range [][]client.IssueOption{{bind, lasting}, {lasting, bind}} {
		first, err := kq.Issue(t.Context(), "ada", nil, options...)
		noError(t, err)
		prove := func(key *softkey.Key, nonce string) (*client.Token, error) {
			return kq.RefreshWithProof(t.Context(), first.RevealRefresh(), client.Proof{JWT: key.DPoP("POST", url, nonce), Method: "POST", URL: url})
		}
		if _, err := kq.Refresh(t.Context(), first.RevealRefresh()); !errors.Is(err, client.ErrProof) || !errors.Is(err, client.ErrInvalidToken) {
			t.Fatalf("Refresh: %v", err)
		}
		stale, ok := errors.AsType[*client.NonceError](ignore(prove(key, "")))
		if !ok {
			t.Fatal("a proof without a nonce gets none")
		}
		if _, err := prove(softkey.New(), stale.Nonce); !errors.Is(err, client.ErrProof) || client.HTTPStatus(err) != 400 {
			t.Errorf("another key: %v", err)
		}
		next, err := prove(key, stale.Nonce)
		noError(t, err)
		if v, err := kq.Verify(t.Context(), next.Reveal()); err != nil || !v.Bound || next.RevealRefresh() != "" {
			t.Errorf("the new token: %v, %v", v, err)
		}
		if _, ok := errors.AsType[*client.NonceError](ignore(prove(key, stale.Nonce))); !ok {
			t.Error("a nonce works twice")
		}
	}
	if log.String() != "" {
		t.Errorf("users' proofs are logged: %s", log.String())
	}
}

// endsProofs answers each RefreshBound like a leader that has ended the session before the other nodes know it.
type endsProofs struct{ next http.RoundTripper }

func (e endsProofs) RoundTrip(r *http.Request) (*http.Response, error) {
	if strings.HasSuffix(r.URL.Path, "/RefreshBound") {
		return failingNode("aborted").RoundTrip(r)
	}
	return e.next.RoundTrip(r)
}

func TestAGoodProofForAnEndingSessionIsNotCalledWrong(t *testing.T) {
	t.Parallel()
	const url = "https://shop.example/token"
	kq := clienttest.New(t).Client(client.Config{
		WrapTransport: func(next http.RoundTripper) http.RoundTripper { return endsProofs{next} },
	})
	key := softkey.New()
	first, err := kq.Issue(t.Context(), "ada", nil, client.BindToKey(key.Thumbprint()), client.WithRefresh(0, 0))
	noError(t, err)
	prove := func(nonce string) error {
		return ignore(kq.RefreshWithProof(t.Context(), first.RevealRefresh(), client.Proof{JWT: key.DPoP("POST", url, nonce), Method: "POST", URL: url}))
	}
	stale, ok := errors.AsType[*client.NonceError](prove(""))
	if !ok {
		t.Fatal("a proof without a nonce gets none")
	}
	if err := prove(stale.Nonce); !errors.Is(err, client.ErrInvalidToken) || errors.Is(err, client.ErrProof) {
		t.Errorf("got %v, want only that the session has ended", err)
	}
}

func TestTheVariableForBinding(t *testing.T) {
	for value, want := range map[string]bool{"": false, "0": false, `"True"`: true, "1": true} {
		if t.Setenv("KEYQUORUM_BIND_SESSIONS", value); client.FromEnv().BindSessions != want {
			t.Errorf("%q is not %v", value, want)
		}
	}
	t.Setenv("KEYQUORUM_BIND_SESSIONS", "sure")
	testkit.Contains(t, fmt.Sprint(ignore(client.New(client.FromEnv()))), "KEYQUORUM_BIND_SESSIONS", "true or false")
}
