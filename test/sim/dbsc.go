package sim

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"strings"
	"time"

	"github.com/keyquorum/keyquorum/client"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// What Chromium does.
const (
	// quota is the number of signatures that it makes in nine minutes, which is longer than the faults last.
	quota = 6
	// It refreshes a cookie that has less than refreshAhead left.
	refreshAhead = 2 * time.Minute
	// mostRedirects is far below its limit, and more than a request needs.
	mostRedirects = 5
)

// site is the origin of the applications, which are behind one balancer.
var site = url.URL{Scheme: "https", Host: "shop.example", Path: "/"}

var (
	registrationHeader = regexp.MustCompile(`^\(ES256[^)]*\);path="([^"]+)";challenge="([^"]+)"`)
	challengeHeader    = regexp.MustCompile(`^"([^"]+)";id="([^"]+)"$`)
)

// boundBrowser acts as Chromium does with Device Bound Session Credentials. Each request goes to the middleware of a random application.
type boundBrowser struct {
	*boundDevice
	jar map[string]storedCookie
	// binding is nil before the registration, and for good if that fails.
	binding *instructions
	// last is the last challenge that it was given.
	last       string
	signatures int
}

type storedCookie struct {
	value   string
	expires time.Time
}

// instructions are the response to a registration or a refresh.
type instructions struct {
	ID          string `json:"session_identifier"`
	RefreshURL  string `json:"refresh_url"`
	Continue    *bool  `json:"continue"`
	Credentials []struct {
		Name string `json:"name"`
	} `json:"credentials"`
}

// webRequest is a request of a browser, or of its thief.
type webRequest struct {
	// what describes it.
	what        string
	method, url string
	// id, proof and skipped are the headers of DBSC.
	id, proof, skipped string
	cookies            []*http.Cookie
}

// serve has an application respond, and records a new access token. It returns nil if the application takes no requests.
func (d *boundDevice) serve(req webRequest) *httptest.ResponseRecorder {
	p := d.application()
	if p == nil {
		return nil
	}
	ctx, cancel := d.bounded()
	defer cancel()
	to, err := site.Parse(req.url)
	if err != nil {
		d.world.violation("P13: a URL for %s: %v", d.user, err)
		return nil
	}
	r := httptest.NewRequestWithContext(ctx, req.method, to.String(), http.NoBody)
	for name, value := range map[string]string{
		"Sec-Secure-Session-Id": req.id, "Secure-Session-Response": req.proof, "Secure-Session-Skipped": req.skipped,
	} {
		if value != "" {
			r.Header.Set(name, value)
		}
	}
	for _, cookie := range req.cookies {
		r.AddCookie(cookie)
	}
	handler := p.Require(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if user := client.FromContext(r.Context()).User; user != d.user {
			d.world.violation("P13: the cookies of %s have passed as %s", d.user, user)
		}
	}))
	if req.what == ownersLogin {
		handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if _, err := p.LoginBrowser(w, r, d.user, client.LoginTTL(boundTTL)); err != nil {
				w.WriteHeader(client.HTTPStatus(err))
			}
		})
	}
	w, got := httptest.NewRecorder(), d.sending(req.what, req.proof)
	handler.ServeHTTP(w, r)
	for _, cookie := range cookiesOf(w) {
		if cookie.Name == client.DefaultCookieName && !strings.Contains(r.Header.Get("Cookie"), cookie.Value) {
			got(cookie.Value)
		}
	}
	return w
}

func cookiesOf(w *httptest.ResponseRecorder) []*http.Cookie {
	return (&http.Response{Header: w.Header()}).Cookies()
}

// send returns nil if the request or its response is lost. The thief copies the cookies.
func (b *boundBrowser) send(req webRequest) *httptest.ResponseRecorder {
	if b.loses("requests") {
		return nil
	}
	w := b.serve(req)
	if w == nil || b.loses("responses") {
		return nil
	}
	for _, cookie := range cookiesOf(w) {
		if delete(b.jar, cookie.Name); cookie.MaxAge > 0 {
			b.jar[cookie.Name] = storedCookie{cookie.Value, time.Now().Add(time.Duration(cookie.MaxAge) * time.Second)}
			b.steal(func(l *loot) { l.keep(cookie) })
		}
	}
	return w
}

func (b *boundBrowser) cookies() (all []*http.Cookie) {
	for name, stored := range b.jar {
		all = append(all, &http.Cookie{Name: name, Value: stored.value})
	}
	return all
}

// logIn also registers the key, once. Clusters in older formats offer no binding.
func (b *boundBrowser) logIn() bool {
	w := b.send(webRequest{what: ownersLogin, method: http.MethodPost, url: "/login"})
	if w == nil || w.Code != http.StatusOK {
		return false
	}
	offer := registrationHeader.FindStringSubmatch(w.Header().Get("Secure-Session-Registration"))
	if offer == nil {
		return true
	}
	b.signatures++
	proof := b.key.Registration(offer[2])
	b.steal(func(l *loot) { l.registration = proof })
	w = b.send(webRequest{what: "the registration", method: http.MethodPost, url: offer[1], proof: proof, cookies: b.cookies()})
	if w == nil || w.Code != http.StatusOK {
		b.count("failed registrations")
		return true
	}
	binding := new(instructions)
	if err := json.Unmarshal(w.Body.Bytes(), binding); err != nil || len(binding.Credentials) != 1 {
		b.world.violation("P13: the registration of %s has no instructions: %v", b.user, err)
		return false
	}
	b.binding = binding
	// Whoever knew the login's challenge any earlier could register first.
	b.steal(func(l *loot) { l.deviceID, l.loginChallenge = binding.ID, offer[2] })
	return true
}

// visit loads a page after the access cookie has expired, or SetClaims has ended it.
func (b *boundBrowser) visit() bool {
	switch b.draw(4) {
	case 0:
		ctx, cancel := b.bounded()
		defer cancel()
		_, _ = b.world.streams.SetClaims(ctx, &v1.SetClaimsRequest{User: b.user, Claims: role(b.world.at().String())})
	case 1: // the cookie stays
	default:
		delete(b.jar, client.DefaultCookieName)
	}
	for range 1 + mostRedirects {
		skipped, alive := b.refreshIfDue()
		if !alive {
			return false
		}
		w := b.send(webRequest{what: "the browser's cookies", method: http.MethodGet, url: "/", skipped: skipped, cookies: b.cookies()})
		switch {
		case w == nil:
		case w.Code == http.StatusTemporaryRedirect:
			b.count("redirects")
			continue
		case w.Code != http.StatusOK && w.Code != http.StatusServiceUnavailable:
			b.out("a page has the status %d (skipped: %q)", w.Code, skipped)
			return false
		}
		if w != nil {
			b.count(fmt.Sprint("pages with the status ", w.Code))
		}
		return b.signatures < quota
	}
	b.world.violation("P13: a page redirects %s again and again", b.user)
	return false
}

// refreshIfDue returns the header for a request that has to go without the cookie, and false if the binding has ended.
func (b *boundBrowser) refreshIfDue() (skipped string, alive bool) {
	if b.binding == nil {
		return "", true
	}
	name := b.binding.Credentials[0].Name
	if time.Until(b.jar[name].expires) > refreshAhead {
		return "", true
	}
	failure, alive := b.refresh()
	if _, has := b.jar[name]; has || !alive {
		return "", alive
	}
	b.count("skipped refreshes")
	return fmt.Sprintf("%s;session_identifier=%q", failure, b.binding.ID), true
}

// refresh returns why it may have failed. Sometimes it begins with the last challenge, which is stale.
func (b *boundBrowser) refresh() (failure string, alive bool) {
	req := webRequest{what: "the browser's proof", method: http.MethodPost, url: b.binding.RefreshURL, id: b.binding.ID}
	if b.draw(4) > 0 { // otherwise it follows a link from another site
		req.cookies = b.cookies()
	}
	if b.draw(4) > 0 {
		b.last = ""
	}
	for {
		if b.last != "" {
			if b.signatures++; b.signatures > quota {
				return "quota_exceeded", true
			}
			signed := b.sign(b.last)
			req.proof = signed.GetProof()
			b.race(signed)
		}
		w := b.send(req)
		if w == nil {
			return "unreachable", true
		}
		if next := challengeHeader.FindStringSubmatch(w.Header().Get("Secure-Session-Challenge")); w.Code == http.StatusForbidden &&
			next != nil && next[2] == b.binding.ID {
			b.last = next[1]
			continue
		}
		if endsBinding(w) {
			b.out("a refresh has ended the binding, with the status %d", w.Code)
			return "", false
		}
		return "server_error", true
	}
}

func endsBinding(w *httptest.ResponseRecorder) bool {
	var next instructions
	if w.Code == http.StatusOK && json.Unmarshal(w.Body.Bytes(), &next) == nil {
		return next.Continue != nil && !*next.Continue
	}
	return w.Code/100 == 4 && w.Code != http.StatusProxyAuthRequired && w.Code != http.StatusTooManyRequests
}
