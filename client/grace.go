package client

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"time"

	"github.com/keyquorum/keyquorum/client/internal/verdicts"
	"github.com/keyquorum/keyquorum/internal/plainread"
)

// MaxGrace is the limit of Config.Grace.
const MaxGrace = time.Hour

// GraceMode says which requests the middleware may serve in grace. It has no effect without Config.Grace.
type GraceMode int

const (
	// GraceForReads is the default: GET, HEAD and OPTIONS, unless they have a method override or ask for an upgrade.
	GraceForReads GraceMode = iota
	// GraceNever is for routes that must never serve a user who may have logged out, such as those of administrators.
	GraceNever
	// GraceForAllMethods is for routes that read with other methods, as GraphQL does.
	GraceForAllMethods
)

// WithGrace returns a client whose Require, Identify and Optional serve the requests of mode in grace. It shares
// everything else with c, and is as cheap to make as that of ForTenant, which keeps the mode. Its own Close does nothing.
//
// Each guard decides for itself, so a request that passes several gets grace only if all of them allow it.
func (c *Client) WithGrace(mode GraceMode) *Client {
	view := *c
	view.isView, view.graceMode = true, mode
	return &view
}

// allowsGrace reports whether the middleware may serve a request in grace.
func (c *Client) allowsGrace(r *http.Request) bool {
	return c.memory.grace != nil && (c.graceMode == GraceForAllMethods ||
		c.graceMode == GraceForReads && plainread.Is(r.Method, r.URL.RawQuery, r.Header))
}

// verifyFor is Verify for a token of a request, which may get grace.
func (c *Client) verifyFor(ctx context.Context, r *http.Request, token string) (*Verified, error) {
	g, v := c.memory.grace, new(Verified)
	switch {
	case g == nil:
		return c.verify(ctx, token, v)
	case c.memory.lookup(token, c.audience, v):
		if g.migrating.Load() && c.peek(token) == verdicts.Earlier {
			c.cacheSoon(token)
		}
		return v, nil
	case !c.allowsGrace(r):
		return c.verify(ctx, token, v)
	case c.isLegacy(token):
		v, err := c.verifyLegacy(ctx, token, c.verifyInGrace)
		return v, c.log.record(ctx, err)
	}
	return c.verifyInGrace(ctx, token)
}

// verifyInGrace verifies an access token, and turns to the cache once it is clear that there is no cluster.
func (c *Client) verifyInGrace(ctx context.Context, token string) (*Verified, error) {
	g, v := c.memory.grace, new(Verified)
	if _, leased := c.memory.leasedTime(); leased || !g.lookup(token, c.audience, v) {
		return c.verifyAccess(ctx, token)
	}
	err := errOutage
	if o := g.outage.Load(); o.begun.Err() == nil {
		g.wakeProber()
		var fresh *Verified
		fresh, err = unless(ctx, o.begun, func(ctx context.Context) (*Verified, error) { return c.askNodes(ctx, token, v) })
		if !errors.Is(err, ErrUnavailable) {
			return fresh, err
		}
		g.awaitProbe(ctx, o)
	}
	switch inOutage := g.inOutage(); {
	case !inOutage && errors.Is(err, errOutage): // it has just ended
		return c.verifyInGrace(ctx, token)
	case !inOutage || !g.lookup(token, c.audience, v): // again, as time has passed
		return nil, err
	}
	v.InGrace = true
	return v, nil
}

// withoutBystanders removes the tokens that cannot be verified in an outage, if another one has grace and they could not
// change who the user is. Otherwise one stale cookie from another path would deny a browser all grace.
func (c *Client) withoutBystanders(all credentials) credentials {
	i := slices.IndexFunc(all, func(one credential) bool { return one.user != nil && one.user.InGrace })
	if i < 0 {
		return all
	}
	user := all[i].user.User
	return slices.DeleteFunc(all, func(one credential) bool {
		return errors.Is(one.err, ErrUnavailable) && hasTokenHeader(one.token) &&
			(readUnverified(one.token).User == user || !c.isAudienceOf(one.token))
	})
}

// countGrace counts the outcome of a guard.
func (c *Client) countGrace(r *http.Request, v *Verified, err error) {
	switch g := c.memory.grace; {
	case v != nil && v.InGrace:
		g.hits.Add(1)
	case err != nil && g.inOutage() && errors.Is(err, ErrUnavailable) && c.allowsGrace(r):
		g.misses.Add(1)
	}
}

const (
	// maxEarlyWait is how long a request with a valid token waits for a refresh.
	maxEarlyWait = 250 * time.Millisecond
	// earlyPause is the time between two early refreshes for the same cookies.
	earlyPause = 5 * time.Second
)

// refreshEarly replaces an access cookie that would expire during the grace, since a refresh needs the cluster. If it
// returns no exchange, the request goes on with v, unless the error is a *redirect, or ErrInvalidToken: the session may
// have ended.
func (c *Client) refreshEarly(r *http.Request, v *Verified, all credentials) (*Verified, *exchange, error) {
	i := slices.IndexFunc(all, func(one credential) bool { return one.user == v && !one.inHeader })
	if i < 0 || v.InGrace || !c.isDue(v) || c.memory.grace.inOutage() {
		return nil, nil, nil
	}
	cookies := slices.DeleteFunc(c.exchangeableCookies(r), func(one credential) bool {
		return readUnverified(one.token) != unverified{v.User, v.Session}
	})
	if len(cookies) > 0 && (v.Bound || c.refused.has(boundMark+cookies[0].token)) { // the verdict can precede the binding
		return nil, nil, c.promptRefresh(r, v)
	}
	// Of two cookies for one session, one may be spent. And parallel requests cannot share a result, so one of them asks.
	if len(cookies) != 1 || !c.memory.grace.refreshed.addNew(all[i].token+cookies[0].token, earlyPause) {
		return nil, nil, nil
	}
	ctx, cancel := context.WithCancel(r.Context()) // so short a deadline would count against the leader's health
	defer cancel()
	defer time.AfterFunc(maxEarlyWait, cancel).Stop()
	e := &exchange{began: time.Now(), replaces: all[i : i+1]}
	next, token, err := c.exchangeCookie(ctx, cookies[0])
	if err != nil {
		return nil, nil, err
	}
	if next.keyID() == v.keyID() { // the cluster may fail before the new token is verified into the cache
		verdict := next.verdict()
		c.memory.cache.Inherit(token.Reveal(), c.audience, &verdict, all[i].token)
	}
	e.token, next.other = token, v.other
	return next, e, nil
}

// isDue reports whether a token has less than the grace left, and at most half of its life.
func (c *Client) isDue(v *Verified) bool {
	now, leased := c.memory.leasedTime()
	if !leased {
		now = time.Now()
	}
	return v.ExpiresAt.Sub(now) < min(c.cfg.Grace, v.ExpiresAt.Sub(v.IssuedAt)/2)
}
