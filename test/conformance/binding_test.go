//go:build unix

package conformance

import (
	"encoding/json"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/client/clienttest"
	"github.com/keyquorum/keyquorum/internal/softkey"
	"github.com/keyquorum/keyquorum/internal/testkit"
)

const (
	boundTTL = 15 * time.Minute
	// tooOld is more than the route /recent accepts, and less than boundTTL.
	tooOld = 6 * time.Minute
)

// The gateway, or the Go application's client, binds sessions. The applications are those of the other tests.
func TestWithBinding(t *testing.T) {
	forEachFramework(t, func(t *testing.T, f framework) {
		const timeout = "2s"
		b := startGatewayWith(t, clienttest.Settings{DefaultTTL: boundTTL}, "--bind-sessions", "--timeout", timeout)
		b.env = append(b.env, "KEYQUORUM_BIND_SESSIONS=true", "TIMEOUT="+timeout)
		f.serve(t, b).run([]check{
			{name: "changed claims", run: (*site).boundClaims},
			{name: "a switch of user", run: (*site).boundSwitch},
			{name: "copied cookies", run: (*site).copiedCookies},
			{name: "a recent login", run: (*site).recentLogin},
			{name: "a browser without a key", run: (*site).browserWithoutKey},
			{name: "an outage", run: (*site).boundOutage},
		})
	}, fetchHandler)
}

// keyHolder is a browser with Device Bound Session Credentials. Unlike a real one, it refreshes only when it is told to.
type keyHolder struct {
	*browser

	key            *softkey.Key
	id, refreshURL string
}

var (
	offeredPath    = regexp.MustCompile(`path="([^"]+)"`)
	offerChallenge = regexp.MustCompile(`challenge="([^"]+)"`)
)

// bind logs in, registers a key, and makes the first refresh with it.
func (b *browser) bind(user string) *keyHolder {
	b.Helper()
	offer := b.post("/login?user="+user, http.StatusOK).header.Get("Secure-Session-Registration")
	path, challenge := offeredPath.FindStringSubmatch(offer), offerChallenge.FindStringSubmatch(offer)
	if path == nil || challenge == nil {
		b.Fatalf("the login offers no binding: %q", offer)
	}
	h := &keyHolder{browser: b, key: softkey.New()}
	res := h.call(path[1], h.key.Registration(challenge[1]), http.StatusOK)
	var config struct {
		ID         string `json:"session_identifier"`
		RefreshURL string `json:"refresh_url"`
	}
	must(b, json.Unmarshal([]byte(res.body), &config))
	h.id, h.refreshURL = config.ID, config.RefreshURL
	if b.wasSent(res, accessCookie); b.jar[accessCookie].MaxAge != 100 {
		b.Errorf("after the registration, the access cookie has Max-Age %d", b.jar[accessCookie].MaxAge)
	}
	h.refresh()
	return h
}

// call posts as after a link from another site: without a CSRF token, and with headers that origin checks refuse.
func (h *keyHolder) call(url, proof string, want int) response {
	h.Helper()
	r := h.request(http.MethodGet, url)
	r.Method = http.MethodPost
	r.Header.Set("Sec-Fetch-Site", "cross-site")
	r.Header.Set("Origin", "https://other.test")
	for name, value := range map[string]string{"Sec-Secure-Session-Id": h.id, "Secure-Session-Response": proof} {
		if value != "" {
			r.Header.Set(name, value)
		}
	}
	return h.receive(<-send(r), want)
}

func (h *keyHolder) challenge() string {
	h.Helper()
	res := h.call(h.refreshURL, "", http.StatusForbidden)
	challenge, _, _ := strings.Cut(res.header.Get("Secure-Session-Challenge"), ";")
	return strings.Trim(challenge, `"`)
}

func (h *keyHolder) refresh() {
	h.Helper()
	if res := h.call(h.refreshURL, h.key.Proof(h.challenge()), http.StatusOK); !slices.Contains(res.sets(), accessCookie) {
		h.Fatal("the refresh sets no access cookie")
	}
}

// skipping returns the browser as it is after a refresh has failed.
func (h *keyHolder) skipping(without ...string) *browser {
	b := h.without(append(without, accessCookie)...)
	b.header["Secure-Session-Skipped"] = `unreachable;session_identifier="` + h.id + `"`
	return b
}

// advance moves the cluster's clock, and waits until the application knows: only then does path have that status.
func (b *browser) advance(d time.Duration, path string, status int) {
	b.Helper()
	b.cluster.Advance(d)
	testkit.Await(b, "the new time", func() bool { return (<-send(b.request(http.MethodGet, path))).status == status })
}

// isSentBack checks that a response makes the browser repeat its request without the access cookie.
func (b *browser) isSentBack(res response) {
	b.Helper()
	_, url, _ := strings.Cut(res.request, " ")
	if b.wasSent(res, accessCookie); res.header.Get("Location") != url || b.cookie(accessCookie) != "" {
		b.Errorf("%s leads to %q, or keeps the access cookie", res.request, res.header.Get("Location"))
	}
}

// lacks checks that a route refuses the user as RFC 9470 says, and logs nobody out.
func (b *browser) lacks(path, parameter string) response {
	b.Helper()
	res := b.get(path, http.StatusUnauthorized)
	challenge := res.header.Get("WWW-Authenticate")
	if !strings.Contains(challenge, `error="insufficient_user_authentication"`) || !regexp.MustCompile(parameter).MatchString(challenge) {
		b.Errorf("%s is refused with %q, want %s", path, challenge, parameter)
	}
	if slices.ContainsFunc(res.cookies(), func(c *http.Cookie) bool { return c.MaxAge < 0 }) {
		b.Errorf("%s deletes a cookie", path)
	}
	return res
}

func (s *site) copiedCookies() {
	ada := newUser()
	owner := s.browser().bind(ada)
	other := s.logIn(ada).is(ada).Session
	if !owner.is(ada).Bound || !owner.get("/bound", http.StatusOK).Bound {
		s.Error("the user is not bound")
	}
	devices := owner.get("/devices", http.StatusOK).Devices
	if len(devices) != 2 || slices.ContainsFunc(devices, func(d device) bool { return d.Bound == (d.Session == other) }) {
		s.Errorf("the devices are %+v, want only %s unbound", devices, other)
	}

	proof := owner.key.Proof(owner.challenge())
	owner.call(owner.refreshURL, proof, http.StatusOK)
	thief := &keyHolder{owner.copy(), softkey.New(), owner.id, owner.refreshURL}
	thief.is(ada)
	s.wasNoToken(thief.call(thief.refreshURL, proof, http.StatusForbidden))
	s.wasNoToken(thief.call(thief.refreshURL, thief.key.Proof(thief.challenge()), http.StatusServiceUnavailable))
	thief.advance(2*boundTTL, "/me", http.StatusTemporaryRedirect)
	thief.isSentBack(thief.get("/me", http.StatusTemporaryRedirect))
	s.wasNoToken(thief.get("/me", http.StatusUnauthorized))
	if user := thief.get("/public", http.StatusOK).User; user != "" {
		s.Errorf("the thief is %q", user)
	}
	owner.refresh()
	owner.is(ada)

	s.Log("a logout ends the binding")
	skipping := owner.skipping(refreshCookie)
	skipping.get("/public", http.StatusServiceUnavailable)
	owner.post("/logout", http.StatusOK)
	owner.isUnbound()
	skipping.get("/public", http.StatusOK)
	s.hasSessions(ada, 1)
}

// isUnbound checks that the refresh path tells the browser to forget its key.
func (h *keyHolder) isUnbound() {
	h.Helper()
	h.wasNoToken(h.call(h.refreshURL, "", http.StatusUnauthorized))
}

func (s *site) wasNoToken(res response) {
	s.Helper()
	if slices.ContainsFunc(res.cookies(), func(c *http.Cookie) bool { return isOurs(c) && c.MaxAge >= 0 }) {
		s.Errorf("%s gives out a token", res.request)
	}
}

func (s *site) browserWithoutKey() {
	ada := newUser()
	b := s.logIn(ada)
	s.Log("a registration may still be under way")
	b.isSentBack(b.get("/bound?a=1", http.StatusTemporaryRedirect))
	b.leave()
	b.wasRefreshed(b.lacks("/bound", `acr_values="device-bound"`))
	if b.is(ada).Bound {
		s.Error("the user is bound")
	}
}

func (s *site) boundClaims() {
	ada := newUser()
	b := s.browser().bind(ada)
	s.browser().post("/role?push=1&role=admin&user="+ada, http.StatusOK)
	const query = "?a=%2F%C3%A4&b=c+d"
	reader, writer := b.copy(), b.copy()
	reader.isSentBack(reader.get("/public"+query, http.StatusTemporaryRedirect))
	writer.isSentBack(writer.post("/search"+query, http.StatusTemporaryRedirect))
	b.isSentBack(b.get("/me", http.StatusTemporaryRedirect))
	b.refresh()
	b.hasRole(ada, "admin")
}

func (s *site) boundSwitch() {
	ada, bob := newUser(), newUser()
	first := s.browser().bind(ada)
	s.Log("a login or logout that cannot end the first session is refused")
	first.skipping(refreshCookie).post("/logout", http.StatusServiceUnavailable)
	first.skipping(refreshCookie).post("/login?user="+bob, http.StatusServiceUnavailable)
	s.hasSessions(bob, 0)

	delete(first.jar, accessCookie)
	second := first.bind(bob)
	first.isUnbound()
	s.hasSessions(ada, 0)
	second.is(bob)
}

func (s *site) recentLogin() {
	ada := newUser()
	b, h := s.logIn(ada), s.browser().bind(ada)
	began := b.get("/recent", http.StatusOK).LoggedInAt
	h.get("/recent", http.StatusOK)
	b.advance(tooOld, "/recent", http.StatusUnauthorized)
	const maxAge = `max_age="?300\b`
	b.wasSent(b.lacks("/recent", maxAge))

	s.Log("a refresh is no login")
	delete(b.jar, accessCookie)
	b.wasRefreshed(b.lacks("/recent", maxAge))
	h.refresh()
	h.lacks("/recent", maxAge)
	if got := b.is(ada).LoggedInAt; began.IsZero() || !got.Equal(began) {
		s.Errorf("the login's time was %v, and is %v after a refresh", began, got)
	}
	b.post("/login?user="+ada, http.StatusOK)
	if got := b.get("/recent", http.StatusOK).LoggedInAt.Sub(began); got < tooOld-time.Second {
		s.Errorf("the second login is %v after the first", got)
	}
}

func (s *site) boundOutage() {
	ada := newUser()
	b := s.browser().bind(ada)
	s.stop()
	b.wasSent(b.call(b.refreshURL, "", http.StatusServiceUnavailable))
	s.areUnavailable([]*http.Request{
		b.skipping().request(http.MethodGet, "/me"), b.skipping(refreshCookie).request(http.MethodGet, "/public"),
	})
	s.resume()
	b.refresh()
	b.is(ada)
}
