package client

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/keyquorum/keyquorum/internal/plainread"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// Only the browser can refresh a bound session. This file has what guards, logins and logouts do about that.

const (
	// Chromium refreshes in the background when it sends a cookie that has less than proactiveLife left.
	proactiveLife = 2 * time.Minute
	// briefLife is the life of a cookie that the browser is to replace at its next request.
	briefLife = 100 * time.Second
)

// redirect is the error of a request that has to come again, after a change of its access cookie.
type redirect struct{ cookie *http.Cookie }

func (*redirect) Error() string { return "the browser has to refresh its bound session" }

func isRedirect(err error) bool {
	_, ok := errors.AsType[*redirect](err)
	return ok
}

// send responds with a 307 to the request's own URL.
func (d *redirect) send(w http.ResponseWriter, r *http.Request) {
	u, err := url.ParseRequestURI(r.RequestURI) // unlike r.URL, it has what http.StripPrefix removes
	if err != nil {
		u = r.URL
	}
	own := url.URL{Path: u.Path, RawPath: u.RawPath, RawQuery: u.RawQuery, ForceQuery: u.ForceQuery}
	location := "/" + strings.TrimPrefix(own.RequestURI(), "/")
	if strings.HasPrefix(location, "//") { // it would name a host
		location = "/." + location
	}
	http.SetCookie(w, d.cookie)
	forbidCaching(w.Header())
	w.Header().Set("Location", location)
	w.WriteHeader(http.StatusTemporaryRedirect)
}

// redirectToRefresh deletes the access cookie, so that a browser with a key refreshes before it repeats the request.
func (c *Client) redirectToRefresh(w http.ResponseWriter, r *http.Request) {
	(&redirect{c.Cookie(nil)}).send(w, r)
}

// hasStaleCookieOf reports whether a request has an invalid access cookie of a refresh token's session.
func (all credentials) hasStaleCookieOf(refreshToken string) bool {
	return slices.ContainsFunc(all, func(one credential) bool {
		return one.inCookie && one.err != nil && !one.isForeign() && readUnverified(one.token) == readUnverified(refreshToken)
	})
}

var errSkipped error = &Error{kind: ErrUnavailable, cause: errors.New(
	"the browser could not refresh its bound session, which goes on: try again later")}

// checkSkipped fails if a browser says that it could not refresh a session, unless that session has ended. Such a
// request lacks its cookie, but its user is not logged out.
func (c *Client) checkSkipped(ctx context.Context, r *http.Request) error {
	var devices credentials
	for _, line := range r.Header[skippedHeader] {
		for part := range strings.FieldsFuncSeq(line, func(r rune) bool { return r == ',' || r == ';' }) {
			if id, ok := strings.CutPrefix(strings.TrimSpace(part), "session_identifier="); ok && isDeviceID(unquote(id)) {
				devices = devices.with(credential{token: unquote(id)})
			}
		}
	}
	if devices == nil {
		return nil
	}
	ctx, cancel := withDefaultTimeout(ctx)
	defer cancel()
	lives, err := c.anyLives(ctx, devices)
	if lives {
		return errSkipped
	}
	return c.log.record(ctx, err)
}

// confirmUnbound corrects v.Bound before a user is refused for it. A node that has not applied the first bound refresh
// yet accepts its token as an unbound one, and the cache keeps that verdict.
func (c *Client) confirmUnbound(ctx context.Context, v *Verified) error {
	if v.Bound || v.InGrace || v.LoggedInAt.IsZero() || v.header() == "" || c.refused.has("unbound "+v.token.Reveal()) {
		return nil
	}
	res, err := unlessOutage(ctx, c.memory.grace, func(ctx context.Context) (*v1.VerifyResponse, error) {
		return c.nodes.Verify(ctx, &v1.VerifyRequest{
			Token: v.token.Reveal(), Audience: c.cfg.Audience, OmitClaims: true, Consistency: v1.VerifyRequest_LINEARIZABLE,
		})
	})
	if v.Bound = res.GetBound(); err == nil && !v.Bound {
		c.refused.add("unbound " + v.token.Reveal())
	}
	return c.log.record(ctx, wrapError("Verify", err))
}

// promptRefresh is the early refresh of a bound session. It returns a redirect that shortens the life of the cookie,
// so the browser refreshes in the background while it repeats the request. A browser tries that only once for a cookie.
func (c *Client) promptRefresh(r *http.Request, v *Verified) error {
	token := v.token.Reveal()
	if v.ExpiresAt.Sub(c.memory.grace.basis.Load().clusterTime()) <= proactiveLife ||
		!plainread.Is(r.Method, r.URL.RawQuery, r.Header) || r.Header.Get("Origin") != "" || // CORS could refuse a redirect
		!c.memory.grace.prompted.addNew(token, c.cfg.Grace) {
		return nil
	}
	return &redirect{c.cookieFor(token, briefLife)}
}

// restoreCookie gives the access cookie of a failed refresh the life of its token again, so that it outlasts the grace.
func (c *Client) restoreCookie(w http.ResponseWriter, r *http.Request) {
	tokens := c.accessCookies(r)
	if c.memory.grace == nil || len(tokens) != 1 {
		return
	}
	var claims struct {
		Expiry int64 `json:"exp"`
	}
	_ = decode(payloadOf(tokens[0]), &claims) // what cannot be read has expired
	if left := time.Unix(claims.Expiry, 0).Sub(c.memory.grace.basis.Load().clusterTime()); left > briefLife {
		http.SetCookie(w, c.cookieFor(tokens[0], left))
	}
}

// accessCookies returns the tokens in a request's access cookies, without verifying them.
func (c *Client) accessCookies(r *http.Request) (tokens []string) {
	for _, cookie := range r.CookiesNamed(c.cfg.CookieName) {
		if hasTokenHeader(cookie.Value) && wellFormed(cookie.Value) {
			tokens = append(tokens, cookie.Value)
		}
	}
	return tokens
}

// cookieFor returns the access cookie with a token that the browser already has.
func (c *Client) cookieFor(token string, life time.Duration) *http.Cookie {
	cookie := c.Cookie(nil) //nolint:gosec // G124: Cookie sets the attributes
	cookie.Value, cookie.MaxAge = token, int(life.Seconds())
	return cookie
}
