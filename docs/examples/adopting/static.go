package main

import (
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/golang-jwt/jwt/v5"
)

type claims struct {
	jwt.RegisteredClaims
	Plan string `json:"plan"`
}

func greet(w http.ResponseWriter, c *claims) {
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	fmt.Fprintf(w, "%s has the plan %s\n", c.Subject, c.Plan) //nolint:gosec // G705: it is plain text
}

// static is the application before the conversion: one secret, tokens for 30 days, and a deny list.
type static struct {
	secret []byte
	denied sync.Map // by jti; a real application has this in its database
}

func (s *static) routes() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("POST /login", s.logIn)
	mux.Handle("GET /me", s.require(greet))
	mux.Handle("POST /logout", s.require(func(_ http.ResponseWriter, c *claims) { s.denied.Store(c.ID, true) }))
	return mux
}

func (s *static) logIn(w http.ResponseWriter, r *http.Request) {
	expires := time.Now().Add(30 * 24 * time.Hour)
	c := claims{Plan: "pro"}
	c.Subject, c.ID, c.ExpiresAt = r.URL.Query().Get("user"), rand.Text(), jwt.NewNumericDate(expires)
	token, err := jwt.NewWithClaims(jwt.SigningMethodHS256, c).SignedString(s.secret)
	if err != nil {
		http.Error(w, "cannot log you in", http.StatusInternalServerError)
		return
	}
	http.SetCookie(w, &http.Cookie{
		Name: "jwt", Value: token, Path: "/", Expires: expires,
		HttpOnly: true, Secure: true, SameSite: http.SameSiteLaxMode,
	})
}

func (s *static) require(next func(http.ResponseWriter, *claims)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		token := strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer ")
		if cookie, err := r.Cookie("jwt"); err == nil {
			token = cookie.Value
		}
		c, err := s.parse(token)
		if err != nil {
			http.Error(w, "please log in", http.StatusUnauthorized)
			return
		}
		next(w, c)
	}
}

func (s *static) parse(token string) (*claims, error) {
	var c claims
	_, err := jwt.ParseWithClaims(token, &c, func(*jwt.Token) (any, error) { return s.secret, nil },
		jwt.WithValidMethods([]string{"HS256"}), jwt.WithExpirationRequired())
	if err != nil {
		return nil, err
	}
	if _, denied := s.denied.Load(c.ID); denied {
		return nil, errors.New("the token is on the deny list")
	}
	return &c, nil
}
