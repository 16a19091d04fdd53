package gateway

import (
	"net/http"
	"slices"
	"strings"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/gateway/rules"
	"github.com/keyquorum/keyquorum/internal/token"
)

// Each refreshed cookie has its own header, as nginx 1.22 can read only the first Set-Cookie.
const (
	accessCookieHeader  = "Keyquorum-Cookie"
	refreshCookieHeader = "Keyquorum-Refresh-Cookie"
)

// suppliedCookieHeader returns one of these headers that a request has, under any spelling; empty if it has none. An
// application may echo them as cookies, and some proxies pass on the client's unless the gateway's response has its own.
func suppliedCookieHeader(request http.Header) string {
	for name := range request {
		for _, known := range [...]string{accessCookieHeader, refreshCookieHeader} {
			if isRead(name, known) {
				return known
			}
		}
	}
	return ""
}

// authWriter carries a decision through the client's middleware, and arranges that middleware's cookies for a proxy.
type authWriter struct {
	http.ResponseWriter
	decision *rules.Decision
	metrics  *metrics
	// uri is the path and query of the client's request.
	uri string
}

func (w *authWriter) WriteHeader(status int) {
	if status == http.StatusTemporaryRedirect { // whose only cookie makes the browser refresh
		status = checkRedirect(w.Header(), w.uri)
	} else if status != http.StatusUnauthorized || hasRefreshed(w.Header()) { // another 401 only deletes the access cookie
		w.arrangeCookies(status == http.StatusOK)
	}
	w.ResponseWriter.WriteHeader(status)
}

// arrangeCookies moves refreshed cookies to their headers. Some proxies send all headers of a refusal to the browser,
// where scripts could read these. So a refusal has the access cookie in Set-Cookie, and loses the new refresh token.
func (w *authWriter) arrangeCookies(admitted bool) {
	header := w.Header()
	lines := header["Set-Cookie"]
	delete(header, "Set-Cookie")
	for _, line := range lines {
		switch cookie, err := http.ParseSetCookie(line); {
		case err != nil || cookie.Value == "": // a deletion in the application's response would undo a login
		case cookie.Name == w.decision.Cookie:
			w.metrics.cookieRefreshes.Inc()
			if admitted {
				header.Set(accessCookieHeader, line)
			} else {
				header.Set("Set-Cookie", line)
			}
		case admitted:
			header.Set(refreshCookieHeader, line)
		}
	}
}

// hasRefreshed reports whether a response sets a cookie to a value.
func hasRefreshed(header http.Header) bool {
	return slices.ContainsFunc(header["Set-Cookie"], func(line string) bool {
		cookie, err := http.ParseSetCookie(line)
		return err == nil && cookie.Value != ""
	})
}

// dropRefreshCookies removes all refresh tokens from a request's cookies.
func dropRefreshCookies(r *http.Request) {
	var kept []string
	for _, cookie := range r.Cookies() {
		if !token.IsRefresh(cookie.Value) {
			kept = append(kept, cookie.Name+"="+cookie.Value)
		}
	}
	r.Header.Set("Cookie", strings.Join(kept, "; "))
}
