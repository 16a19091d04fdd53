package browser

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
	"testing"
)

// An operator opens the link of dev, finds a user, logs out one device, and learns why its token is invalid.
func TestConsoleWithABrowser(t *testing.T) {
	program := os.Getenv(browserVariable)
	if program == "" {
		t.Skipf("%s names no browser: `make browser-test` runs this with Chromium", browserVariable)
	}
	keyquorum := build(t, "./cmd/keyquorum")
	line, _ := runUntil(t, 1, keyquorum, "dev", "--listen", "127.0.0.1:0", "--json")
	var dev struct{ URL, Console string }
	must(t, json.Unmarshal([]byte(line), &dev))
	const user, label = "<i>ada</i>", "<img src=x onerror=alert(1)>"
	logIn := func(session string) (token string) {
		out, err := exec.CommandContext(t.Context(), keyquorum, "issue", user, "--addr", dev.URL, "--timeout", "2m",
			"--session", session, "--refresh", "--idle", "7d", "--label", label, "--claims", `{"plan":"<b>pro</b>"}`).Output()
		must(t, err)
		return strings.Fields(string(out))[0]
	}
	token := logIn("laptop")

	s := &story{chromium: launch(t, program)}
	b := s.open(s.profile())
	b.visit(dev.Console)
	b.await("the nodes, at a URL without the secret", "document.querySelector('tbody .good') && !location.search")
	s.look(b, "overview")

	b.follow("sessions")
	b.types(user, "Enter")
	b.sees("absolute end in 30 days")
	b.sees(label)
	logIn("phone")
	b.sees("2 sessions") // without a reload
	s.look(b, "user")
	b.press(".session summary")
	b.click(".session details[open] button")
	b.sees("Logged out: 1 session ended")
	b.await("only the phone", "[...document.querySelectorAll('.session h2 > bdi')].map(e => e.innerText) == 'phone'")

	b.follow("token")
	b.types(token, "Enter")
	b.sees("KEY_NOT_FOUND")
	b.sees("<b>pro</b>")
	s.look(b, "token")

	b.follow("audit")
	b.await("the logout's record", "document.querySelector('.records').innerText.includes('REVOKED')")
	s.look(b, "audit")
	s.mustBeContent(t)

	var cookies atomic.Int64
	neighbour := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		cookies.Add(int64(len(r.Cookies())))
		_, _ = w.Write([]byte("another port"))
	}))
	defer neighbour.Close()
	b.visit(neighbour.URL)
	b.sees("another port")
	if cookies.Load() != 0 {
		t.Error("another port of this host gets the console's cookie")
	}
}

// press clicks an element in one step, so that a live update cannot replace it halfway.
func (b *tab) press(selector string) {
	b.t.Helper()
	b.await(selector, "[document.querySelector(`"+selector+"`).click()]")
}

// follow opens a page of the console from its navigation.
func (b *tab) follow(page string) {
	b.t.Helper()
	link := "nav a[href=" + page + "]"
	b.click(link)
	b.await(page, "document.querySelector('"+link+"[aria-current]')")
}
