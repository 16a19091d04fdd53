package client

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"
)

const (
	// bindingTime is how long after its login a browser may take to register its key.
	bindingTime = 3 * time.Second
	// bindingPause keeps the redirects during bindingTime well below the 20 that browsers follow.
	bindingPause = 500 * time.Millisecond
)

// These are the errors that Config.Refuse gets for a user who does not meet a Demand. The session goes on.
var (
	// ErrLoginNotRecent means that the login is too old, or that its time is unknown. Ask for the password again.
	ErrLoginNotRecent = errors.New("the login is not recent")
	// ErrNotBound means that the session is not bound to a device. The user's browser may be unable to bind one.
	ErrNotBound = errors.New("the session is not bound to a device")
)

// Demand is what a page requires of a user's session. The zero Demand requires only a user.
type Demand struct {
	// MaxAge is the longest time since Verified.LoggedInAt; 0 for no limit. An unknown login time does not meet it.
	MaxAge time.Duration
	// Bound requires Verified.Bound.
	Bound bool
}

// RequireRecent is Require for sensitive pages, such as one that changes an email address: the user must also have
// logged in within maxAge. To ask for the password again, show the login form; LoginBrowser then replaces the session.
// Meets describes the refusal. RequireRecent panics if maxAge is less than a second.
func (c *Client) RequireRecent(maxAge time.Duration, next http.Handler) http.Handler {
	if maxAge < time.Second {
		panic(fmt.Sprintf("keyquorum: RequireRecent: maxAge is %v: pass at least a second, as in 5*time.Minute", maxAge))
	}
	return c.requireDemand(Demand{MaxAge: maxAge}, next)
}

// RequireBound is Require for pages that only sessions which are bound to a device may use. That excludes every browser
// which cannot bind one. Meets describes the refusal.
func (c *Client) RequireBound(next http.Handler) http.Handler {
	return c.requireDemand(Demand{Bound: true}, next)
}

func (c *Client) requireDemand(d Demand, next http.Handler) http.Handler {
	return c.Require(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if c.Meets(w, r, d) {
			next.ServeHTTP(w, r)
		}
	}))
}

// Meets reports whether the user in r's context meets a demand. If not, it has responded, and the handler must return.
// Call it behind a guard, for a demand that depends on the request.
//
// A refusal goes to Config.Refuse, with the status 401, the header WWW-Authenticate of RFC 9470, and an error that is
// ErrLoginNotRecent, ErrNotBound or both. It deletes no cookie. A guest is refused as by Require.
//
// With Config.BindSessions, a browser that has just logged in may not have bound its session yet. If nothing else is
// amiss, it waits half a second, and is then redirected to the same URL to get a new token.
func (c *Client) Meets(w http.ResponseWriter, r *http.Request, d Demand) bool {
	v := FromContext(r.Context())
	if v == nil {
		c.refuse(w, r, errNoToken)
		return false
	}
	if d.Bound {
		if err := c.confirmUnbound(r.Context(), v); err != nil {
			c.refuse(w, r, err)
			return false
		}
	}
	old, unbound := d.MaxAge != 0 && !c.isRecent(v, d.MaxAge), d.Bound && !v.Bound
	if !old && !unbound {
		return true
	}
	if !old && c.mayBeBinding(r, v) {
		sleep(r.Context(), bindingPause)
		c.redirectToRefresh(w, r)
		return false
	}
	challenge, unmet := `Bearer error="insufficient_user_authentication"`, []error(nil)
	if old {
		challenge += fmt.Sprintf(`, max_age="%d"`, max(0, d.MaxAge/time.Second))
		unmet = append(unmet, ErrLoginNotRecent)
	}
	if unbound {
		challenge += `, acr_values="device-bound"`
		unmet = append(unmet, ErrNotBound)
	}
	w.Header().Set("WWW-Authenticate", challenge)
	c.cfg.Refuse(w, r, http.StatusUnauthorized, errors.Join(unmet...))
	return false
}

// isRecent reports whether v has logged in within maxAge. The token's own date limits what a slow local clock can hide.
func (c *Client) isRecent(v *Verified, maxAge time.Duration) bool {
	return !v.LoggedInAt.IsZero() && max(0, c.memory.now().Sub(v.LoggedInAt), v.IssuedAt.Sub(v.LoggedInAt)) <= maxAge
}

// mayBeBinding reports whether a browser may get a bound token if it loses the cookie with v's. One that cannot bind must
// not be logged out by that, so it needs a refresh cookie and a cluster. A Bearer token would come again unchanged.
func (c *Client) mayBeBinding(r *http.Request, v *Verified) bool {
	if !c.cfg.BindSessions || v.InGrace || isTransient(v.Session) || v.IssuedAt.Sub(v.LoggedInAt) >= bindingTime {
		return false
	}
	isBearer := func(header string) bool { return strings.Contains(header, v.Reveal()) }
	isOfSession := func(one credential) bool { return readUnverified(one.token) == unverified{v.User, v.Session} }
	return !slices.ContainsFunc(r.Header.Values("Authorization"), isBearer) && slices.ContainsFunc(c.exchangeableCookies(r), isOfSession)
}
