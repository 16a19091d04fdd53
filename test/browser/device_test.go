package browser

import (
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/keyquorum/keyquorum/internal/testkit"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/test/e2e"
)

// bindingSite is an application that binds its sessions, with the default cookies and no audience. Its users are ada and
// bob, and its pages are not cached:
//
//	GET /           public: "Welcome, USER", or "Welcome, guest"
//	GET /account    for users: "Account of USER, role ROLE", with the claim role, or nothing
//	GET /sensitive  for a bound session with a recent login: "Secrets of USER"
//	POST /login     logs in as the field user, and redirects to the field next
//	POST /logout    logs out, and redirects to /
type bindingSite interface {
	// serve runs it until the test ends, and returns its address. It gets plain HTTP, for any host below localhost.
	serve(t *testing.T, c *e2e.Cluster) (address string)
	// setRole changes that claim in ada's sessions.
	setRole(t *testing.T, c *e2e.Cluster, role string)
}

// binding is what the scenarios have in common.
type binding struct {
	*device

	site    bindingSite
	cluster *e2e.Cluster
	// restart quits the browser, and starts it again with its profile.
	restart func() *chromium
}

// testBinding runs all scenarios against a site.
func testBinding(t *testing.T, site bindingSite) {
	testkit.Program(t, *browserProgram)
	cluster, dir := e2e.Start(t, 3), t.TempDir()
	e := startEdge(t, site.serve(t, cluster))
	browser, quit := e.launchWithKeys(t, dir)
	restart := func() *chromium {
		quit()
		browser, quit = e.launchWithKeys(t, dir)
		return browser
	}
	for i, scenario := range []struct {
		name string
		run  func(*binding)
	}{
		{"expiry and five tabs", (*binding).fiveTabs},
		{"a link from another site", (*binding).link},
		{"SetClaims", (*binding).setClaims},
		{"a sensitive page straight after the login", (*binding).sensitive},
		{"a copy of everything that the browser has sent", (*binding).copied},
		{"a browser without DBSC", (*binding).withoutDBSC},
		{"a lost registration response", (*binding).lostRegistration},
		{"a switch of user, and a logout", (*binding).switchUser},
		{"a restart of the browser", (*binding).browserRestart},
		{"a killed leader", (*binding).killedLeader},
		{"an outage", (*binding).outage},
	} {
		t.Run(scenario.name, func(t *testing.T) {
			for _, user := range []string{"ada", "bob"} {
				_, err := cluster.Client().Revoke(t.Context(), &v1.RevokeRequest{User: user})
				must(t, err)
			}
			scenario.run(&binding{e.device(t, browser, fmt.Sprint("site", i, ".localhost")), site, cluster, restart})
		})
	}
}

// has checks the bindings of a user's sessions in the cluster.
func (b *binding) has(user string, want ...v1.Session_Binding) {
	b.t.Helper()
	testkit.Eventually(b.t, func() error {
		res, err := b.cluster.Client().Sessions(b.t.Context(), &v1.SessionsRequest{User: user})
		var got []v1.Session_Binding
		for _, s := range res.GetSessions() {
			got = append(got, s.GetBinding())
		}
		if err == nil && !slices.Equal(got, want) {
			err = fmt.Errorf("the sessions of %s are %v, want %v", user, got, want)
		}
		return err
	})
}

// refreshes checks that the browser makes exactly one refresh during an action. If the cookie expires or an outage ends,
// that must be part of the action: any request then sets off the refresh, even a late one for the previous page's icon.
func (b *binding) refreshes(action func()) {
	b.t.Helper()
	before := b.edge.count("refresh 200")
	if action(); b.edge.count("refresh 200") != before+1 {
		b.t.Errorf("%d refreshes, want 1", b.edge.count("refresh 200")-before)
	}
}

// outlastsExpiry checks that the user stays logged in, by a refresh with a proof.
func (b *binding) outlastsExpiry(user string) {
	b.t.Helper()
	b.refreshes(func() {
		b.expire()
		b.gets("/account", http.StatusOK, "Account of "+user)
	})
}

func (b *binding) fiveTabs() {
	b.bind("ada")
	b.has("ada", v1.Session_BOUND)
	b.outlastsExpiry("ada")
	var tabs []*device
	for range 5 {
		tabs = append(tabs, &device{b.open(""), b.edge, b.host})
	}
	b.refreshes(func() {
		b.expire()
		var all sync.WaitGroup
		for i, d := range tabs { // the browser's cache queues requests for the same URL
			all.Go(func() {
				if _, err := try(d.tab, chromedp.Navigate(d.url(fmt.Sprint("/account?", i)))); err != nil {
					b.t.Error(err)
				}
			})
		}
		all.Wait()
	})
	for _, d := range tabs {
		d.shows(http.StatusOK, "Account of ada")
	}
}

// follow clicks a link on another site.
func (d *device) follow(page string) {
	d.t.Helper()
	d.at(elsewhere).gets("/?to="+url.QueryEscape(d.url(page)), http.StatusOK, "a link")
	d.click("a")
}

func (b *binding) link() {
	b.bind("ada")
	b.refreshes(func() {
		b.expire()
		b.follow("/account")
		b.shows(http.StatusOK, "Account of ada")
	})
	b.outlastsExpiry("ada")
}

func (b *binding) setRole(role string) {
	b.t.Helper()
	b.site.setRole(b.t, b.cluster, role)
}

func (b *binding) setClaims() {
	b.bind("ada")
	b.setRole("editor")
	b.refreshes(func() { b.gets("/account?a=%2F&b", http.StatusOK, "Account of ada, role editor") })
	b.await("the same URL", "location.search === '?a=%2F&b'")
	b.setRole("admin")
	b.refreshes(func() { b.gets("/", http.StatusOK, "Welcome, ada") })
}

func (b *binding) sensitive() {
	b.logIn("ada", "/sensitive")
	b.shows(http.StatusOK, "Secrets of ada")
	b.has("ada", v1.Session_BOUND)
}

func (b *binding) limitTokens(to time.Duration) {
	b.t.Helper()
	ttl := durationpb.New(to)
	_, err := b.cluster.Client().UpdateSettings(b.t.Context(), &v1.UpdateSettingsRequest{Settings: &v1.Settings{DefaultTtl: ttl, MaxTtl: ttl}})
	must(b.t, err)
}

func (b *binding) copied() {
	b.bind("ada")
	profile := b.profile()
	thief := &device{b.open(profile), b.edge, b.host}
	b.setCookies(profile, b.ownCookies())
	thief.gets("/account", http.StatusOK, "Account of ada")

	b.t.Log("the owner gets a token of four seconds, and the earlier ones end")
	b.edge.stretch.Store(true)
	defer b.edge.stretch.Store(false)
	b.limitTokens(4 * time.Second)
	b.setRole("editor")
	b.gets("/account", http.StatusOK, "Account of ada")
	b.limitTokens(15 * time.Minute)

	b.setCookies(profile, b.ownCookies())
	testkit.Await(b.t, "the copy to expire", func() bool {
		thief.gets("/", http.StatusOK, "Welcome")
		return get(thief.tab, chromedp.Evaluate[bool]("document.body.innerText.includes('Welcome, guest')"))
	})
	b.replay(b.edge.take())
	thief.gets("/", http.StatusOK, "Welcome, guest")
	b.refreshes(func() { b.gets("/account", http.StatusOK, "Account of ada") })
	b.has("ada", v1.Session_BOUND)
}

// replay sends requests again with all their headers, which a page's script could not set.
func (b *binding) replay(all []passage) {
	proofs := 0
	for _, p := range all {
		if p.URL.Path == "/login" { // that would take the password
			continue
		}
		if p.Header.Get("Secure-Session-Response") != "" {
			proofs++
		}
		r, err := http.NewRequestWithContext(b.t.Context(), p.Method, b.edge.URL+p.URL.RequestURI(), nil)
		must(b.t, err)
		r.Host, r.Header = p.Host, p.Header.Clone()
		r.Header.Del("Accept-Encoding")
		res, err := b.edge.Client().Transport.RoundTrip(r)
		must(b.t, err)
		body, _ := io.ReadAll(res.Body)
		if res.Body.Close(); setsToken(res) || strings.Contains(string(body), " ada") {
			b.t.Errorf("the copy of %q works: %s", p, res.Status)
		}
	}
	if proofs < 3 {
		b.t.Errorf("the copy has %d proofs, want those of the registration and two refreshes", proofs)
	}
}

func (b *binding) withoutDBSC() {
	plain := launch(b.t, b.edge.trust(), chromedp.Flag("disable-features", "MediaRouter,DeviceBoundSessions"))
	b.device = b.edge.device(b.t, plain, b.host)
	b.logIn("ada", "/sensitive")
	b.await("a refusal", "!window.leaving && !document.body.innerText.includes('Secrets')")
	b.staysUnbound(v1.Session_UNBOUND)
}

func (b *binding) lostRegistration() {
	b.edge.loseRegistration.Store(true)
	defer b.edge.loseRegistration.Store(false)
	b.logIn("ada", "/account")
	b.shows(http.StatusOK, "Account of ada")
	b.edge.await(b.t, "register 200")
	b.staysUnbound(v1.Session_REGISTERED)
}

// staysUnbound checks that the refresh cookie works as it does without binding.
func (b *binding) staysUnbound(want v1.Session_Binding) {
	b.t.Helper()
	b.gets("/account", http.StatusOK, "Account of ada")
	b.expire()
	b.gets("/account", http.StatusOK, "Account of ada")
	b.setRole("editor")
	b.gets("/account", http.StatusOK, "Account of ada, role editor")
	b.has("ada", want)
}

func (b *binding) switchUser() {
	b.bind("ada")
	b.drop(b.ownCookies()...) // only the key is left of her login
	b.bind("bob")
	b.has("ada")
	b.expire()
	b.follow("/account") // this refresh has no cookie that could show who is logged in
	b.shows(http.StatusOK, "Account of bob")
	b.submit("/logout", nil)
	b.shows(http.StatusOK, "Welcome, guest")
	b.has("bob")
}

func (b *binding) browserRestart() {
	b.bind("ada")
	b.device = b.edge.device(b.t, b.restart(), b.host)
	b.gets("/account", http.StatusOK, "Account of ada")
	b.outlastsExpiry("ada")
}

func (b *binding) killedLeader() {
	b.bind("ada")
	leader := b.cluster.Leader()
	leader.Kill()
	b.outlastsExpiry("ada")
	leader.Start()
	leader.AwaitReady()
}

func (b *binding) outage() {
	b.bind("ada")
	for _, n := range b.cluster.Nodes {
		n.Kill()
	}
	b.expire()
	b.gets("/", http.StatusServiceUnavailable, "")
	if b.edge.count("refresh 503") == 0 || b.edge.count("/ 503 skipped") == 0 {
		b.t.Error("the browser has not skipped a refresh")
	}
	b.refreshes(func() {
		for _, n := range b.cluster.Nodes {
			n.Launch()
		}
		for _, n := range b.cluster.Nodes {
			n.AwaitReady()
		}
		b.gets("/account", http.StatusOK, "Account of ada")
	})
}
