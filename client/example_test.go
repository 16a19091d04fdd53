package client_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/client/clienttest"
)

// exampleT is a testing.TB for the examples, since examples have none.
type exampleT struct {
	testing.TB

	cleanups []func()
}

func (*exampleT) Helper()                  {}
func (*exampleT) Context() context.Context { return context.Background() }
func (t *exampleT) Cleanup(f func())       { t.cleanups = append(t.cleanups, f) }

func (t *exampleT) end() {
	for i := range t.cleanups {
		t.cleanups[len(t.cleanups)-1-i]()
	}
}

// Profile is what the tokens of this service say about a user.
type Profile struct {
	Plan string `json:"plan"`
}

// A service with log-in, a page for users, and log-out.
func Example() {
	t := &exampleT{}
	defer t.end()
	kq := clienttest.New(t).Client(client.Config{Audience: "shop"}) // in a service: client.New(client.FromEnv())
	defer kq.Close()

	mux := http.NewServeMux()
	mux.HandleFunc("POST /login", func(w http.ResponseWriter, r *http.Request) {
		// Check the password here. Then:
		_, err := kq.LoginBrowser(w, r, r.PostFormValue("user"), client.LoginClaims(Profile{Plan: "pro"}))
		if err != nil {
			http.Error(w, "cannot log you in", client.HTTPStatus(err))
			return
		}
	})
	mux.Handle("GET /cart", kq.Require(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		me := client.FromContext(r.Context())
		var profile Profile
		if err := me.Claims(&profile); err != nil {
			http.Error(w, "try again", http.StatusInternalServerError)
			return
		}
		fmt.Fprintf(w, "the cart of %s, who is on plan %s", me.User, profile.Plan)
	})))
	mux.HandleFunc("POST /logout", func(w http.ResponseWriter, r *http.Request) {
		if _, err := kq.LogoutBrowser(w, r); err != nil {
			http.Error(w, "you may still be logged in: try again", client.HTTPStatus(err))
		}
	})

	b := browser{mux: http.NewCrossOriginProtection().Handler(mux)}
	b.send("GET", "/cart", nil)
	b.send("POST", "/login", url.Values{"user": {"alice"}})
	b.send("GET", "/cart", nil)
	b.send("POST", "/logout", nil)
	b.send("GET", "/cart", nil)
	// Output:
	// GET /cart: 401 Unauthorized
	// POST /login: 200
	// GET /cart: 200 the cart of alice, who is on plan pro
	// POST /logout: 200
	// GET /cart: 401 Unauthorized
}

// browser sends requests to a service, and prints the answers. It keeps the newest access cookie.
type browser struct {
	mux    http.Handler
	cookie *http.Cookie
}

func (b *browser) send(method, path string, form url.Values) {
	r, w := httptest.NewRequest(method, path, strings.NewReader(form.Encode())), httptest.NewRecorder()
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	if b.cookie != nil {
		r.AddCookie(b.cookie)
	}
	b.mux.ServeHTTP(w, r)
	if set := w.Result().Cookies(); len(set) > 0 {
		b.cookie = set[0]
	}
	fmt.Println(strings.TrimSpace(fmt.Sprintf("%s %s: %d %s", method, path, w.Code, w.Body)))
}

// While users are active, their tokens are renewed. A renewal cannot undo a log-out.
func ExampleClient_Renew() {
	t := &exampleT{}
	defer t.end()
	kq, ctx := clienttest.New(t).Client(client.Config{}), t.Context()
	defer kq.Close()

	token, err := kq.Issue(ctx, "alice", nil, client.InSession("phone"))
	if err != nil {
		fmt.Println(err)
		return
	}
	me, err := kq.Verify(ctx, token.Reveal()) // in a handler: client.FromContext
	if err != nil {
		fmt.Println(err)
		return
	}
	renew := func() {
		switch _, err := kq.Renew(ctx, me, nil, client.KeepTTL()); {
		case errors.Is(err, client.ErrInvalidToken):
			fmt.Println("log in again")
		case err != nil:
			fmt.Println("the present token is still valid; try again later")
		default:
			fmt.Println("renewed")
		}
	}
	renew()
	if err := kq.RevokeSession(ctx, "alice", "phone"); err != nil {
		fmt.Println(err)
	}
	renew()
	// Output:
	// renewed
	// log in again
}

// A public page greets users who are logged in. After a logout on another device, it treats them as guests.
func ExampleClient_Optional() {
	t := &exampleT{}
	defer t.end()
	kq := clienttest.New(t).Client(client.Config{})
	defer kq.Close()

	token, err := kq.Issue(t.Context(), "alice", nil)
	if err != nil {
		fmt.Println(err)
	}
	b := browser{mux: kq.Optional(http.HandlerFunc(greet)), cookie: kq.Cookie(token)}
	b.send("GET", "/", nil)
	if err := kq.RevokeUser(t.Context(), "alice"); err != nil {
		fmt.Println(err)
	}
	b.send("GET", "/", nil)
	// Output:
	// GET /: 200 hello, alice
	// GET /: 200 hello, guest
}

func greet(w http.ResponseWriter, r *http.Request) {
	if me := client.FromContext(r.Context()); me != nil {
		fmt.Fprintln(w, "hello,", me.User)
		return
	}
	fmt.Fprintln(w, "hello, guest")
}

// A unit test calls a handler as a user, without a cluster.
func ExampleFakeUser() {
	alice, err := client.FakeUser("alice", Profile{Plan: "pro"})
	if err != nil {
		fmt.Println(err)
	}
	ctx, w := client.NewContext(context.Background(), alice), httptest.NewRecorder()
	greet(w, httptest.NewRequestWithContext(ctx, http.MethodGet, "/", nil))
	fmt.Print(w.Body)
	// Output: hello, alice
}

func ExampleClient_ServeBinding() {
	cfg := client.FromEnv()
	cfg.BindSessions = true
	cfg.Logger = slog.Default()
	kq, err := client.New(cfg)
	if err != nil {
		panic(err)
	}
	defer kq.Close()

	var handler http.Handler = http.NewServeMux() // its guards cover only single routes
	handler = kq.ServeBinding(handler)

	w := httptest.NewRecorder()
	handler.ServeHTTP(w, httptest.NewRequest(http.MethodGet, client.BindingPath+"refresh", nil))
	fmt.Print(w.Body)
	// Output: this URL takes only POST
}
