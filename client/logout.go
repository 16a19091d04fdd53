package client

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"net/http"
	"slices"

	"github.com/keyquorum/keyquorum/internal/rpcclient"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// LogoutResult says what LogoutBrowser has ended.
type LogoutResult struct {
	// Sessions is the number of sessions that this call has ended.
	Sessions int
	// Note says why it has ended none; otherwise it is empty. It is for people: the wording can change.
	Note string
}

// LogoutBrowser ends the sessions of all of a request's tokens, and then deletes its cookies. It uses access, refresh
// and legacy cookies and Bearer tokens, also expired ones, but not those of other audiences. Do not put it behind
// Require, which would refuse the retry of a logout that has half succeeded.
//
// Once it has returned nil, nobody accepts a token of these sessions, even if an earlier call has ended them. After an
// error the browser keeps its cookies: respond with HTTPStatus, so that the user tries again. It only adds headers to w.
// It goes on if the request is canceled, but not beyond its deadline.
func (c *Client) LogoutBrowser(w http.ResponseWriter, r *http.Request) (LogoutResult, error) {
	bearers, _ := bearerTokens(r.Header.Values("Authorization"))
	tokens, tooMany := c.browserTokens(r, bearers...)
	ctx, cancel := detach(r.Context())
	defer cancel()
	result, err := c.endSessionsOf(ctx, "LogoutBrowser", tokens)
	if err := cmp.Or(err, tooMany); err != nil {
		return LogoutResult{}, err
	}
	if err := c.checkSkipped(ctx, r); err != nil { // its key would log the browser in again
		return LogoutResult{}, err
	}
	if result.Sessions > 0 {
		result.Note = ""
	} else {
		result.Note = cmp.Or(result.Note, errNoToken.Error())
	}
	forbidCaching(w.Header())
	// Another site's form has no cookies. Deleting them would hide a session that goes on.
	if len(c.cookieValues(r)) > 0 {
		c.SetCookies(w, nil)
	}
	return result, nil
}

// cookieValues returns the values of a request's access, refresh and legacy cookies.
func (c *Client) cookieValues(r *http.Request) (values []string) {
	for _, name := range []string{c.cfg.CookieName, c.refreshCookieName, c.cfg.LegacyCookie.Name} {
		for _, cookie := range r.CookiesNamed(name) {
			values = append(values, cookie.Value)
		}
	}
	return values
}

// browserTokens returns the tokens among bearers and a request's cookies, which include what a guard has just refreshed
// or adopted. If there are more than a guard would look at, it returns the first of them with errTooMany.
func (c *Client) browserTokens(r *http.Request, bearers ...string) (credentials, error) {
	var access, others credentials
	for _, text := range slices.Concat(bearers, c.cookieValues(r)) {
		switch {
		case hasTokenHeader(text) && wellFormed(text):
			access = access.with(credential{token: text})
		case isRefreshToken(text), c.isLegacy(text):
			others = others.with(credential{token: text})
		}
	}
	if max(len(access), len(others)) > maxCredentials {
		return slices.Concat(access, others), errTooMany
	}
	return slices.Concat(access, others), nil
}

// endSessionsOf ends the sessions of tokens. The result has the first note.
func (c *Client) endSessionsOf(ctx context.Context, op string, tokens credentials) (result LogoutResult, err error) {
	all := c.ending()
	for _, one := range tokens {
		all.token(one.token)
	}
	defer func() { _ = all.done(err) }()
	var ended []unverified // only a genuine token ends a session, so these names are true
	for _, one := range tokens {
		named := readUnverified(one.token)
		if named.Session != "" && slices.Contains(ended, named) {
			continue
		}
		res, err := c.endSessionOf(ctx, one.token)
		if err != nil {
			return LogoutResult{}, c.log.record(ctx, wrapError(op, err))
		}
		if res.GetSessions() > 0 {
			ended = append(ended, named)
		}
		result.Sessions += int(res.GetSessions())
		result.Note = cmp.Or(result.Note, res.GetNote())
	}
	return result, nil
}

func (c *Client) endSessionOf(ctx context.Context, token string) (*v1.RevokeResponse, error) {
	switch {
	case c.isLegacy(token):
		return c.endLegacySession(ctx, token)
	case isRefreshToken(token):
		// Only a refresh tells the token's audience. If its session has ended, the refusal waits until that is final.
		// No other failure may prevent a logout: a thief can use up the budget, a full disk stops only refreshes,
		// and a bound session goes on although it refuses the token.
		_, err := c.refresh(ctx, token)
		if refusal, ok := errors.AsType[*rpcclient.Error](err); ok && errors.Is(err, rpcclient.ErrConflict) {
			return &v1.RevokeResponse{Note: &refusal.Message}, nil
		}
	case !c.isAudienceOf(token):
		return &v1.RevokeResponse{Note: new("the token is for another audience")}, nil
	}
	res, err := c.nodes.RevokeUnproven(ctx, &v1.RevokeRequest{Token: &token})
	return unlessMalformed(res, err, "token")
}

// endLegacySession ends the session of a legacy token. Even if there is none, that stops adoption for its user.
func (c *Client) endLegacySession(ctx context.Context, token string) (*v1.RevokeResponse, error) {
	legacy, err := c.askLegacy(ctx, token)
	if errors.Is(err, ErrUnavailable) {
		return nil, err
	}
	if err != nil || legacy.User == "" {
		return &v1.RevokeResponse{Note: new("the legacy token is not valid")}, nil //nolint:nilerr // nothing is left to end
	}
	// An adoption would tell the session's id, but can be refused. So this derives the id as all nodes do.
	hash := hashLegacy(token)
	sum := sha256.Sum256([]byte("adopt\n" + c.cfg.Audience + "\n" + string(hash[:])))
	req := &v1.RevokeRequest{User: legacy.User, Session: new(hex.EncodeToString(sum[:12]))}
	ending := c.ending().request(req)
	res, err := c.nodes.Revoke(ctx, req)
	if ending.done(err) == nil && res.GetSessions() == 0 {
		res.Note = new("the legacy token has no session, and cannot get one any more")
	}
	return unlessMalformed(res, err, "user")
}

// unlessMalformed turns the refusal of a field that comes from a cookie into a note: that cookie has no session.
func unlessMalformed(res *v1.RevokeResponse, err error, field string) (*v1.RevokeResponse, error) {
	if e, ok := errors.AsType[*rpcclient.Error](err); ok && e.Field == field && errors.Is(err, rpcclient.ErrInvalidArgument) {
		return &v1.RevokeResponse{Note: new("the token is malformed")}, nil
	}
	return res, err
}

// detach returns a context with the deadline of ctx that does not end when the browser goes away: nobody would retry.
func detach(ctx context.Context) (context.Context, context.CancelFunc) {
	if deadline, ok := ctx.Deadline(); ok {
		return context.WithDeadline(context.WithoutCancel(ctx), deadline)
	}
	return context.WithoutCancel(ctx), func() {}
}

// unverified is whom a token names. Anybody can have written it.
type unverified struct {
	User    string `json:"sub"`
	Session string `json:"sid"`
}

// readUnverified reads an access token, a refresh token or a device id. For any other text, the result is empty.
func readUnverified(token string) (named unverified) {
	// After the prefix and an id, the latter two have 9 bytes, the lengths less one of both names, and the names.
	const start, head = len(refreshPrefix) + 22, 11
	if hasTokenHeader(token) {
		_ = decode(payloadOf(token), &named)
	} else if (isRefreshToken(token) || isDeviceID(token)) && len(token) > start {
		if b, _ := base64.RawURLEncoding.DecodeString(token[start:]); len(b) > head {
			if user, session, names := int(b[9])+1, int(b[10])+1, b[head:]; user+session <= len(names) {
				named = unverified{string(names[:user]), string(names[user:][:session])}
			}
		}
	}
	return named
}
