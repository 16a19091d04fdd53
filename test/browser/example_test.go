package browser

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/network"
	"github.com/chromedp/chromedp/kb"
)

func TestLoggingInAndOutWithABrowser(t *testing.T) {
	s := &story{chromium: launch(t)}
	node, _ := startDev(t)
	example := buildExample(t)
	s.one, s.password, s.bobs = startExample(t, example, "KEYQUORUM_ADDR="+node)
	s.two, _, _ = startExample(t, example, "KEYQUORUM_ADDR="+node)
	s.owner = s.profile()
	s.laptop, s.phone = s.open(s.owner), s.open(s.profile())
	s.laptop.screen(1200, "light")
	s.phone.screen(360, "dark")
	s.phone.do(send(emulation.SetUserAgentOverride, emulation.SetUserAgentOverrideParams{
		UserAgent: "Mozilla/5.0 (Android 14; Mobile) Firefox/140.0",
	}))
	for _, chapter := range []struct {
		name string
		tell func(*story)
	}{
		{"after a wrong password, the user types the right one", (*story).logIn},
		{"another site's form is refused", (*story).anotherSite},
		{"the phone shows both devices, and logs out the laptop", (*story).logOutTheOther},
		{"a stolen cookie is refused at both instances", (*story).stolenCookie},
		{"an open page shows a new role", (*story).changeRole},
		{"more tabs than connections learn of a logout", (*story).manyTabs},
		{"the laptop logs out everywhere", (*story).logOutEverywhere},
	} {
		if !t.Run(chapter.name, func(t *testing.T) { chapter.tell(s.at(t)) }) {
			return
		}
	}
	s.mustBeContent(t)
}

// story is what the chapters have in common.
type story struct {
	*chromium

	one, two      string               // the URLs of the instances
	password      string               // ada's at the first instance, as each makes its own
	bobs          string               // bob's password there
	owner         cdp.BrowserContextID // the profile of the laptop
	laptop, phone *tab
	stolen        []*network.Cookie // the laptop's cookies
}

// at makes a chapter's failures its own.
func (s *story) at(t *testing.T) *story {
	s.t = t
	return s
}

// logIn only uses the keyboard, as the right field has the focus.
func (s *story) logIn() {
	s.laptop.visit(s.one)
	s.laptop.isAt(s.one, "/login")
	s.laptop.types("ada", kb.Tab)
	s.laptop.types("not it", kb.Enter)
	s.laptop.sees("The name or the password is wrong.")
	s.laptop.look("wrong")
	s.laptop.types(s.password, kb.Enter)
	s.laptop.sees("Hello, ada")
	s.laptop.await("a cookie that no script can read", "document.cookie === ''")
	s.laptop.visit(s.two)
	s.laptop.sees("Hello, ada")
}

func (s *story) anotherSite() {
	other := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/html")
		fmt.Fprintf(w, `<form method="post" action="%s/logout"><button name="everywhere" value="yes">Win a prize</button></form>`, s.one)
	}))
	defer other.Close()
	s.laptop.visit(strings.Replace(other.URL, "127.0.0.1", "localhost", 1))
	s.laptop.click("button")
	s.laptop.sees("cross-origin request")
	s.laptop.visit(s.one)
	s.laptop.sees("Hello, ada")
}

func (s *story) logOutTheOther() {
	s.stolen = s.cookies(s.owner)
	s.phone.visit(s.one)
	s.phone.isAt(s.one, "/login")
	s.phone.types("ada", kb.Tab)
	s.phone.types(s.password, kb.Enter)
	s.phone.sees("Firefox on Android this device")
	s.phone.sees("Chrome on Linux")
	s.phone.look("devices")
	s.phone.click("[aria-label='Log out Chrome on Linux']")
	s.phone.await("one device", "document.querySelectorAll('li').length === 1")
	s.laptop.sees("You are logged out.")
	s.laptop.look("out")
}

// stolenCookie puts the laptop's cookies back, as a thief would.
func (s *story) stolenCookie() {
	for _, instance := range []string{s.two, s.one} {
		s.setCookies(s.owner, s.stolen)
		if got := s.cookies(s.owner); len(got) != len(s.stolen) {
			s.t.Fatalf("%d of %d cookies are back", len(got), len(s.stolen))
		}
		s.laptop.visit(instance)
		s.laptop.isAt(instance, "/login?out")
	}
}

func (s *story) changeRole() {
	bob := s.open(s.profile()).logIn(s.one, "bob", s.bobs)
	bob.visit(s.two)
	bob.sees("Your role is member.")
	for _, role := range []string{"admin", "member"} {
		s.phone.click("[name=role][value=" + role + "]")
		s.phone.await("the new role", "document.querySelector('[aria-pressed=true]').value === '"+role+"'")
		bob.sees("Your role is " + role + ".")
	}
	bob.look("member")
}

func (s *story) manyTabs() {
	s.laptop.logIn(s.one, "ada", s.password)
	tabs := s.openTabs(7)
	tabs[6].visit("about:blank") // it had the stream
	s.phone.visit(s.two)
	s.phone.click("[name=others]")
	for _, b := range append(tabs[:6], s.laptop) {
		b.sees("You are logged out.")
	}
	s.phone.await("one device", "document.querySelectorAll('li').length === 1")
}

// openTabs opens the home page in new tabs of the laptop.
func (s *story) openTabs(count int) (tabs []*tab) {
	s.t.Helper()
	for range count {
		b := s.open(s.owner)
		b.visit(s.one)
		b.sees("Hello, ada")
		tabs = append(tabs, b)
	}
	return tabs
}

func (b *tab) logIn(instance, name, password string) *tab {
	b.t.Helper()
	b.visit(instance + "/login")
	b.types(name, kb.Tab)
	b.types(password, kb.Enter)
	b.sees("Hello, " + name)
	return b
}

func (s *story) logOutEverywhere() {
	s.laptop.logIn(s.one, "ada", s.password)
	s.laptop.click("[name=everywhere]")
	s.laptop.sees("You are logged out.")
	s.phone.sees("You are logged out.")
}

// isAt waits until the tab shows a path of an instance.
func (b *tab) isAt(instance, path string) {
	b.t.Helper()
	b.await(path+" at "+instance, fmt.Sprintf("location.href === %q", instance+path))
}
