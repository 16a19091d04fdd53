package browser

import (
	"net"
	"testing"

	"github.com/chromedp/chromedp/kb"

	"github.com/keyquorum/keyquorum/test/e2e"
)

// domain needs neither DNS nor TLS: Chromium resolves names below localhost itself, and treats them as secure.
const domain = "shop.localhost"

// site serves all subdomains of domain at one address.
type site struct{ node, address string }

func (s site) origin(subdomain string) string {
	_, port, _ := net.SplitHostPort(s.address)
	return "http://" + net.JoinHostPort(subdomain+"."+domain, port)
}

func TestSubdomainsShareALogin(t *testing.T) {
	for name, serve := range map[string]func(site, *testing.T){
		"Go middleware": site.serveGo, "nginx, gateway and Python": site.servePython,
	} {
		t.Run(name, func(t *testing.T) {
			browser := launch(t)
			node, _ := startDev(t)
			s := site{node, e2e.FreeAddress("127.0.0.1")}
			serve(s, t)
			s.use(t, browser)
		})
	}
}

func (s site) use(t *testing.T, browser *chromium) {
	owner := browser.profile()
	laptop, phone := browser.open(owner), browser.open(browser.profile())
	// press opens the public page as a visitor, and calls the API from there.
	press := func(b *tab, subdomain, visitor, button, want string) {
		t.Helper()
		b.visit(s.origin(subdomain) + "/news")
		b.sees("Welcome, " + visitor)
		b.click("#" + button)
		b.sees(button + ": " + want)
	}
	logIn := func(b *tab) {
		t.Helper()
		b.visit(s.origin("app") + "/news")
		b.sees("Welcome, guest")
		b.types("ada", kb.Enter)
		b.sees("Welcome, ada")
	}

	t.Log("a guest sees the public page, whose script can read the API's 401")
	press(laptop, "app", "guest", "order", "401")

	t.Log("a login at app. holds at api., although another application has a cookie of the same name")
	laptop.await("the other cookie", `document.cookie = "__Secure-session=other; Path=/; Secure"`)
	logIn(laptop)
	press(laptop, "app", "ada", "order", "200 number 1, tea for ada")

	t.Log("another origin cannot order, and no preflight counts as an order")
	press(laptop, "blog", "ada", "order", "blocked")
	logIn(phone)
	press(phone, "app", "ada", "order", "200 number 2, tea for ada")

	t.Log("after a logout on the phone, the laptop is a guest, and its cache does not show the invoice")
	laptop.visit(s.origin("app") + "/invoice")
	laptop.sees("Invoice for ada")
	press(phone, "app", "ada", "logout", "200 done")
	press(laptop, "app", "guest", "order", "401")
	laptop.visit(s.origin("app") + "/invoice")
	laptop.await("a refusal", "performance.getEntriesByType('navigation')[0].responseStatus === 401")
	if left := browser.cookies(owner); len(left) != 1 || left[0].Value != "other" {
		t.Errorf("the laptop has %d cookies, want only the other application's", len(left))
	}

	t.Log("the user can log in again")
	logIn(laptop)
	press(laptop, "app", "ada", "order", "200 number 3, tea for ada")
}
