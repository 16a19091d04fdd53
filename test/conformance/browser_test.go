//go:build unix

package conformance

import (
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/internal/testkit"
)

const accessCookie, refreshCookie = client.DefaultCookieName, "__Host-refresh"

var web = &http.Client{
	Transport: &http.Transport{DisableKeepAlives: true}, Timeout: testkit.Timeout,
	CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
}

// browser sends requests with its cookies, and stores those of the responses. Unlike a real one, it keeps expired cookies.
type browser struct {
	*site

	jar map[string]*http.Cookie
	// header replaces that of each request; an empty value removes one.
	header map[string]string
}

// answer has the fields of all routes.
type answer struct {
	User, Session, Role, Note, Token string
	Sessions                         int
	Devices                          []device
	InGrace, Bound                   bool
	LoggedInAt                       time.Time
}

type device struct {
	Session, Label string
	Current, Bound bool
}

type response struct {
	answer

	request string
	status  int
	header  http.Header
	body    string
	err     error
}

func newUser() string { return "user-" + strings.ToLower(rand.Text()[:10]) }

func (s *site) browser() *browser {
	return &browser{site: s, jar: make(map[string]*http.Cookie), header: make(map[string]string)}
}

// logIn logs in with a new browser.
func (s *site) logIn(user string) *browser {
	s.Helper()
	b := s.browser()
	b.post("/login?user="+user, http.StatusOK)
	return b
}

func (s *site) origin(subdomain string) string {
	_, port, _ := net.SplitHostPort(s.address)
	return "http://" + net.JoinHostPort(subdomain+".shop.localhost", port)
}

// without returns a copy of the browser that lacks some cookies.
func (b *browser) without(names ...string) *browser {
	other := &browser{b.site, maps.Clone(b.jar), maps.Clone(b.header)}
	for _, name := range names {
		delete(other.jar, name)
	}
	return other
}

func (b *browser) copy() *browser { return b.without() }

// bearer returns a client without cookies, which sends this browser's access token in a header.
func (b *browser) bearer() *browser {
	other := b.site.browser()
	other.header["Authorization"] = "Bearer " + b.cookie(accessCookie)
	return other
}

func (b *browser) cookie(name string) string {
	if c := b.jar[name]; c != nil {
		return c.Value
	}
	return ""
}

// leave makes the next request refresh.
func (b *browser) leave() {
	delete(b.jar, accessCookie)
	if b.rotates() {
		b.cluster.Advance(6 * time.Minute)
	}
}

// request returns a request as a page of the application would make it now.
func (b *browser) request(method, path string) *http.Request {
	b.Helper()
	r, err := http.NewRequestWithContext(b.Context(), method, "http://"+b.address+path, http.NoBody)
	must(b, err)
	r.Host = strings.TrimPrefix(b.origin("app"), "http://")
	r.Header.Set("User-Agent", "Mozilla/5.0 (X11; Linux x86_64; rv:140.0) Gecko/20100101 Firefox/140.0")
	r.Header.Set("Sec-Fetch-Site", "same-origin")
	if method == http.MethodPost {
		form := b.without(accessCookie, refreshCookie) // or getting the form would refresh
		clear(form.header)
		r.Header.Set("X-CSRFToken", form.get("/csrf", http.StatusOK).Token)
		r.Header.Set("Origin", b.origin("app"))
		maps.Copy(b.jar, form.jar)
	}
	for _, name := range slices.Sorted(maps.Keys(b.jar)) {
		r.AddCookie(b.jar[name])
	}
	for name, value := range b.header {
		if r.Header.Set(name, value); value == "" {
			r.Header[name] = nil
		}
	}
	return r
}

// send sends a request in the background. The browser sees the response only when it is passed to receive.
func send(r *http.Request) <-chan response {
	done := make(chan response, 1)
	go func() {
		got := response{request: r.Method + " " + r.URL.RequestURI()}
		defer func() { done <- got }()
		res, err := web.Do(r)
		if got.err = err; err != nil {
			return
		}
		defer res.Body.Close()
		body, err := io.ReadAll(res.Body)
		got.status, got.header, got.body, got.err = res.StatusCode, res.Header, string(body), err
		if err == nil && got.status == http.StatusOK {
			got.err = json.Unmarshal(body, &got.answer)
		}
	}()
	return done
}

// receive stores the cookies of a response, which must have one of the statuses, and must not expose a token.
func (b *browser) receive(res response, want ...int) response {
	b.Helper()
	if res.err != nil || !slices.Contains(want, res.status) {
		b.Fatalf("%s: status %d, want %v: %v\n%.500s", res.request, res.status, want, res.err, res.body)
	}
	for _, c := range res.cookies() {
		if b.jar[c.Name] = c; c.MaxAge < 0 {
			delete(b.jar, c.Name)
		}
		if isOurs(c) && (!c.HttpOnly || !c.Secure || c.Path != "/" || c.Domain != "" || c.SameSite != http.SameSiteLaxMode) {
			b.Errorf("%s: %s is not HttpOnly, Secure, SameSite=Lax and for the whole host", res.request, c.Name)
		}
	}
	if len(res.sets()) > 0 {
		b.isNotCacheable(res)
	}
	readable := res.header.Clone()
	readable.Del("Set-Cookie")
	if text := fmt.Sprint(readable, res.body); strings.Contains(text, "kqr_") || strings.Contains(text, "eyJhbGci") {
		b.Errorf("%s: scripts can read a token", res.request)
	}
	return res
}

func (b *browser) isNotCacheable(res response) {
	b.Helper()
	if value := strings.Join(res.header.Values("Cache-Control"), ", "); strings.TrimSuffix(value, ", no-transform") != "no-store" {
		b.Errorf("%s sets a session's cookie with Cache-Control: %s", res.request, value)
	}
	for _, name := range []string{"CDN-Cache-Control", "Surrogate-Control", "Expires"} {
		if value := res.header.Get(name); value != "" {
			b.Errorf("%s sets a session's cookie with %s: %s", res.request, name, value)
		}
	}
}

func (b *browser) get(path string, want ...int) response {
	b.Helper()
	return b.receive(<-send(b.request(http.MethodGet, path)), want...)
}

func (b *browser) post(path string, want ...int) response {
	b.Helper()
	return b.receive(<-send(b.request(http.MethodPost, path)), want...)
}

// hold sends a request, and returns when its handler waits at a gate. finish lets it go on, and receives the response.
func (b *browser) hold(method, pathAndQuery string) (finish func(want int) response) {
	b.Helper()
	g := b.gate()
	pending := send(b.request(method, pathAndQuery+g.query))
	select {
	case <-g.reached:
	case res := <-pending:
		b.Fatalf("%s did not wait at the gate: status %d, %v", res.request, res.status, res.err)
	}
	return func(want int) response {
		b.Helper()
		g.open()
		return b.receive(<-pending, want)
	}
}

// is checks who is logged in.
func (b *browser) is(user string) response {
	b.Helper()
	res := b.get("/me", http.StatusOK)
	if res.User != user || res.Session == "" {
		b.Fatalf("the browser is %q in session %q, want %q", res.User, res.Session, user)
	}
	return res
}

func (b *browser) hasRole(user, role string) {
	b.Helper()
	if got := b.is(user).Role; got != role {
		b.Errorf("the role is %q, want %q", got, role)
	}
}

// isOut checks that neither cookie works.
func (b *browser) isOut() {
	b.Helper()
	b.without(refreshCookie).get("/me", http.StatusUnauthorized)
	b.without(accessCookie).get("/me", http.StatusUnauthorized)
}

// wasSent checks which of the session's cookies a response sets or deletes, and that it does so only once.
func (b *browser) wasSent(res response, names ...string) {
	b.Helper()
	if got := res.sets(); !slices.Equal(got, slices.Sorted(slices.Values(names))) {
		b.Errorf("%s sets the cookies %q, want %q", res.request, got, names)
	}
}

// wasRefreshed checks that a response has the cookies of a refresh.
func (b *browser) wasRefreshed(res response) {
	b.Helper()
	if b.rotates() {
		b.wasSent(res, accessCookie, refreshCookie)
	} else {
		b.wasSent(res, accessCookie)
	}
}

func isOurs(c *http.Cookie) bool { return c.Name == accessCookie || c.Name == refreshCookie }

func (r response) cookies() []*http.Cookie { return (&http.Response{Header: r.header}).Cookies() }

// sets returns the sorted names of the session's cookies in the response.
func (r response) sets() (names []string) {
	for _, c := range r.cookies() {
		if isOurs(c) {
			names = append(names, c.Name)
		}
	}
	slices.Sort(names)
	return names
}
