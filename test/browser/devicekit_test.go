package browser

import (
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"html"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"path"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chromedp/cdproto/network"
	"github.com/chromedp/chromedp"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/internal/testkit"
)

// edge ends TLS in front of a site, as DBSC needs HTTPS, and records what passes. It serves every host below localhost.
// Chromium allows a site six signatures in nine minutes, so each scenario has a host of its own.
type edge struct {
	*httptest.Server

	// loseRegistration drops the responses to registrations, after the site has handled them.
	loseRegistration atomic.Bool
	// stretch makes refreshed cookies last an hour. Chromium would replace a short-lived one at every request.
	stretch atomic.Bool
	// holdRefreshes, unless nil, makes refreshes wait until it is closed.
	holdRefreshes atomic.Pointer[chan struct{}]

	mu     sync.Mutex
	passed []passage
}

// passage is a request, and the status of its response.
type passage struct {
	*http.Request

	status int
}

// String returns a text such as "refresh 403" or "account 503 skipped".
func (p passage) String() string {
	text := fmt.Sprint(path.Base(p.URL.Path), " ", p.status)
	if p.Header.Get("Secure-Session-Skipped") != "" {
		text += " skipped"
	}
	return text
}

// elsewhere is another site, whose page links to the URL in its query.
const elsewhere = "elsewhere.localhost"

var maxAge = regexp.MustCompile(`Max-Age=[1-9]\d*`)

func startEdge(t *testing.T, site string) *edge {
	t.Helper()
	e := new(edge)
	proxy := &httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) {
			r.SetURL(&url.URL{Scheme: "http", Host: site})
			r.SetXForwarded()
			r.Out.Host = r.In.Host
		},
		ModifyResponse: e.pass, ErrorLog: slog.NewLogLogger(slog.DiscardHandler, slog.LevelError),
	}
	e.Server = httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if held := e.holdRefreshes.Load(); held != nil && path.Base(r.URL.Path) == "refresh" {
			select {
			case <-*held:
			case <-r.Context().Done():
			}
		}
		switch {
		case r.URL.Path == "/favicon.ico":
			http.NotFound(w, r)
		case strings.HasPrefix(r.Host, elsewhere):
			fmt.Fprintf(w, `<html><a href="%s">a link</a>`, html.EscapeString(r.FormValue("to")))
		default:
			proxy.ServeHTTP(w, r)
		}
	}))
	e.EnableHTTP2, e.Config.ErrorLog = true, proxy.ErrorLog
	e.StartTLS()
	t.Cleanup(func() { e.CloseClientConnections(); e.Close() })
	return e
}

func (e *edge) pass(res *http.Response) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.passed = append(e.passed, passage{res.Request, res.StatusCode})
	switch step := path.Base(res.Request.URL.Path); {
	case step == "register" && e.loseRegistration.Load():
		panic(http.ErrAbortHandler)
	case step == "refresh" && e.stretch.Load():
		for i, line := range res.Header["Set-Cookie"] {
			res.Header["Set-Cookie"][i] = maxAge.ReplaceAllString(line, "Max-Age=3600")
		}
	}
	return nil
}

// take returns what has passed since the last call.
func (e *edge) take() (all []passage) {
	e.mu.Lock()
	defer e.mu.Unlock()
	all, e.passed = e.passed, nil
	return all
}

// count counts the passages with a text, since the last take.
func (e *edge) count(text string) int {
	e.mu.Lock()
	defer e.mu.Unlock()
	return len(slices.DeleteFunc(slices.Clone(e.passed), func(p passage) bool { return p.String() != text }))
}

func (e *edge) await(t *testing.T, text string) {
	t.Helper()
	testkit.Await(t, text, func() bool { return e.count(text) > 0 })
}

func (e *edge) origin(host string) string { return strings.Replace(e.URL, "127.0.0.1", host, 1) }

// trust is the option for a browser that accepts the edge's certificate. All edges have the same.
func (e *edge) trust() chromedp.ExecAllocatorOption {
	hash := sha256.Sum256(e.Certificate().RawSubjectPublicKeyInfo)
	return chromedp.Flag("ignore-certificate-errors-spki-list", base64.StdEncoding.EncodeToString(hash[:]))
}

// launchWithKeys starts a browser that binds sessions to keys in software, and keeps its profile in dir. With quit, it
// ends as for a user, and saves the profile.
func (e *edge) launchWithKeys(t *testing.T, dir string) (browser *chromium, quit func()) {
	t.Helper()
	browser = launch(t, e.trust(), chromedp.UserDataDir(dir), chromedp.Flag("password-store", "basic"),
		chromedp.Flag("enable-features", "DeviceBoundSessions,EnableBoundSessionCredentialsSoftwareKeysForManualTesting"))
	quit = sync.OnceFunc(func() { chromedp.Cancel(browser.ctx) })
	t.Cleanup(quit) // before its folder is removed
	return browser, quit
}

// device is a tab at one host of a site.
type device struct {
	*tab

	edge *edge
	host string
}

// device opens a tab for a test, whose log gets what has passed.
func (e *edge) device(t *testing.T, browser *chromium, host string) *device {
	t.Helper()
	e.take()
	t.Cleanup(func() { t.Logf("%q", e.take()) })
	browser.t = t
	return &device{browser.open(""), e, host}
}

// at returns the same tab at another host.
func (d *device) at(host string) *device { return &device{d.tab, d.edge, host} }

func (d *device) url(page string) string { return d.edge.origin(d.host) + page }

// gets opens a page, which must have a status and a text.
func (d *device) gets(page string, status int, text string) {
	d.t.Helper()
	d.visit(d.url(page))
	d.shows(status, text)
}

func (d *device) shows(status int, text string) {
	d.t.Helper()
	d.await(fmt.Sprint(status, " ", text), fmt.Sprintf(
		"!window.leaving && performance.getEntriesByType('navigation')[0].responseStatus === %d && document.body.innerText.includes(%q)", status, text))
}

// submit sends a form from the present page.
func (d *device) submit(action string, fields url.Values) {
	d.t.Helper()
	get(d.tab, chromedp.Evaluate[bool](fmt.Sprintf(`(form => {
		for (const [name, value] of new URLSearchParams(%q)) form.append(Object.assign(document.createElement('input'), {name, value}))
		document.body.append(Object.assign(form, {method: 'post', action: %q}))
		form.submit()
		return window.leaving = true
	})(document.createElement('form'))`, fields.Encode(), action)))
}

// logIn logs in from the public page, and follows the redirect to next.
func (d *device) logIn(user, next string) {
	d.t.Helper()
	d.gets("/", http.StatusOK, "Welcome")
	d.submit("/login", url.Values{"user": {user}, "next": {next}})
}

// bind logs in, and opens pages until the browser has bound the session. That takes two signatures.
func (d *device) bind(user string) {
	d.t.Helper()
	d.gets("/", http.StatusOK, "Welcome")
	before := d.edge.count("refresh 200") // that page may have refreshed an earlier session
	d.submit("/login", url.Values{"user": {user}, "next": {"/account"}})
	d.shows(http.StatusOK, "Account of "+user)
	testkit.Await(d.t, "the first refresh", func() bool {
		d.gets("/account", http.StatusOK, "Account of "+user)
		return d.edge.count("refresh 200") > before && d.cookieLife() > 2*time.Minute
	})
}

// cookieLife returns how long the access cookie has left.
func (d *device) cookieLife() time.Duration {
	d.t.Helper()
	if k := d.accessCookie(); k != nil {
		return time.Until(time.Unix(int64(k.Expires), 0))
	}
	return 0
}

// accessCookie returns the access cookie for the device's host; nil if there is none.
func (d *device) accessCookie() *network.Cookie {
	d.t.Helper()
	for _, k := range d.ownCookies() {
		if strings.HasSuffix(k.Name, "-session") {
			return k
		}
	}
	return nil
}

func (d *device) ownCookies() []*network.Cookie {
	d.t.Helper()
	return slices.DeleteFunc(d.cookies(""), func(k *network.Cookie) bool { return !strings.HasSuffix("."+d.host, k.Domain) })
}

// expire deletes the access cookie, as its Max-Age would.
func (d *device) expire() {
	d.t.Helper()
	d.drop(d.accessCookie())
}

func (d *device) drop(cookies ...*network.Cookie) {
	d.t.Helper()
	for _, k := range cookies {
		d.do(send(network.DeleteCookies, network.DeleteCookiesParams{Name: k.Name, Domain: k.Domain, Path: k.Path}))
	}
}

// setsToken reports whether a response has a new access cookie.
func setsToken(res *http.Response) bool {
	return slices.ContainsFunc(res.Cookies(), func(k *http.Cookie) bool { return k.Name == client.DefaultCookieName && k.Value != "" })
}
