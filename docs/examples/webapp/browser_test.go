package main

import (
	"io"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/keyquorum/keyquorum/client/clienttest"
	"github.com/keyquorum/keyquorum/internal/testkit"
)

func TestFormsOfOtherSitesAreRefused(t *testing.T) {
	t.Parallel()
	app := start(t, clienttest.New(t), io.Discard)
	b := newBrowser(t, chrome)
	b.mustLogIn(app, "ada", adasPassword)
	for name, headers := range map[string][]string{
		"another site":      {"Sec-Fetch-Site", "cross-site"},
		"another port":      {"Sec-Fetch-Site", "same-site"},
		"an older browser":  {"Origin", "http://shop.example"},
		"a frame's sandbox": {"Origin", "null"},
	} {
		if got := b.logOut(app, everywhere, headers...); got.StatusCode != http.StatusForbidden {
			t.Errorf("log out from %s: %s", name, got.Status)
		}
		if got := b.logIn(app, "bob", bobsPassword, headers...); got.StatusCode != http.StatusForbidden {
			t.Errorf("log in from %s: %s", name, got.Status)
		}
	}
	if got := b.get(app + "/logout"); got.StatusCode != http.StatusMethodNotAllowed {
		t.Errorf("log out by a link: %s", got.Status)
	}
	b.mustSee(app, "ada")
	if got := b.logOut(app, everywhere, "Sec-Fetch-Site", "same-origin", "Origin", app); !strings.Contains(got.body, "You are logged out.") {
		t.Errorf("log out by the page's own form: %s", got.Status)
	}
}

func TestPagesRunNoInjectedScript(t *testing.T) {
	t.Parallel()
	app := start(t, clienttest.New(t), io.Discard)
	got := newBrowser(t, chrome).logIn(app, `"><script>alert(1)</script>`, "x")
	if strings.Contains(got.body, "<script") || !strings.Contains(got.body, "&lt;script") {
		t.Errorf("a name is not escaped\n%s", got.body)
	}
	for name, want := range map[string]string{
		"Content-Security-Policy": "default-src 'none'; style-src 'self'; script-src 'self'; " +
			"connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'",
		"X-Content-Type-Options": "nosniff", "Cache-Control": "no-store",
	} {
		if got := got.Header.Get(name); got != want {
			t.Errorf("%s: %q, want %q", name, got, want)
		}
	}
}

// The field that is to be filled in next has the focus.
func TestTheNextFieldHasTheFocus(t *testing.T) {
	t.Parallel()
	app := start(t, clienttest.New(t), io.Discard)
	b := newBrowser(t, chrome)
	for field, got := range map[string]page{"name": b.get(app), "password": b.logIn(app, "ada", "x")} {
		before, _, _ := strings.Cut(got.body, " autofocus>")
		if !strings.HasPrefix(before[strings.LastIndex(before, "<input "):], `<input name="`+field+`"`) || strings.Count(got.body, "autofocus") != 1 {
			t.Errorf("not the %s\n%s", field, got.body)
		}
	}
}

func TestTheURLCannotLogIn(t *testing.T) {
	t.Parallel()
	app := start(t, clienttest.New(t), io.Discard)
	query := "/login?name=ada&password=" + url.QueryEscape(adasPassword)
	if got := newBrowser(t, chrome).do(http.MethodPost, app+query, nil); got.StatusCode != http.StatusForbidden {
		t.Error(got.Status)
	}
}

func TestAFormThatIsTooLongIsNotRead(t *testing.T) {
	t.Parallel()
	app := start(t, clienttest.New(t), io.Discard)
	form := url.Values{"name": {"ada"}, "password": {adasPassword}, "x": {strings.Repeat("x", maxForm)}}
	if got := newBrowser(t, chrome).do(http.MethodPost, app+"/login", form); got.StatusCode != http.StatusForbidden {
		t.Error(got.Status)
	}
}

func TestTheLogHasNoSecrets(t *testing.T) {
	t.Parallel()
	var log testkit.Log
	app := start(t, clienttest.New(t), &log)
	b := newBrowser(t, chrome)
	b.logIn(app, "ada", bobsPassword)
	b.mustLogIn(app, "ada", adasPassword)
	token := b.cookie(app)
	b.logOut(app, nil) // fails
	b.logOut(app, everywhere)
	if !strings.Contains(log.String(), "logged out") {
		t.Errorf("the log lacks the log-out:\n%s", log.String())
	}
	for _, secret := range []string{token, "kqr_", adasPassword, bobsPassword} {
		if strings.Contains(log.String(), secret) {
			t.Errorf("the log has a secret:\n%s", log.String())
		}
	}
}

func TestDevicesHaveTheNamesThatUsersKnow(t *testing.T) {
	t.Parallel()
	for agent, want := range map[string]string{
		firefox: "Firefox on Android",
		chrome:  "Chrome on Linux",
		"Mozilla/5.0 (Windows NT 10.0; Win64; x64) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/140.0.0.0 Safari/537.36 Edg/140.0.0.0":           "Edge on Windows",
		"Mozilla/5.0 (iPhone; CPU iPhone OS 18_0 like Mac OS X) AppleWebKit/605.1.15 (KHTML, like Gecko) Version/18.0 Mobile/15E148 Safari/604.1": "Safari on iPhone",
		"Mozilla/5.0 (Macintosh; Intel Mac OS X 10_15_7) AppleWebKit/605.1.15 (KHTML, like Gecko) Version/18.0 Safari/605.1.15":                   "Safari on Mac",
		"curl/8.0": "Browser on another device",
	} {
		if got := deviceOf(agent); got != want {
			t.Errorf("%s: %s, want %s", agent, got, want)
		}
	}
}
