package main

import (
	"encoding/json"
	"io"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"github.com/keyquorum/keyquorum/client/clienttest"
	"github.com/keyquorum/keyquorum/internal/softkey"
)

// logInAndBind does what a browser with DBSC does. It refreshes as after a link from another site.
func (b *browser) logInAndBind(app, name, password string) {
	b.t.Helper()
	key, login := softkey.New(), b.logIn(app, name, password).Request.Response
	offer := regexp.MustCompile(`path="(.*?)".*challenge="(.*?)"`).FindStringSubmatch(login.Header.Get("Secure-Session-Registration"))
	if offer == nil {
		b.t.Fatal("the login offers no binding")
	}
	var session struct {
		ID  string `json:"session_identifier"`
		URL string `json:"refresh_url"`
	}
	registered := b.do(http.MethodPost, app+offer[1], nil, "Secure-Session-Response", key.Registration(offer[2]))
	if err := json.Unmarshal([]byte(registered.body), &session); err != nil {
		b.t.Fatalf("the registration: %s: %v", registered.Status, err)
	}
	headers := []string{"Sec-Fetch-Site", "cross-site", "Sec-Secure-Session-Id", session.ID}
	asked := b.do(http.MethodPost, app+session.URL, nil, headers...).Header.Get("Secure-Session-Challenge")
	challenge, _, _ := strings.Cut(strings.TrimPrefix(asked, `"`), `"`)
	got := b.do(http.MethodPost, app+session.URL, nil, append(headers, "Secure-Session-Response", key.Proof(challenge))...)
	if got.StatusCode != http.StatusOK {
		b.t.Fatalf("the refresh: %s\n%s", got.Status, got.body)
	}
}

func TestBoundDevicesAreMarked(t *testing.T) {
	t.Parallel()
	app := start(t, clienttest.New(t), io.Discard)
	phone, laptop := newBrowser(t, firefox), newBrowser(t, chrome)
	phone.mustLogIn(app, "ada", adasPassword)
	laptop.logInAndBind(app, "ada", adasPassword)
	got := phone.get(app).body
	if !strings.Contains(got, `Chrome on Linux</strong> <span class="bound"`) || strings.Count(got, `class="bound"`) != 1 {
		t.Errorf("only the laptop is bound:\n%s", got)
	}
	laptop.mustSee(app, "ada")
}
