// Package browser looks at the example application as its users do: with a real browser, a real node and two instances,
// each a process of its own. It looks at the report of a chaos run too.
package browser

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// browserVariable names the browser. Without it there is no test: one that opens a browser is to be asked for.
const browserVariable = "KEYQUORUM_BROWSER"

func TestLoggingInAndOutWithABrowser(t *testing.T) {
	program := os.Getenv(browserVariable)
	if program == "" {
		t.Skipf("%s names no browser: `make browser-test` runs this with Chromium", browserVariable)
	}
	node, _ := run(t, build(t, "./cmd/keyquorum"), "dev", "--listen", "127.0.0.1:0")
	example := build(t, "./docs/examples/webapp")
	t.Setenv("KEYQUORUM_ADDR", node)
	one, passwords := run(t, example, "--listen", "127.0.0.1:0")
	two, _ := run(t, example, "--listen", "127.0.0.1:0")
	s := &story{chromium: launch(t, program), one: one, two: two}
	s.password, s.bobs = passwordOf(t, "ada", passwords), passwordOf(t, "bob", passwords)
	s.owner = s.profile()
	s.laptop, s.phone = s.open(s.owner), s.open(s.profile())
	s.laptop.screen(1200, "light")
	s.phone.screen(360, "dark")
	s.phone.must(s.phone.session, "Emulation.setUserAgentOverride", params{"userAgent": "Mozilla/5.0 (Android 14; Mobile) Firefox/140.0"}, nil)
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

	one, two      string // the URLs of the instances
	password      string // ada's at the first instance, as each makes its own
	bobs          string // bob's password there
	owner         string // the profile of the laptop
	laptop, phone *tab
	stolen        []map[string]any // the laptop's cookies
}

// at makes a chapter's failures its own.
func (s *story) at(t *testing.T) *story {
	s.t = t
	return s
}

// look checks a page on small and large screens, in light and dark colours.
func (s *story) look(b *tab, name string) {
	s.t.Helper()
	for _, width := range []int{1200, 360} {
		for _, scheme := range []string{"light", "dark"} {
			b.screen(width, scheme)
			b.isReadable(width)
			b.picture(fmt.Sprintf("%s-%d-%s", name, width, scheme))
		}
	}
}

// logIn only uses the keyboard, as the right field has the focus.
func (s *story) logIn() {
	s.laptop.visit(s.one)
	s.laptop.isAt(s.one, "/login")
	s.laptop.types("ada", "Tab")
	s.laptop.types("not it", "Enter")
	s.laptop.sees("The name or the password is wrong.")
	s.look(s.laptop, "wrong")
	s.laptop.types(s.password, "Enter")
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
	s.stolen = s.cookies()
	s.phone.visit(s.one)
	s.phone.isAt(s.one, "/login")
	s.phone.types("ada", "Tab")
	s.phone.types(s.password, "Enter")
	s.phone.sees("Firefox on Android this device")
	s.phone.sees("Chrome on Linux")
	s.look(s.phone, "devices")
	s.phone.click("[aria-label='Log out Chrome on Linux']")
	s.phone.await("one device", "document.querySelectorAll('li').length === 1")
	s.laptop.sees("You are logged out.")
	s.look(s.laptop, "out")
}

// stolenCookie puts the laptop's cookies back, as a thief would.
func (s *story) stolenCookie() {
	for _, instance := range []string{s.two, s.one} {
		s.must("", "Storage.setCookies", params{"browserContextId": s.owner, "cookies": s.stolen}, nil)
		if got := s.cookies(); len(got) != len(s.stolen) {
			s.t.Fatalf("%d of %d cookies are back", len(got), len(s.stolen))
		}
		s.laptop.visit(instance)
		s.laptop.isAt(instance, "/login?out")
	}
}

func (s *story) cookies() []map[string]any {
	s.t.Helper()
	var got struct{ Cookies []map[string]any }
	s.must("", "Storage.getCookies", params{"browserContextId": s.owner}, &got)
	if len(got.Cookies) == 0 {
		s.t.Fatal("there is no cookie")
	}
	return got.Cookies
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
	s.look(bob, "member")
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
	b.types(name, "Tab")
	b.types(password, "Enter")
	b.sees("Hello, " + name)
	return b
}

// passwordOf finds a password in what the example has printed.
func passwordOf(t *testing.T, name, printed string) string {
	t.Helper()
	found := regexp.MustCompile(`as ` + name + ` with (?:the password )?(\w+)`).FindStringSubmatch(printed)
	if len(found) != 2 {
		t.Fatalf("the example does not tell %s's password", name)
	}
	return found[1]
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

// build makes a program of this module.
func build(t *testing.T, pkg string) string {
	t.Helper()
	program := filepath.Join(t.TempDir(), "program")
	cmd := exec.CommandContext(t.Context(), "go", "build", "-o", program, pkg)
	cmd.Dir = "../.."
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("build %s: %v\n%s", pkg, err, out)
	}
	return program
}

// run starts a program, which has to end in good order at the end of the test. It gives its first line, which is its
// URL, and its second.
func run(t *testing.T, program string, args ...string) (url, second string) {
	t.Helper()
	return runUntil(t, 2, program, args...)
}

// runUntil is run for a program that prints one line, or two.
func runUntil(t *testing.T, printed int, program string, args ...string) (url, second string) {
	t.Helper()
	ctx, end := context.WithCancel(context.Background())
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) }
	cmd.WaitDelay = timeout
	out, err := cmd.StdoutPipe()
	must(t, err)
	cmd.Stderr = t.Output()
	must(t, cmd.Start())
	lines := bufio.NewReader(out)
	rest := make(chan struct{})
	t.Cleanup(func() {
		end()
		<-rest
		_ = cmd.Wait()
		if code := cmd.ProcessState.ExitCode(); code != 0 {
			t.Errorf("%s ended with exit %d", strings.Join(cmd.Args, " "), code)
		}
	})
	url, _ = lines.ReadString('\n')
	if printed > 1 {
		second, _ = lines.ReadString('\n')
	}
	go func() {
		defer close(rest)
		_, _ = io.Copy(io.Discard, lines)
	}()
	return strings.TrimSpace(url), second
}
