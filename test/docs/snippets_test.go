package docs_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"go/format"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/client/clienttest"
	"github.com/keyquorum/keyquorum/internal/testkit"
)

// A Go block quotes a file that is compiled, with … for what it leaves out. The rest of this file has the code that no
// example has. A whole program is only parsed here: test/e2e runs it.
func TestGoBlocksQuoteCodeThatCompiles(t *testing.T) {
	oneLine := func(code string) string { return strings.Join(strings.Fields(code), " ") }
	var sources []string
	for _, text := range readRepository(t).sources {
		sources = append(sources, oneLine(text))
	}
	for _, page := range readManual(t) {
		for _, block := range page.Blocks {
			parts := strings.Split(block.Text, "…")
			quotes := func(source string) bool {
				return !slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(source, oneLine(part)) })
			}
			switch {
			case block.Language != "go":
			case strings.HasPrefix(block.Text, "package main\n"):
				if formatted, err := format.Source([]byte(block.Text)); string(formatted) != block.Text {
					t.Errorf("%s:%d: the program is not formatted Go: %v", page.Path, block.Line, err)
				}
			case !slices.ContainsFunc(sources, quotes):
				t.Errorf("%s:%d: no Go file has this code: add it to test/docs/snippets_test.go", page.Path, block.Line)
			}
		}
	}
}

type Profile struct {
	Plan string `json:"plan"`
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestSnippetsThatConfigure(t *testing.T) {
	for want, configure := range map[string]func(cfg *client.Config){
		"__Secure-session __Secure-refresh": func(cfg *client.Config) {
			cfg.Audience = "shop"
			cfg.CookieDomain = "example.com"
		},
		"__Host-admin __Host-admin-refresh": func(cfg *client.Config) {
			cfg.Audience = "admin"
			cfg.CookieName = "__Host-admin"
		},
		"__Host-session __Host-refresh": func(cfg *client.Config) { cfg.MaxKept = -1 },
	} {
		var cfg client.Config
		configure(&cfg)
		kq, err := client.New(cfg)
		must(t, err)
		if got := kq.Cookie(nil).Name + " " + kq.RefreshCookie(nil).Name; got != want {
			t.Errorf("the cookies are %s, want %s", got, want)
		}
		kq.Close()
	}

	cfg := client.FromEnv()
	cfg.Audience = "shop"
	cfg.Logger = slog.Default()
	kq, err := client.New(cfg)
	must(t, err)
	kq.Close()
}

func TestSnippetThatRedirects(t *testing.T) {
	var cfg client.Config
	cfg.Refuse = func(w http.ResponseWriter, r *http.Request, status int, _ error) {
		if status == http.StatusServiceUnavailable {
			http.Error(w, "please try again", status)
			return
		}
		http.Redirect(w, r, "/login", http.StatusSeeOther)
	}
	kq, err := client.New(cfg)
	must(t, err)
	defer kq.Close()
	w := httptest.NewRecorder()
	kq.Require(http.HandlerFunc(greet)).ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/", nil))
	if to := w.Header().Get("Location"); to != "/login" {
		t.Errorf("a guest is sent to %q", to)
	}
}

func TestSnippetsThatDemandARecentLogin(t *testing.T) {
	var cfg client.Config
	cfg.Refuse = func(w http.ResponseWriter, r *http.Request, status int, err error) {
		switch {
		case errors.Is(err, client.ErrNotBound):
			http.Error(w, "this page needs a session that is bound to your device", http.StatusForbidden)
		case errors.Is(err, client.ErrLoginNotRecent):
			http.Redirect(w, r, "/login?again", http.StatusSeeOther)
		case status == http.StatusUnauthorized:
			http.Redirect(w, r, "/login", http.StatusSeeOther)
		default:
			http.Error(w, http.StatusText(status), status)
		}
	}
	kq, mux, changeEmail, amount := clienttest.New(t).Client(cfg), http.NewServeMux(), http.HandlerFunc(greet), 2000
	mux.Handle("/account/email", kq.RequireRecent(5*time.Minute, changeEmail))
	mux.Handle("/pay", kq.Require(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if amount > 1000 && !kq.Meets(w, r, client.Demand{MaxAge: 5 * time.Minute}) {
			return
		}
		greet(w, r)
	})))
	for want, option := range map[string]client.IssueOption{"hello, ada": client.WithRefresh(0, 0), "/login?again": nil} {
		token, err := kq.Issue(t.Context(), "ada", nil, option)
		must(t, err)
		for _, path := range []string{"/account/email", "/pay"} {
			w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, path, nil)
			r.AddCookie(kq.Cookie(token))
			if mux.ServeHTTP(w, r); w.Body.String()+w.Header().Get("Location") != want {
				t.Errorf("%s: %d, %q", path, w.Code, w.Body)
			}
		}
	}
}

func TestSnippetWithGrace(t *testing.T) {
	var cfg client.Config
	cfg.Grace = 5 * time.Minute
	kq, mux, page := clienttest.New(t).Client(cfg), http.NewServeMux(), http.HandlerFunc(greet)
	orders, admin, search := page, page, page
	mux.Handle("GET /orders", kq.Require(orders))
	mux.Handle("GET /admin", kq.WithGrace(client.GraceNever).Require(admin))
	mux.Handle("POST /search", kq.WithGrace(client.GraceForAllMethods).Require(search))

	token, err := kq.Issue(t.Context(), "ada", nil)
	must(t, err)
	for path, method := range map[string]string{"/orders": http.MethodGet, "/admin": http.MethodGet, "/search": http.MethodPost} {
		w, r := httptest.NewRecorder(), httptest.NewRequest(method, path, nil)
		r.AddCookie(kq.Cookie(token))
		if mux.ServeHTTP(w, r); w.Body.String() != "hello, ada" {
			t.Errorf("%s is %q", path, w.Body)
		}
	}
}

func greet(w http.ResponseWriter, r *http.Request) {
	fmt.Fprint(w, "hello, ", client.FromContext(r.Context()).User)
}

func TestSnippetWithAFakeUser(t *testing.T) {
	ada, err := client.FakeUser("ada", Profile{Plan: "pro"})
	if err != nil {
		t.Fatal(err)
	}
	ctx, w := client.NewContext(t.Context(), ada), httptest.NewRecorder()
	greet(w, httptest.NewRequestWithContext(ctx, http.MethodGet, "/", nil))
	if w.Body.String() != "hello, ada" {
		t.Errorf("the page is %q", w.Body)
	}
}

func logIn(kq *client.Client, w http.ResponseWriter, r *http.Request) {
	if _, err := kq.LoginBrowser(w, r, "ada", client.LoginLimits(7*24*time.Hour, 30*24*time.Hour)); err != nil {
		http.Error(w, "cannot log you in", client.HTTPStatus(err))
	}
}

func refresh(kq *client.Client, w http.ResponseWriter, r *http.Request) {
	token, err := kq.Refresh(r.Context(), r.PostFormValue("refresh_token"))
	if err != nil {
		http.Error(w, "cannot refresh", client.HTTPStatus(err))
		return
	}
	w.Header().Set("Cache-Control", "no-store")
	_ = json.NewEncoder(w).Encode(map[string]string{"access": token.Reveal(), "refresh": token.RevealRefresh()})
}

func listDevices(ctx context.Context, kq *client.Client, w io.Writer, me *client.Verified) error {
	devices, err := kq.Devices(ctx, me)
	if err != nil {
		return err
	}
	for _, device := range devices {
		fmt.Fprintln(w, device.Label, "was last seen at", device.RenewedAt, "current:", device.Current)
	}
	return nil
}

func stream(kq *client.Client, r *http.Request, me *client.Verified, messages <-chan string, send func(string)) error {
	ctx, stop := kq.Watch(r.Context(), me)
	defer stop()
	for {
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case message := <-messages:
			if err := kq.Check(ctx); err != nil {
				return err
			}
			send(message)
		}
	}
}

func TestSnippetsThatCallACluster(t *testing.T) {
	kq := clienttest.New(t).Client(client.Config{Audience: "shop"})
	ctx, r := t.Context(), httptest.NewRequest(http.MethodPost, "/", nil)

	t.Run("refresh", func(t *testing.T) {
		w := httptest.NewRecorder()
		logIn(kq, w, r)
		r.PostForm = map[string][]string{"refresh_token": {w.Result().Cookies()[1].Value}}
		if refresh(kq, w, r); !strings.HasPrefix(w.Body.String(), `{"access":"eyJ`) {
			t.Errorf("the response is %s", w.Body)
		}
	})
	t.Run("remember me, and a changed password", func(t *testing.T) {
		w, user := httptest.NewRecorder(), "bob"
		me, err := kq.LoginBrowser(w, r, user, client.RememberMe(r.PostFormValue("remember") != ""))
		must(t, err)
		r := r.WithContext(client.NewContext(ctx, me))
		me, err = kq.RestartLogin(w, r, me.User)
		must(t, err)
		if set := w.Result().Cookies(); len(set) != 4 || set[3].MaxAge != 0 || me.User != user {
			t.Errorf("%s has %d cookies, or they outlast the browser", me.User, len(set))
		}
	})
	t.Run("claims", func(t *testing.T) {
		token, err := kq.Issue(ctx, "ada", Profile{Plan: "pro"}, client.WithRefresh(0, 0))
		must(t, err)
		result, err := kq.SetClaims(ctx, "ada", Profile{Plan: "free"})
		must(t, err)
		if _, err := kq.Verify(ctx, token.Reveal()); !errors.Is(err, client.ErrInvalidToken) || result.Sessions == 0 {
			t.Errorf("after %+v, the old token gives %v", result, err)
		}
	})
	t.Run("devices and streams", func(t *testing.T) {
		token, err := kq.Issue(ctx, "ada", nil, client.WithRefresh(0, 0), client.WithLabel("Firefox on Linux"))
		must(t, err)
		me, err := kq.Verify(ctx, token.Reveal())
		must(t, err)
		var page strings.Builder
		if must(t, listDevices(ctx, kq, &page, me)); !strings.Contains(page.String(), "Firefox on Linux was last seen") {
			t.Errorf("the devices are %s", &page)
		}
		messages, sent := make(chan string, 2), ""
		messages <- "before"
		messages <- "after"
		err = stream(kq, r, me, messages, func(message string) { sent += message; must(t, kq.Logout(ctx, me)) })
		if sent != "before" || !errors.Is(err, client.ErrInvalidToken) {
			t.Errorf("the stream sent %q, and ended with %v", sent, err)
		}
	})
}

// The checks of client/python and client/js run these examples.
func TestTheReadmeQuotesTheExamplesOfOtherLanguages(t *testing.T) {
	for language, file := range map[string]string{"python": "flask/app.py", "js": "express/app.mjs"} {
		code, err := os.ReadFile(testkit.Root("docs/examples", file))
		must(t, err)
		block := testkit.ReadPage(t, "README.md").Code(t, "Login, guard and logout", language)[0]
		if !strings.HasPrefix(strings.Join(strings.Fields(string(code)), " "), strings.Join(strings.Fields(block), " ")) {
			t.Errorf("README's %s block is not the beginning of docs/examples/%s", language, file)
		}
	}
}
