//go:build linux

package compare

import (
	"flag"
	"fmt"
	"net/http"
	"os"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/test/e2e"
	"github.com/keyquorum/keyquorum/test/internal/process"
)

var (
	appAddress = flag.String("app", "", "run no test, but an application of the row site at this address")
	appRedis   = flag.String("app-redis", "", "with -app: use scs with the Redis at this address, instead of Keyquorum")
)

func TestMain(m *testing.M) {
	flag.Parse()
	if *appAddress != "" {
		fmt.Fprintln(os.Stderr, serveApp())
		os.Exit(1)
	}
	m.Run()
}

// startApp runs this program as an application process, and returns its address.
func (s *site) startApp(name string, args ...string) string {
	self, err := os.Executable()
	check(s.t, err)
	address := e2e.FreeAddress("127.0.0.1")
	cmd := process.Command(self, append(args, "-app", address)...)
	cmd.Env = s.cluster.Environ()
	s.start(name, cmd).AwaitPort(address)
	return address
}

// serveApp serves a page, a login without a password, and a logout.
func serveApp() error {
	mux := http.NewServeMux()
	if *appRedis != "" {
		routeSCS(mux)
	} else if err := routeOurs(mux); err != nil {
		return err
	}
	return (&http.Server{Addr: *appAddress, Handler: mux, ReadHeaderTimeout: time.Minute}).ListenAndServe()
}

// action responds with 200, or with the error.
type action func(http.ResponseWriter, *http.Request) error

func (a action) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if err := a(w, r); err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
	}
}

func routeOurs(mux *http.ServeMux) error {
	kq, err := client.New(client.FromEnv())
	if err != nil {
		return err
	}
	mux.Handle("GET /", ourPage(kq))
	mux.Handle("POST /login", action(func(w http.ResponseWriter, r *http.Request) error {
		ttl, err := time.ParseDuration(r.FormValue("ttl"))
		if err == nil {
			_, err = kq.LoginBrowser(w, r, r.FormValue("user"), client.LoginTTL(ttl))
		}
		return err
	}))
	mux.Handle("POST /logout", action(func(w http.ResponseWriter, r *http.Request) error {
		_, err := kq.LogoutBrowser(w, r)
		return err
	}))
	return nil
}

func routeSCS(mux *http.ServeMux) {
	manager, _ := newSCS(*appRedis, nil)
	mux.Handle("GET /", scsPage(manager))
	mux.Handle("POST /login", manager.LoadAndSave(action(func(_ http.ResponseWriter, r *http.Request) error {
		manager.Put(r.Context(), "user", r.FormValue("user"))
		return manager.RenewToken(r.Context())
	})))
	mux.Handle("POST /logout", manager.LoadAndSave(action(func(_ http.ResponseWriter, r *http.Request) error {
		return manager.Destroy(r.Context())
	})))
}
