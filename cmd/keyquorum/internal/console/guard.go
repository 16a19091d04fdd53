package console

import (
	"crypto/rand"
	"crypto/subtle"
	"net"
	"net/http"
	"slices"
	"strings"
)

const (
	cookieName = "keyquorum-console"
	// maxForm is far more than a token has, in bytes.
	maxForm = 64 << 10

	policy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
		"form-action 'self'; base-uri 'none'; frame-ancestors 'none'"
)

// guard admits only browsers that have opened the link.
//
// Browsers send a host's cookies to all of its ports. So the cookie is limited to a random path, which other servers on
// this machine do not know, and all pages are below that path. Neither the path nor the cookie is enough alone.
type guard struct {
	// hosts are the accepted Host headers. The first is the listener's address.
	hosts                []string
	secret, path, cookie string
}

func newGuard(address string) guard {
	_, port, _ := net.SplitHostPort(address) // it is a listener's
	return guard{
		hosts:  []string{address, net.JoinHostPort("localhost", port)},
		secret: rand.Text(), path: "/" + strings.ToLower(rand.Text()), cookie: rand.Text(),
	}
}

func (g guard) link() string { return "http://" + g.hosts[0] + "/?secret=" + g.secret }

func (g guard) protect(pages http.Handler) http.Handler {
	pages = http.MaxBytesHandler(http.StripPrefix(g.path, pages), maxForm)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		setHeaders(w.Header())
		switch {
		case !slices.Contains(g.hosts, r.Host):
			http.Error(w, "The console answers only at the host and port of its link.", http.StatusForbidden)
		case !sameOrigin(r):
			http.Error(w, "The console accepts requests only from its own pages.", http.StatusForbidden)
		case r.URL.Path == "/" && equal(r.URL.Query().Get("secret"), g.secret):
			http.SetCookie(w, &http.Cookie{ //nolint:gosec // G124: there is no TLS on loopback
				Name: cookieName, Value: g.cookie, Path: g.path + "/", HttpOnly: true,
				SameSite: http.SameSiteLaxMode, // Strict would fail if the link is clicked in a web terminal
			})
			redirect(w, g.path+"/")
		case g.admits(r):
			pages.ServeHTTP(w, r)
		default:
			http.Error(w, `Open the link that "keyquorum console" or "keyquorum dev" printed. Each start prints a new one.`,
				http.StatusForbidden)
		}
	})
}

func (g guard) admits(r *http.Request) bool {
	prefix := g.path + "/"
	return equal(r.URL.Path[:min(len(prefix), len(r.URL.Path))], prefix) &&
		slices.ContainsFunc(r.CookiesNamed(cookieName), func(c *http.Cookie) bool { return equal(c.Value, g.cookie) })
}

// sameOrigin reports whether a request names the console's origin, or only reads and names none.
func sameOrigin(r *http.Request) bool {
	origin := r.Header.Get("Origin")
	return origin == "http://"+r.Host || origin == "" && (r.Method == http.MethodGet || r.Method == http.MethodHead)
}

func equal(a, b string) bool { return subtle.ConstantTimeCompare([]byte(a), []byte(b)) == 1 }

func setHeaders(h http.Header) {
	h.Set("Content-Security-Policy", policy)
	h.Set("Cache-Control", "no-store")
	h.Set("Referrer-Policy", "same-origin") // with no-referrer, forms would send "Origin: null"
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Cross-Origin-Opener-Policy", "same-origin")
	h.Set("Cross-Origin-Resource-Policy", "same-origin")
}

// redirect leaves a relative target as it is. http.Redirect would resolve it against the path without its prefix.
func redirect(w http.ResponseWriter, target string) {
	w.Header().Set("Location", target)
	w.WriteHeader(http.StatusSeeOther)
}
