package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/keyquorum/keyquorum/internal/rpcclient"
)

// exchange has the tokens that the middleware got for a refresh cookie or a legacy cookie.
type exchange struct {
	token   *Token
	adopted bool
	// replaces has the request's access tokens that token replaces.
	replaces credentials
	// began is a time just before the request to the cluster.
	began time.Time
}

// exchangeCookies authenticates a request whose access token failed with reason. If no cookie helps, the error wraps
// only reason, and ErrProof for a bound session: an invalid refresh cookie is never deleted, so it must not lock a guest
// out. If an invalid cookie among access keeps the browser from refreshing its bound session, it is a *redirect.
func (c *Client) exchangeCookies(r *http.Request, access credentials, reason error) (*Verified, *exchange, error) {
	all := c.exchangeableCookies(r)
	switch {
	case len(all) == 0:
		return nil, nil, reason
	case len(all) > maxCredentials:
		return nil, nil, errTooMany
	}
	ctx, cancel := withDefaultTimeout(r.Context())
	defer cancel()
	var user *Verified
	var refused, again error
	e := &exchange{began: time.Now()}
	c.screenCookies(ctx, all)
	for _, one := range all {
		legacy := !isRefreshToken(one.token)
		if legacy && user != nil && !e.adopted {
			break
		}
		switch v, token, err := c.exchangeCookie(ctx, one); {
		case errors.Is(err, ErrProof) && access.hasStaleCookieOf(one.token):
			again = &redirect{c.Cookie(nil)}
		case errors.Is(err, ErrProof):
			reason, refused = fmt.Errorf("%w: %w", reason, ErrProof), cmp.Or(refused, err)
		case errors.Is(err, ErrInvalidToken):
			refused = cmp.Or(refused, err)
		case err != nil:
			return nil, nil, c.recordRefresh(ctx, err)
		case user == nil:
			user, e.token, e.adopted = v, token, legacy
		case v.User != user.User:
			return nil, nil, errTwoUsers
		default:
			user.link(v)
		}
	}
	switch {
	case user != nil:
		e.replaces = access
		return user, e, nil
	case again != nil:
		return nil, nil, again
	}
	return nil, nil, fmt.Errorf("%w; a cookie was not exchanged: %s", reason, refused.Error())
}

// screenCookies checks several refresh cookies in one call, and sets err in those that are not worth a refresh. A
// browser can have stale ones, from other paths and domains, beside the one that works.
func (c *Client) screenCookies(ctx context.Context, all credentials) {
	var tokens []string
	var cookies []*credential
	for i, one := range all {
		if isRefreshToken(one.token) && !c.refused.has(one.token) && !c.refused.has(boundMark+one.token) {
			tokens, cookies = append(tokens, one.token), append(cookies, &all[i])
		}
	}
	if len(tokens) > 1 && !c.memory.grace.inOutage() {
		for i, err := range c.nodes.ScreenRefreshes(ctx, tokens) {
			cookies[i].err = wrapError("Refresh", err)
		}
	}
}

var errJustRefused = fmt.Errorf("%w: the cluster refused it within the last minute", ErrInvalidToken)

// boundMark comes before a refresh token in the refusals if its session goes on, but needs a proof.
const boundMark = "bound "

// exchangeCookie exchanges a refresh token or a legacy token.
func (c *Client) exchangeCookie(ctx context.Context, cookie credential) (v *Verified, t *Token, err error) {
	token := cookie.token
	switch {
	case cookie.err != nil:
		err = cookie.err
	case c.refused.has(token):
		return nil, nil, errJustRefused
	case c.refused.has(boundMark + token):
		return nil, nil, errNoProof
	case isRefreshToken(token):
		v, t, err = c.refreshUser(ctx, token)
	default:
		v, t, err = c.adoptUser(ctx, token)
	}
	if errors.Is(err, rpcclient.ErrConflict) {
		c.refused.add(token)
	} else if errors.Is(err, ErrProof) {
		c.refused.add(boundMark + token)
	}
	return v, t, err
}

// exchangeableCookies returns the refresh tokens in a request's cookies, and then the legacy tokens.
func (c *Client) exchangeableCookies(r *http.Request) (all credentials) {
	for _, cookie := range r.CookiesNamed(c.refreshCookieName) {
		if !c.cfg.NoRefresh && isRefreshToken(cookie.Value) {
			all = all.with(credential{token: cookie.Value, inCookie: true})
		}
	}
	for _, cookie := range r.CookiesNamed(c.cfg.LegacyCookie.Name) {
		if c.isLegacy(cookie.Value) {
			all = all.with(credential{token: cookie.Value, inCookie: true})
		}
	}
	return all
}

// refreshUser exchanges a refresh cookie. If this service or its cluster cannot refresh, the cookie counts as invalid:
// a service that only verifies must not fail because another one on its host uses refresh tokens.
func (c *Client) refreshUser(ctx context.Context, token string) (*Verified, *Token, error) {
	res, err := c.refresh(ctx, token)
	switch {
	case rpcclient.IsFromElsewhere(err): // a load balancer's 403 or 404 is an outage
		return nil, nil, err
	case errors.Is(err, rpcclient.ErrPermissionDenied), errors.Is(err, rpcclient.ErrUnimplemented),
		errors.Is(err, rpcclient.ErrFailedPrecondition), errors.Is(err, rpcclient.ErrInvalidArgument):
		c.log.notRefreshing(err)
		return nil, nil, fmt.Errorf("%w: %w", ErrInvalidToken, err)
	case err != nil:
		return nil, nil, err
	}
	// The refresh is the verification. Another one could fail after a concurrent SetClaims, and look like a logout.
	v := new(Verified)
	err = v.set(res.GetToken(), res.GetUser(), res)
	return v, newRefreshable(res), err
}

// withAccessCookie returns a copy of a request's header with token in place of the invalid access cookies. So neither
// an inner guard nor a service behind a reverse proxy has to refresh again.
func (c *Client) withAccessCookie(header http.Header, token *Token, old credentials) http.Header {
	pairs := []string{c.cfg.CookieName + "=" + token.Reveal()}
	for _, line := range header.Values("Cookie") {
		for pair := range strings.SplitSeq(line, ";") {
			pair = strings.TrimSpace(pair)
			value, ours := strings.CutPrefix(pair, c.cfg.CookieName+"=")
			isStale := func(one credential) bool { return one.token == strings.Trim(value, `"`) && !one.isForeign() }
			if pair != "" && (!ours || !slices.ContainsFunc(old, isStale)) {
				pairs = append(pairs, pair)
			}
		}
	}
	header = header.Clone()
	header.Set("Cookie", strings.Join(pairs, "; "))
	return header
}
