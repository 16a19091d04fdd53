package main

import (
	"bytes"
	"cmp"
	"embed"
	"fmt"
	"html/template"
	"net/http"
	"strings"
	"time"

	"github.com/keyquorum/keyquorum/client"
)

// withHeaders allows pages to use this service's style, script, stream and forms, and nothing else.
func withHeaders(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h := w.Header()
		h.Set("Content-Security-Policy", "default-src 'none'; style-src 'self'; script-src 'self'; "+
			"connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'")
		h.Set("X-Content-Type-Options", "nosniff")
		h.Set("Cache-Control", "no-store")
		next.ServeHTTP(w, r)
	})
}

var (
	//go:embed pages.html style.css events.js
	files embed.FS

	funcs = template.FuncMap{"device": deviceName, "ago": ago}
	pages = template.Must(template.New("").Funcs(funcs).ParseFS(files, "pages.html"))
)

type logInPage struct {
	Name                    string
	Wrong, LoggedOut, Again bool
}

type homePage struct {
	Me          *client.Verified
	Role, Login string
	Devices     []client.Device
	Roles       map[string]string
}

// show writes a page, or an error if the page cannot be made.
func (a *app) show(w http.ResponseWriter, r *http.Request, status int, page string, data any) {
	var b bytes.Buffer
	if err := pages.ExecuteTemplate(&b, page, data); err != nil {
		a.log.ErrorContext(r.Context(), "cannot show a page", "page", page, "err", err)
		http.Error(w, "internal error", http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	w.WriteHeader(status)
	_, _ = b.WriteTo(w)
}

// browsers and systems have what a User-Agent contains, and the name that users know. Browsers also claim to be those below them.
var (
	browsers = [][2]string{
		{"Edg", "Edge"}, {"Firefox", "Firefox"}, {"FxiOS", "Firefox"}, {"Chrom", "Chrome"}, {"CriOS", "Chrome"}, {"Safari", "Safari"},
	}
	systems = [][2]string{
		{"Android", "Android"}, {"iPhone", "iPhone"}, {"iPad", "iPad"}, {"Windows", "Windows"}, {"Mac OS", "Mac"}, {"Linux", "Linux"},
	}
)

// deviceOf returns what a user calls the browser, such as "Firefox on Android".
func deviceOf(userAgent string) string {
	find := func(names [][2]string, otherwise string) string {
		for _, name := range names {
			if strings.Contains(userAgent, name[0]) {
				return name[1]
			}
		}
		return otherwise
	}
	return find(browsers, "Browser") + " on " + find(systems, "another device")
}

// deviceName names a session. Those that this service did not begin can lack a label, and an id.
func deviceName(d client.Device) string {
	if d.Label == "" {
		return cmp.Or(d.ID, "Unnamed session")
	}
	return deviceOf(d.Label)
}

// ago describes a time in the past, in any time zone.
func ago(at time.Time) string {
	switch d := time.Since(at); {
	case d < time.Minute:
		return "just now"
	case d < time.Hour:
		return fmt.Sprintf("%d min ago", int(d.Minutes()))
	case d < 48*time.Hour:
		return fmt.Sprintf("%d h ago", int(d.Hours()))
	default:
		return fmt.Sprintf("%d days ago", int(d.Hours()/24))
	}
}
