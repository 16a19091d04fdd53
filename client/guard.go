package client

import (
	"cmp"
	"context"
	"errors"
	"math"
	"net/http"
	"strconv"
	"time"

	"github.com/keyquorum/keyquorum/internal/rpcclient"
)

// Require passes only requests with a valid token to next, where FromContext returns the user. The token is in the
// header "Authorization: Bearer", or in the cookie that Cookie makes. Other requests go to Config.Refuse, with the
// response headers of RFC 6750. It also works for the handlers of Connect and gRPC services.
//
// A request with several tokens passes if at least one is valid and all valid ones belong to one user. A cookie with
// an invalid token is deleted, unless a valid cookie has the same name. Cookies of other applications are ignored.
//
// Without a valid token it uses the refresh cookie, unless the request has an access token as its Bearer token. next
// then gets the new access cookie in the request. The response has "Cache-Control: no-store", and the new cookies
// unless next sets one of them itself. If next takes over 100 s for its headers, the browser keeps its old refresh
// cookie. No failure deletes that cookie.
//
// With Config.Grace, it also uses the refresh cookie shortly before the access cookie expires. In an outage, it passes
// reads whose tokens are cached, with Verified.InGrace set; other requests with a token get 503 at once.
//
// It serves BindingPath as ServeBinding does. Only the browser can refresh a bound session, so where the guard would use
// its refresh cookie, it may respond with a 307 to the same URL instead. That does not go through Config.Refuse.
func (c *Client) Require(next http.Handler) http.Handler {
	return c.guard(next, func(error) bool { return false })
}

// Identify is like Require, but also passes requests without a token; FromContext returns nil for them. It refuses an
// invalid token, which tells the caller of an API to log in again. For pages, use Optional.
func (c *Client) Identify(next http.Handler) http.Handler {
	return c.guard(next, func(err error) bool { return errors.Is(err, errNoToken) })
}

// Optional is for public pages, including the login page. It is like Require, but passes a request without a valid
// token as a guest's: FromContext returns nil. If a token cannot be verified, the status is still 503, so that an
// outage does not look like a logout.
//
// A session that has exceeded its budget of refreshes is a guest's too, and keeps its cookies. So whoever has copied a
// refresh cookie cannot keep its owner from the login page.
func (c *Client) Optional(next http.Handler) http.Handler {
	return c.guard(next, func(err error) bool { return isUnauthenticated(err) || rpcclient.IsOverBudget(err) })
}

// isUnauthenticated reports whether err is about a request's credentials, and not about the cluster or this service.
func isUnauthenticated(err error) bool {
	return errors.Is(err, errNoToken) || errors.Is(err, ErrInvalidToken) || errors.Is(err, errAmbiguous)
}

// verifiedKey is the key of the user in a request's context.
type verifiedKey struct{}

// NewContext returns a context for which FromContext returns v; nil is a guest. It is for your own middleware, and for
// unit tests of handlers. Require, Identify and Optional do not trust it: they replace the user.
func NewContext(ctx context.Context, v *Verified) context.Context {
	return context.WithValue(ctx, verifiedKey{}, v)
}

// FromContext returns the user that Require, Identify, Optional or NewContext has stored; nil for a guest.
func FromContext(ctx context.Context) *Verified {
	v, _ := ctx.Value(verifiedKey{}).(*Verified)
	return v
}

func (c *Client) guard(next http.Handler, isGuest func(error) bool) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if c.servedBinding(w, r) {
			return
		}
		if c.cfg.Preflight != nil && isPreflight(r) {
			c.cfg.Preflight.ServeHTTP(w, r)
			return
		}
		v, all, e, err := c.admit(r)
		if c.countGrace(r, v, err); e != nil {
			r = r.WithContext(NewContext(r.Context(), v))
			r.Header = c.withAccessCookie(r.Header, e.token, e.replaces)
			c.serveExchanged(w, r, next, e)
			return
		}
		if again, ok := errors.AsType[*redirect](err); ok {
			again.send(w, r)
			return
		}
		if all.staleCookie() && (err == nil || isUnauthenticated(err)) {
			http.SetCookie(w, c.Cookie(nil))
			w.Header().Set("Cache-Control", "no-store") // a shared cache would delete the cookies of other users
		}
		if err != nil && !isGuest(err) {
			c.refuse(w, r, err)
			return
		}
		next.ServeHTTP(w, r.WithContext(NewContext(r.Context(), v))) // nil hides the user of an outer guard
	})
}

// admit returns the user of a request, the verdicts on its access tokens, and the exchange of its cookies, if any.
func (c *Client) admit(r *http.Request) (v *Verified, all credentials, e *exchange, err error) {
	if cached := c.cachedUser(r); cached != nil {
		return cached, nil, nil, nil
	}
	v, all, err = c.authenticate(r)
	if err == nil && c.memory.grace != nil {
		switch next, e, failure := c.refreshEarly(r, v, all); {
		case e != nil:
			return next, all, e, nil
		case isRedirect(failure):
			return nil, all, nil, failure
		case errors.Is(failure, ErrInvalidToken): // the session has ended, unless the refresh cookie is forged
			v, all, err = c.authenticate(r)
		}
	}
	if err != nil && all.allowExchange(err) {
		if v, e, err = c.exchangeCookies(r, all, err); isUnauthenticated(err) {
			err = cmp.Or(c.checkSkipped(r.Context(), r), err)
		}
	}
	return v, all, e, err
}

// cachedUser is a short cut for the usual request, whose only token is a cached one in a cookie. It returns nil for others.
func (c *Client) cachedUser(r *http.Request) *Verified {
	if c.memory.grace != nil || c.cfg.Legacy != nil || r.Header["Authorization"] != nil {
		return nil
	}
	if tokens := appendCookies(make([]string, 0, 2), r, c.cfg.CookieName); len(tokens) == 1 {
		if v := new(Verified); c.memory.lookup(tokens[0], c.audience, v) {
			return v
		}
	}
	return nil
}

func isPreflight(r *http.Request) bool {
	return r.Method == http.MethodOptions && r.Header.Get("Origin") != "" &&
		r.Header.Get("Access-Control-Request-Method") != ""
}

func (c *Client) refuse(w http.ResponseWriter, r *http.Request, err error) {
	status := http.StatusUnauthorized
	switch {
	case errors.Is(err, ErrInvalidToken):
		w.Header().Set("WWW-Authenticate", `Bearer error="invalid_token"`)
	case errors.Is(err, errNoToken):
		w.Header().Set("WWW-Authenticate", "Bearer")
	case errors.Is(err, errAmbiguous):
		status = http.StatusBadRequest
		w.Header().Set("WWW-Authenticate", `Bearer error="invalid_request"`)
	default:
		status = http.StatusServiceUnavailable
		w.Header().Set("Retry-After", strconv.Itoa(retryAfter(err)))
	}
	c.cfg.Refuse(w, r, status, err)
}

// retryAfter returns in how many seconds a failed verification can be tried again.
func retryAfter(err error) int {
	if e, ok := errors.AsType[*rpcclient.Error](err); ok && !e.RetryAt.IsZero() {
		return int(min(max(1, math.Ceil(time.Until(e.RetryAt).Seconds())), 60))
	}
	return 1
}
