package main

import (
	"net/http"

	"github.com/keyquorum/keyquorum/client"
)

// converted is the application with Keyquorum. Its handlers know nothing of legacy tokens.
type converted struct{ kq *client.Client }

func (a converted) routes() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("POST /login", a.logIn)
	mux.Handle("GET /me", a.kq.Require(http.HandlerFunc(me)))
	mux.Handle("POST /logout", a.kq.Require(http.HandlerFunc(a.logOut)))
	return mux
}

func (a converted) logIn(w http.ResponseWriter, r *http.Request) {
	user := r.URL.Query().Get("user")
	token, err := a.kq.Issue(r.Context(), user, claims{Plan: "pro"}, client.WithRefresh(0, 0))
	if err != nil {
		http.Error(w, "cannot log you in", client.HTTPStatus(err))
		return
	}
	a.kq.SetCookies(w, token)
}

func me(w http.ResponseWriter, r *http.Request) {
	var c claims
	if err := client.FromContext(r.Context()).Claims(&c); err != nil {
		http.Error(w, "cannot read your plan", http.StatusInternalServerError)
		return
	}
	greet(w, &c)
}

func (a converted) logOut(w http.ResponseWriter, r *http.Request) {
	if err := a.kq.Logout(r.Context(), client.FromContext(r.Context())); err != nil {
		http.Error(w, "you may still be logged in: try again", client.HTTPStatus(err))
		return
	}
	a.kq.SetCookies(w, nil)
}
