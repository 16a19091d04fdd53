package browser

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/client/clienttest"
	"github.com/keyquorum/keyquorum/internal/testkit"
	"github.com/keyquorum/keyquorum/test/e2e"
)

func TestBoundSessionsWithTheGoMiddleware(t *testing.T) { testBinding(t, goSite{}) }

// goSite is wired as the examples are, and has no line for binding but the option.
type goSite struct{}

func (goSite) serve(t *testing.T, c *e2e.Cluster) string {
	env := c.Env()
	kq, err := client.New(client.Config{
		Addrs: c.Addrs(), CAFile: env["KEYQUORUM_TLS_CA"], CertFile: env["KEYQUORUM_TLS_CERT"], KeyFile: env["KEYQUORUM_TLS_KEY"],
		BindSessions: true,
	})
	must(t, err)
	t.Cleanup(kq.Close)
	return serveHandler(t, goPages(kq))
}

func (goSite) setRole(t *testing.T, c *e2e.Cluster, role string) {
	t.Helper()
	_, err := c.Application().SetClaims(t.Context(), "ada", map[string]string{"role": role})
	must(t, err)
}

func serveHandler(t *testing.T, h http.Handler) (address string) {
	server := httptest.NewServer(h)
	t.Cleanup(server.Close)
	return server.Listener.Addr().String()
}

func goPages(kq *client.Client) http.Handler {
	page := func(text string) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			var claims struct{ Role string }
			if v := client.FromContext(r.Context()); v != nil {
				v.Claims(&claims)
			}
			w.Header().Set("Cache-Control", "no-store")
			fmt.Fprint(w, "<html>", text, " ", visitor(r), ", role ", claims.Role)
		})
	}
	finish := func(w http.ResponseWriter, r *http.Request, next string, err error) {
		if err != nil {
			http.Error(w, err.Error(), client.HTTPStatus(err))
			return
		}
		http.Redirect(w, r, next, http.StatusSeeOther)
	}
	mux := http.NewServeMux()
	mux.Handle("GET /{$}", kq.Optional(page("Welcome,")))
	mux.Handle("GET /sensitive", kq.RequireRecent(time.Minute, kq.RequireBound(page("Secrets of"))))
	mux.Handle("/", kq.Require(page("Account of")))
	mux.HandleFunc("POST /login", func(w http.ResponseWriter, r *http.Request) {
		_, err := kq.LoginBrowser(w, r, r.FormValue("user"))
		finish(w, r, r.FormValue("next"), err)
	})
	mux.HandleFunc("POST /logout", func(w http.ResponseWriter, r *http.Request) {
		_, err := kq.LogoutBrowser(w, r)
		finish(w, r, "/", err)
	})
	return http.NewCrossOriginProtection().Handler(mux)
}

func TestBoundSessionsWithOtherSettings(t *testing.T) {
	testkit.Program(t, *browserProgram)
	cluster := clienttest.New(t)
	browser, _ := startEdge(t, "").launchWithKeys(t, t.TempDir())
	start := func(t *testing.T, h http.Handler, host string) *device {
		return startEdge(t, serveHandler(t, h)).device(t, browser, host)
	}
	for name, c := range map[string]struct {
		domain, login   string
		listed, outside bool // whether the well-known file lists the login, and ServeBinding is outside of CSRF protection
		failure         string
	}{
		"a login at the cookie's domain": {domain: "bare.localhost"},
		"a login at a subdomain":         {"sub.localhost", "app.", true, true, ""},
		"without the well-known file":    {"unlisted.localhost", "app.", false, true, "device-bound-sessions 404"},
		"inside of CSRF protection":      {"inside.localhost", "app.", true, false, "refresh 403"},
	} {
		t.Run(name, func(t *testing.T) {
			kq, mux := cluster.Client(client.Config{BindSessions: true, CookieDomain: c.domain}), http.NewServeMux()
			pages := goPages(kq)
			if c.outside {
				pages = kq.ServeBinding(pages)
			}
			mux.Handle("/", pages)
			mux.HandleFunc("/.well-known/device-bound-sessions", func(w http.ResponseWriter, r *http.Request) {
				if !c.listed {
					w.WriteHeader(http.StatusNotFound)
				}
				fmt.Fprintf(w, `{"registering_origins": ["https://app.%s"]}`, r.Host)
			})
			if d := start(t, mux, c.login+c.domain); c.failure == "" {
				d.bindsFor(d.at("api." + c.domain))
			} else {
				d.failsToBind(d.at("api."+c.domain), c.failure)
			}
		})
	}
	t.Run("grace", func(t *testing.T) {
		kq := cluster.Client(client.Config{BindSessions: true, Grace: 5 * time.Minute})
		start(t, goPages(kq), "grace.localhost").outlastsAnOutage(cluster)
	})
}

// outlastsAnOutage makes the cookie due twice. The first early refresh works, and the second one meets an outage.
func (d *device) outlastsAnOutage(cluster *clienttest.Cluster) {
	d.bind("ada")
	prompt := func() {
		d.edge.take()
		cluster.Advance(11 * time.Minute)
		testkit.Await(d.t, "a prompt to refresh", func() bool {
			d.gets("/account", http.StatusOK, "Account of ada")
			return d.edge.count("account 307") > 0
		})
	}
	old := d.accessCookie().Value
	prompt()
	testkit.Await(d.t, "a new cookie", func() bool { return d.accessCookie().Value != old })

	stopped := make(chan struct{})
	d.edge.holdRefreshes.Store(&stopped)
	prompt()
	cluster.Stop(0)
	close(stopped)
	d.edge.await(d.t, "refresh 503")
	testkit.Await(d.t, "the cookie to get its life back", func() bool { return d.cookieLife() > 2*time.Minute })
	d.gets("/account", http.StatusOK, "Account of ada")
}

// bindsFor checks that the browser refreshes for another subdomain.
func (d *device) bindsFor(api *device) {
	d.bind("ada")
	api.expire()
	api.gets("/sensitive", http.StatusOK, "Secrets of ada")
	api.expire()
	api.follow("/sensitive")
	api.shows(http.StatusOK, "Secrets of ada")
}

// failsToBind checks that a mistake in the setup leaves the session unbound, and its user logged in.
func (d *device) failsToBind(api *device, failure string) {
	d.logIn("ada", "/account")
	d.shows(http.StatusOK, "Account of ada")
	testkit.Await(d.t, failure, func() bool {
		api.gets("/account", http.StatusOK, "Account of ada")
		return d.edge.count(failure) > 0
	})
	api.expire()
	api.gets("/account", http.StatusOK, "Account of ada")
	api.gets("/sensitive", http.StatusUnauthorized, "")
}
