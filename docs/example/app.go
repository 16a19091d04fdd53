package main

import (
	"crypto/rand"
	"errors"
	"log/slog"
	"net/http"
	"slices"
	"time"

	"github.com/keyquorum/keyquorum/client"
)

const (
	// audience is this service's name. A token that was issued for another service is not valid here.
	audience = "example"
	// maxForm is the maximum size of a request's body, in bytes.
	maxForm = 4 << 10
)

// app has no state of its own but the users: sessions are in the browsers' tokens and in the cluster. So all instances have them.
type app struct {
	kq    *client.Client
	users *users
	log   *slog.Logger
	// renewAfter is the age at which an active user's token is replaced. "Last seen" is as exact as that.
	renewAfter time.Duration
}

// newApp returns the service. The caller closes its client.
func newApp(cfg client.Config, users *users, log *slog.Logger) (*app, error) {
	a := &app{users: users, log: log, renewAfter: time.Minute}
	cfg.Audience, cfg.Refuse, cfg.Logger = audience, a.refuse, log
	var err error
	a.kq, err = client.New(cfg)
	return a, err
}

func (a *app) handler() http.Handler {
	mux := http.NewServeMux()
	mux.Handle("GET /login", a.kq.Optional(http.HandlerFunc(a.logInPage)))
	mux.Handle("POST /login", a.kq.Optional(http.HandlerFunc(a.logIn)))
	mux.Handle("GET /{$}", a.kq.Require(a.renew(a.home)))
	mux.Handle("POST /logout", a.kq.Require(http.HandlerFunc(a.logOut)))
	mux.Handle("GET /style.css", http.FileServerFS(files))
	// Browsers send the cookie also with forms of neighbouring sites. Such a form changes nothing here.
	sameOrigin := http.NewCrossOriginProtection().Handler(mux)
	return withHeaders(http.MaxBytesHandler(sameOrigin, maxForm))
}

func (a *app) logInPage(w http.ResponseWriter, r *http.Request) {
	if client.FromContext(r.Context()) != nil {
		http.Redirect(w, r, "/", http.StatusSeeOther)
		return
	}
	a.show(w, r, http.StatusOK, "login", logInPage{LoggedOut: r.URL.Query().Has("out")})
}

func (a *app) logIn(w http.ResponseWriter, r *http.Request) {
	name := r.PostFormValue("name") // not FormValue: a URL with a password would be in logs
	if !a.users.check(name, r.PostFormValue("password")) {
		a.show(w, r, http.StatusForbidden, "login", logInPage{Name: name, Wrong: true})
		return
	}
	// The application names the session. This name is unique, and has what the user calls the device.
	session := rand.Text() + " " + deviceOf(r.UserAgent())
	token, err := a.kq.Issue(r.Context(), name, nil, client.InSession(session))
	if err != nil {
		a.fail(w, r, "log in", err)
		return
	}
	a.endOldSession(r)
	http.SetCookie(w, a.kq.Cookie(token))
	http.Redirect(w, r, "/", http.StatusSeeOther)
}

// endOldSession ends the session that the browser had until now, as nobody could see that it goes on.
func (a *app) endOldSession(r *http.Request) {
	if old := client.FromContext(r.Context()); old != nil {
		if err := a.kq.Logout(r.Context(), old); err != nil {
			a.log.WarnContext(r.Context(), "cannot end the browser's old session", "err", err)
		}
	}
}

// renew replaces the token of a user who is active, so that the session goes on.
func (a *app) renew(next http.HandlerFunc) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if me := client.FromContext(r.Context()); time.Since(me.IssuedAt) > a.renewAfter {
			switch token, err := a.kq.Renew(r.Context(), me, nil, client.KeepTTL()); {
			case errors.Is(err, client.ErrInvalidToken): // the session has just been logged out
				http.SetCookie(w, a.kq.Cookie(nil))
				http.Redirect(w, r, "/login?out", http.StatusSeeOther)
				return
			case err != nil: // the present token is still valid
				a.log.WarnContext(r.Context(), "cannot renew a token", "user", me.User, "err", err)
			default:
				http.SetCookie(w, a.kq.Cookie(token))
			}
		}
		next(w, r)
	})
}

// home shows the user's sessions, the one that was seen last first.
func (a *app) home(w http.ResponseWriter, r *http.Request) {
	me := client.FromContext(r.Context())
	sessions, err := a.kq.Sessions(r.Context(), me.User)
	if err != nil {
		a.fail(w, r, "look up your devices", err)
		return
	}
	slices.SortFunc(sessions, func(a, b client.Session) int { return b.RenewedAt.Compare(a.RenewedAt) })
	a.show(w, r, http.StatusOK, "home", homePage{me, sessions})
}

// logOut ends one session of the user, or all. When it has succeeded, no instance accepts their tokens.
func (a *app) logOut(w http.ResponseWriter, r *http.Request) {
	me, session := client.FromContext(r.Context()), r.PostFormValue("session")
	var err error
	switch {
	case r.PostFormValue("everywhere") != "":
		err = a.kq.RevokeUser(r.Context(), me.User)
	case session == me.Session:
		err = a.kq.Logout(r.Context(), me)
	default:
		err = a.kq.RevokeSession(r.Context(), me.User, session)
	}
	if err != nil {
		a.fail(w, r, "log you out", err)
		return
	}
	a.log.InfoContext(r.Context(), "logged out", "user", me.User, "session", session)
	http.Redirect(w, r, "/", http.StatusSeeOther) // which leads to the log-in page if this session has ended
}

// refuse answers requests without a valid token.
func (a *app) refuse(w http.ResponseWriter, r *http.Request, status int, err error) {
	switch {
	case status == http.StatusServiceUnavailable: // nobody can say now whether the user is logged in
		a.fail(w, r, "see whether you are logged in", err)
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
