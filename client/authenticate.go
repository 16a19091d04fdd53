package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"

	"github.com/keyquorum/keyquorum/internal/rpcclient"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

var (
	errNoToken   = errors.New("the request has no token for this service")
	errUnclear   = errors.New("the request's credentials are ambiguous")
	errMalformed = fmt.Errorf(`%w: the Authorization header is not "Bearer TOKEN"`, errUnclear)
	errTooMany   = fmt.Errorf("%w: it has more than %d different tokens", errUnclear, maxCredentials)
	errTwoUsers  = fmt.Errorf("%w: it has valid tokens of different users", errUnclear)
)

// authenticate returns the user of a request, and whether its cookie is to be deleted.
func (c *Client) authenticate(r *http.Request) (user *Verified, staleCookie bool, err error) {
	all, err := credentialsOf(r, c.cfg.CookieName)
	if err != nil {
		return nil, false, err
	}
	ctx := r.Context()
	if _, limited := ctx.Deadline(); !limited && len(all) > 1 { // one timeout for all tokens
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, rpcclient.DefaultTimeout)
		defer cancel()
	}
	for i := range all {
		one := &all[i]
		if one.user, one.err = c.Verify(ctx, one.token); one.err != nil && !errors.Is(one.err, ErrInvalidToken) {
			return nil, false, one.err
		}
	}
	user, err = all.user()
	return user, all.staleCookie(), err
}

// user selects among verified credentials: a valid Bearer token, or else the newest valid cookie.
func (all credentials) user() (*Verified, error) {
	var best credential
	var rejected, foreign error
	for _, one := range all {
		switch {
		case one.isForeign() && !one.inHeader:
			foreign = fmt.Errorf("%w: %w", errNoToken, one.err)
		case one.err != nil:
			rejected = cmp.Or(rejected, one.err)
		case best.user == nil:
			best = one
		case one.user.User != best.user.User:
			return nil, errTwoUsers
		case !best.inHeader && one.user.IssuedAt.After(best.user.IssuedAt):
			best = one
		}
	}
	if best.user == nil {
		return nil, cmp.Or(rejected, foreign)
	}
	for _, one := range all {
		if one.user != nil && one.user.Session != best.user.Session {
			one.user.other, best.user.other = best.user.other, one.user
		}
	}
	return best.user, nil
}

// staleCookie reports whether a cookie is invalid and none is valid. A request does not say which domain and path a
// cookie has, so deleting one of two cookies could hit the valid one.
func (all credentials) staleCookie() (stale bool) {
	for _, one := range all {
		if one.inCookie && one.err == nil {
			return false
		}
		stale = stale || one.inCookie && !one.isForeign()
	}
	return stale
}

// isForeign reports whether a node found that the token is another application's.
func (c *credential) isForeign() bool {
	return errors.Is(c.err, rpcclient.Reason(v1.VerifyResponse_AUDIENCE_MISMATCH)) ||
		errors.Is(c.err, rpcclient.Reason(v1.VerifyResponse_MALFORMED)) && !hasTokenHeader(c.token)
}
