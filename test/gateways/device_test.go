//go:build linux

package gateways_test

import (
	"encoding/json"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/client/clienttest"
	"github.com/keyquorum/keyquorum/internal/softkey"
	"github.com/keyquorum/keyquorum/internal/testkit"
)

// device is a browser with Device Bound Session Credentials.
type device struct {
	*browser
	kind           proxy
	key            *softkey.Key
	id, refreshURL string
}

func TestASessionIsBoundToADevice(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	forEach(t, func(t *testing.T, p proxy) {
		d := p.startDevice(t)
		d.register(d.logIn())
		d.refresh()
		d.expect("GET", "/vault", 200)
		d.expect("GET", "/account", 200)
		d.checkThief()
		d.checkNewClaims()
		d.checkSkipped()

		d.checkDemand("/vault", bearer(d.issue("shop", "bob", nil)), `acr_values="device-bound"`)
		d.leave()
		d.refresh()
		d.expect("GET", "/vault", 200)
		d.checkDemand("/account", d.header(), "max_age=")
	})
}

// startDevice starts a rig whose application logs ada in at /login.
func (p proxy) startDevice(t *testing.T) *device {
	t.Helper()
	p.flags += " --bind-sessions --cookie-domain="
	p.rules = "  - {path: /account, recent: 5m}\n  - {path: /vault, bound: true}\n"
	cluster := clienttest.New(t)
	b := &browser{rig: p.startFor(t, cluster.Addrs(), false), cluster: cluster, jar: make(map[string]string)}
	kq := cluster.Client(client.Config{Audience: "shop", CookieName: accessName, BindSessions: true})
	var app http.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/login" {
			return
		}
		if _, err := kq.LoginBrowser(w, r, "ada"); err != nil {
			t.Error(err)
		}
		http.Redirect(w, r, "/", http.StatusSeeOther)
	})
	if p.appServesDevices {
		app = kq.ServeBinding(app)
	}
	b.app.passTo(app)
	return &device{browser: b, kind: p, key: softkey.New()}
}

// post sends a request with the browser's cookies, and stores those of the response.
func (d *device) post(uri string, header http.Header) response {
	d.Helper()
	res := d.fetch("POST", uri, with(header, "Cookie", d.header().Get("Cookie")))
	for _, c := range (&http.Response{Header: res.header}).Cookies() {
		if d.jar[c.Name] = c.Value; c.MaxAge < 0 {
			delete(d.jar, c.Name)
		}
	}
	return res
}

// quoted returns the string that follows a prefix in a response's header.
func (d *device) quoted(res response, name, prefix string) string {
	d.Helper()
	found := regexp.MustCompile(prefix + `"([^"]+)"`).FindStringSubmatch(res.header.Get(name))
	if found == nil {
		d.Fatalf("want %s with %s: %+v", name, prefix, res)
	}
	return found[1]
}

func (d *device) logIn() (path, challenge string) {
	const name = "Secure-Session-Registration"
	res := d.post("/login", http.Header{})
	return d.quoted(res, name, "path="), d.quoted(res, name, "challenge=")
}

func (d *device) register(path, challenge string) {
	res := d.post(path, http.Header{"Secure-Session-Response": {d.key.Registration(challenge)}})
	var session struct {
		ID  string `json:"session_identifier"`
		URL string `json:"refresh_url"`
	}
	err := json.Unmarshal([]byte(res.body), &session)
	if res.status != 200 || err != nil || !strings.Contains(res.header.Get("Set-Cookie"), "Max-Age=100;") {
		d.Fatalf("the registration: %+v", res)
	}
	d.id, d.refreshURL = session.ID, session.URL
}

// prove asks for a challenge, and answers it with a key.
func (d *device) prove(key *softkey.Key) response {
	d.Helper()
	header := http.Header{"Sec-Secure-Session-Id": {d.id}}
	res := d.post(d.refreshURL, header)
	if res.status != 403 {
		d.Fatalf("a refresh without a proof: %+v", res)
	}
	return d.post(d.refreshURL, with(header, "Secure-Session-Response", key.Proof(d.quoted(res, "Secure-Session-Challenge", "^"))))
}

func (d *device) refresh() {
	d.Helper()
	delete(d.jar, accessName)
	if res := d.prove(d.key); res.status != 200 || d.jar[accessName] == "" || !res.lists("Cache-Control", "no-store") {
		d.Fatalf("a refresh: %+v", res)
	}
}

// checkThief has all that the browser has sent, except for an access token.
func (d *device) checkThief() {
	thief := &device{browser: &browser{rig: d.rig}, id: d.id, refreshURL: d.refreshURL}
	thief.jar = map[string]string{refreshName: d.jar[refreshName]}
	thief.expect("GET", "/", 401)
	if res := thief.prove(softkey.New()); res.status != 503 || res.header["Set-Cookie"] != nil {
		d.Errorf("a proof by another key: %+v", res)
	}
	d.expect("GET", "/", 200)
}

// checkNewClaims expects the redirect that makes a browser refresh, on a guarded page and on an optional one.
func (d *device) checkNewClaims() {
	for _, uri := range []string{"/admin/a%2Fb?next=%2Fc%20d&e", "/news"} {
		if _, err := d.kq.SetClaims(d.Context(), "ada", map[string]string{"role": "admin", "page": uri}); err != nil {
			d.Fatal(err)
		}
		status, location := 307, uri
		if d.kind.name == "ingress-nginx" { // the user has to reload the page
			status, location = 500, ""
		}
		res := d.post(uri, http.Header{})
		if res.status != status || res.header.Get("Location") != location || d.jar[accessName] != "" || res.got != nil ||
			!res.lists("Cache-Control", "no-store") {
			d.Errorf("%s after SetClaims, want %d without the cookie: %+v", uri, status, res)
		}
		d.refresh()
		d.expect("POST", uri, 200)
	}
}

// checkSkipped has a browser that could not refresh, which is not a logout.
func (d *device) checkSkipped() {
	skipped := http.Header{"Secure-Session-Skipped": {`server_error;session_identifier="` + d.id + `"`}}
	for _, header := range []http.Header{skipped, with(skipped, "Cookie", refreshName+"="+d.jar[refreshName])} {
		if res := d.fetch("GET", "/", header); res.status/100 != 5 || res.got != nil {
			d.Errorf("after a skipped refresh: %+v", res)
		}
	}
}

// checkDemand expects the refusal of RFC 9470. The gateway's cache learns late that the cluster's time has jumped.
func (d *device) checkDemand(path string, header http.Header, parameter string) {
	var res response
	testkit.Within(10*time.Second, func() bool {
		res = d.fetch("GET", path, header)
		return res.status != 200
	})
	challenge := res.header.Get("WWW-Authenticate")
	if res.status != 401 || !strings.Contains(challenge, `error="insufficient_user_authentication"`) ||
		!strings.Contains(challenge, parameter) || res.header["Set-Cookie"] != nil {
		d.Errorf("%s, want a 401 with %s: %+v", path, parameter, res)
	}
}
