package main

import (
	"net/http"
	"net/http/cookiejar"
	"net/http/httptest"
	"net/url"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/client/clienttest"
	"github.com/keyquorum/keyquorum/internal/testkit"
)

var site = &url.URL{Scheme: "https", Host: "shop.example"}

// device is a browser, or with bearer a script that ignores cookies.
type device struct {
	user, bearer string
	jar          *cookiejar.Jar
}

func logIn(app http.Handler, user string) *device {
	d := &device{user: user}
	d.jar, _ = cookiejar.New(nil)
	d.send(app, "POST", "/login?user="+user)
	return d
}

// script returns a script with a copy of the browser's token.
func (d *device) script() *device { return &device{user: d.user, bearer: d.jar.Cookies(site)[0].Value} }

func (d *device) send(app http.Handler, method, path string) *httptest.ResponseRecorder {
	r, w := httptest.NewRequest(method, path, nil), httptest.NewRecorder()
	if d.bearer != "" {
		r.Header.Set("Authorization", "Bearer "+d.bearer)
	} else {
		for _, cookie := range d.jar.Cookies(site) {
			r.AddCookie(cookie)
		}
		defer func() { d.jar.SetCookies(site, w.Result().Cookies()) }()
	}
	app.ServeHTTP(w, r)
	return w
}

func expect(t *testing.T, app http.Handler, status int, devices ...*device) {
	t.Helper()
	for i, d := range devices {
		w := d.send(app, "GET", "/me")
		if w.Code != status || status == 200 && w.Body.String() != d.user+" has the plan pro\n" {
			t.Errorf("device %d, of %s: %d %s; want %d", i, d.user, w.Code, w.Body, status)
		}
	}
}

func TestTheStepsKeepUsersLoggedIn(t *testing.T) {
	cluster := clienttest.NewWith(t, clienttest.Settings{AdoptUntil: time.Now().Add(30 * 24 * time.Hour)})
	old := &static{secret: []byte("the static secret")}
	deploy := func(stage string) http.Handler {
		app, closeClient, err := application(stage, old, client.Config{Addrs: cluster.Addrs()})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(closeClient)
		return app
	}

	app := deploy("before")
	ada, bob, bobsTablet, denied := logIn(app, "ada"), logIn(app, "bob"), logIn(app, "bob"), logIn(app, "cy")
	cron, bobsCopy := logIn(app, "cron").script(), bob.script()
	forged := logIn((&static{secret: []byte("another secret")}).routes(), "ada")
	expect(t, app, 200, ada, bob, bobsTablet, denied, cron, bobsCopy)
	denied.send(app, "POST", "/logout")

	app = deploy("during")
	newcomer := logIn(app, "dee")
	expect(t, app, 200, ada, bob, cron, bobsCopy, newcomer)
	expect(t, app, 401, denied, forged)
	bob.send(app, "POST", "/logout")
	expect(t, app, 401, bob, bobsCopy, bobsTablet)
	expect(t, deploy("during"), 200, ada, cron) // another instance

	app = deploy("after")
	ada.jar.SetCookies(site, []*http.Cookie{{Name: client.DefaultCookieName, MaxAge: -1}}) // it has expired
	expect(t, app, 200, ada, newcomer, logIn(app, "bob"))
	expect(t, app, 401, cron, logIn(old.routes(), "ada"))
}

func TestThePageQuotesThisProgram(t *testing.T) {
	program := ""
	for _, name := range []string{"main.go", "legacy.go", "converted.go"} {
		text, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		program += string(text)
	}
	oneLine := func(code string) string { return strings.Join(strings.Fields(code), " ") }
	for _, block := range testkit.ReadPage(t, "docs/guides/adopting.md").Code(t, "", "go") {
		if !strings.Contains(oneLine(program), oneLine(block)) {
			t.Errorf("not in the program: %s", block)
		}
	}
}
