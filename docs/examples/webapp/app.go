package main

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"time"

	"github.com/keyquorum/keyquorum/client"
)

const (
	// audience is this service's name. A token that was issued for another service is not valid here.
	audience = "example"
	// maxForm is the maximum size of a request's body, in bytes.
	maxForm = 4 << 10
	// A user has to log in again after idleLimit without a visit, and after sessionLimit at the latest.
	idleLimit, sessionLimit = 14 * 24 * time.Hour, 30 * 24 * time.Hour
	// recentLogin is how long an admin can change roles before the password is needed again.
	recentLogin = 5 * time.Minute
)

// app has no state of its own but the users: sessions are in the browsers' tokens and in the cluster. So all instances have them.
type app struct {
	kq    *client.Client
	users *users
	roles *roles
	log   *slog.Logger
	// stopping is closed when the server shuts down, which would otherwise wait for the streams.
	stopping <-chan struct{}
}

// newApp returns the service. The caller closes its client.
func newApp(cfg client.Config, users *users, log *slog.Logger) (*app, error) {
	a := &app{users: users, log: log, roles: &roles{byUser: map[string]string{"ada": admin, "bob": member}}}
	cfg.Audience, cfg.Refuse, cfg.Logger = audience, a.refuse, log
	cfg.BindSessions = true
	var err error
	a.kq, err = client.New(cfg)
	return a, err
}

func (a *app) handler() http.Handler {
	mux := http.NewServeMux()
	mux.Handle("GET /login", a.kq.Optional(http.HandlerFunc(a.logInPage)))
	mux.HandleFunc("POST /login", a.logIn)
	mux.HandleFunc("POST /logout", a.logOut)
	mux.Handle("GET /{$}", a.kq.Require(http.HandlerFunc(a.home)))
	mux.Handle("POST /revoke", a.kq.Require(http.HandlerFunc(a.revoke)))
	mux.Handle("POST /role", a.kq.RequireRecent(recentLogin, http.HandlerFunc(a.changeRole)))
	mux.Handle("GET /events", a.kq.Optional(http.HandlerFunc(a.events)))
	mux.Handle("GET /events.js", http.FileServerFS(files))
	mux.Handle("GET /style.css", http.FileServerFS(files))
	// Browsers send the cookie also with forms of neighbouring sites. Such a form changes nothing here.
	sameOrigin := http.NewCrossOriginProtection().Handler(mux)
	// A browser proves its key also after a link from another site, so those requests are served before that check.
	return withHeaders(http.MaxBytesHandler(a.kq.ServeBinding(sameOrigin), maxForm))
}

func (a *app) logInPage(w http.ResponseWriter, r *http.Request) {
	switch me := client.FromContext(r.Context()); {
	case me == nil:
		a.show(w, r, http.StatusOK, "login", logInPage{LoggedOut: r.URL.Query().Has("out")})
	case r.URL.Query().Has("again"):
		a.show(w, r, http.StatusOK, "login", logInPage{Name: me.User, Again: true})
	default:
		http.Redirect(w, r, "/", http.StatusSeeOther)
	}
}

func (a *app) logIn(w http.ResponseWriter, r *http.Request) {
	name := r.PostFormValue("name") // not FormValue: a URL with a password would be in logs
	if !a.users.check(name, r.PostFormValue("password")) {
		a.show(w, r, http.StatusForbidden, "login", logInPage{Name: name, Wrong: true})
		return
	}
	role := client.CheckedClaims(func(context.Context) (any, error) { return claims{a.roles.get(name)}, nil })
	_, err := a.kq.LoginBrowser(w, r, name, role, client.LoginLimits(idleLimit, sessionLimit))
	a.finish(w, r, "log in", err, "/")
}

func (a *app) logOut(w http.ResponseWriter, r *http.Request) {
	_, err := a.kq.LogoutBrowser(w, r)
	a.finish(w, r, "log you out", err, "/login?out")
}

func (a *app) home(w http.ResponseWriter, r *http.Request) {
	me := client.FromContext(r.Context())
	devices, err := a.kq.Devices(r.Context(), me)
	if err != nil {
		a.fail(w, r, "look up your devices", err)
		return
	}
	a.show(w, r, http.StatusOK, "home", homePage{me, roleOf(me), loginOf(me), devices, a.roles.all()})
}

// revoke ends another session of the user, the others, or all. When it has succeeded, no instance accepts their tokens.
func (a *app) revoke(w http.ResponseWriter, r *http.Request) {
	me, next := client.FromContext(r.Context()), "/"
	var err error
	switch {
	case r.PostFormValue("everywhere") != "":
		if err, next = a.kq.RevokeUser(r.Context(), me.User), "/login?out"; err == nil {
			a.kq.SetCookies(w, nil)
		}
	case r.PostFormValue("others") != "":
		err = a.kq.LogoutOthers(r.Context(), me)
	default:
		err = a.kq.RevokeSession(r.Context(), me.User, r.PostFormValue("session"))
	}
	if err == nil {
		a.log.InfoContext(r.Context(), "logged out", "user", me.User)
	}
	a.finish(w, r, "log you out", err, next)
}

// finish responds to a form: with the next page, unless it has failed.
func (a *app) finish(w http.ResponseWriter, r *http.Request, what string, err error, next string) {
	if err != nil {
		a.fail(w, r, what, err)
		return
	}
	http.Redirect(w, r, next, http.StatusSeeOther)
}

// refuse answers requests without a valid token, or without a recent login.
func (a *app) refuse(w http.ResponseWriter, r *http.Request, status int, err error) {
	switch {
	case status == http.StatusServiceUnavailable: // nobody can say now whether the user is logged in
		a.fail(w, r, "see whether you are logged in", err)
	case errors.Is(err, client.ErrLoginNotRecent):
		http.Redirect(w, r, "/login?again", http.StatusSeeOther)
	case errors.Is(err, client.ErrInvalidToken), status == http.StatusBadRequest: // 400: cookies of two users
		http.Redirect(w, r, "/login?out", http.StatusSeeOther)
	default:
		http.Redirect(w, r, "/login", http.StatusSeeOther)
	}
}

// fail answers a request that failed. The error names nodes, and is only for the log.
func (a *app) fail(w http.ResponseWriter, r *http.Request, what string, err error) {
	a.log.WarnContext(r.Context(), "a request failed", "cannot", what, "err", err)
	w.Header().Set("Retry-After", "1")
	a.show(w, r, http.StatusServiceUnavailable, "problem", what)
}
