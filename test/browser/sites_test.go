package browser

import (
	"crypto/rand"
	"encoding/json"
	"fmt"
	"html"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/internal/testkit"
	"github.com/keyquorum/keyquorum/test/e2e"
	"github.com/keyquorum/keyquorum/test/internal/process"
)

// serveGo serves the pages of testdata/site.py with the Go middleware.
func (s site) serveGo(t *testing.T) {
	page, err := os.ReadFile("testdata/page.html")
	must(t, err)
	kq, err := client.New(client.Config{
		Addrs: []string{s.node}, CookieDomain: domain,
		Preflight: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Access-Control-Allow-Headers", "Authorization, Content-Type")
		}),
	})
	must(t, err)
	t.Cleanup(kq.Close)

	mux, guarded := http.NewServeMux(), http.NewServeMux()
	mux.Handle("/", kq.Require(guarded))
	mux.HandleFunc("/login", func(w http.ResponseWriter, r *http.Request) {
		token, err := kq.Issue(r.Context(), r.PostFormValue("user"), nil, client.InSession(rand.Text()))
		if err != nil {
			t.Error(err)
		}
		http.SetCookie(w, kq.Cookie(token))
		http.Redirect(w, r, "/news", http.StatusSeeOther)
	})
	mux.Handle("/news", kq.Optional(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, strings.Replace(string(page), "VISITOR", html.EscapeString(visitor(r)), 1))
	})))
	var orders atomic.Int32
	guarded.HandleFunc("/order", func(w http.ResponseWriter, r *http.Request) {
		var order struct{ Item string }
		json.NewDecoder(r.Body).Decode(&order)
		json.NewEncoder(w).Encode(fmt.Sprintf("number %d, %s for %s", orders.Add(1), order.Item, visitor(r)))
	})
	guarded.HandleFunc("/logout", func(w http.ResponseWriter, r *http.Request) {
		if err := kq.RevokeUser(r.Context(), visitor(r)); err != nil {
			t.Error(err)
		}
		json.NewEncoder(w).Encode("done")
	})
	guarded.HandleFunc("/invoice", func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, "Invoice for ", visitor(r))
	})

	listener, err := net.Listen("tcp", s.address)
	must(t, err)
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Access-Control-Allow-Origin", s.origin("app"))
		w.Header().Set("Access-Control-Allow-Credentials", "true")
		mux.ServeHTTP(w, r)
	})}
	go server.Serve(listener)
	t.Cleanup(func() { server.Close() })
}

func visitor(r *http.Request) string {
	if v := client.FromContext(r.Context()); v != nil {
		return v.User
	}
	return "guest"
}

// servePython serves testdata/site.py behind the documented nginx configuration and rules. Only addresses differ.
func (s site) servePython(t *testing.T) {
	python, gateway := e2e.FreeAddress("127.0.0.1"), e2e.FreeAddress("127.0.0.1")
	listen(t, python, testkit.Program(t, "python3"), "testdata/site.py", s.node, strings.TrimPrefix(python, "127.0.0.1:"))
	listen(t, gateway, testkit.Binary(t), "gateway", "--listen", gateway, "--addr", s.node,
		"--rules", testkit.Root("docs/examples/proxies/rules.yaml"), "--url-from", "x-forwarded-uri",
		"--method-from", "x-forwarded-method", "--cookie-domain", domain, "--cors-origin", s.origin("app"))
	startNginx(t, s.address, documentedNginx(t, s.address, domain, gateway, python))
}

// documentedNginx returns the manual's configuration with other addresses, for a domain and its subdomains.
func documentedNginx(t *testing.T, address, domain, gateway, application string) string {
	t.Helper()
	documented, err := os.ReadFile(testkit.Root("docs/examples/proxies/nginx.conf"))
	must(t, err)
	return strings.NewReplacer("listen 80", "listen "+address, "server_name localhost", "server_name ."+domain,
		"127.0.0.1:7480", gateway, "127.0.0.1:3000", application).Replace(string(documented))
}

// startNginx runs nginx with the contents of a block "http", which listen at an address.
func startNginx(t *testing.T, address, config string) {
	t.Helper()
	dir := t.TempDir()
	must(t, os.WriteFile(filepath.Join(dir, "nginx.conf"), fmt.Appendf(nil,
		`daemon off; master_process off; pid pid; error_log stderr; events {}
		http { access_log off; client_body_temp_path body; proxy_temp_path proxy; %s }`,
		config), 0o600))
	listen(t, address, testkit.Program(t, "nginx"), "-p", dir, "-c", "nginx.conf")
}

// listen runs a program until the test ends, and waits until it accepts connections at an address.
func listen(t *testing.T, address, program string, args ...string) {
	t.Helper()
	process.Start(t, process.Command(program, args...)).AwaitPort(address)
}
