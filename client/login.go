package client

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/keyquorum/keyquorum/internal/secret"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// LoginOption changes the session that LoginBrowser and RestartLogin begin. A nil option changes nothing.
type LoginOption func(*loginOptions)

type loginOptions struct {
	claims            func(context.Context) (any, error)
	remember          bool
	idle, maxAge, ttl time.Duration
}

// LoginClaims sets the claims of the session's tokens, as for Issue. For claims that can change, use CheckedClaims.
func LoginClaims(claims any) LoginOption {
	return CheckedClaims(func(context.Context) (any, error) { return claims, nil })
}

// CheckedClaims takes the session's claims from read, which refuses the login by returning an error. read is called
// before the session begins, and again afterwards. If it then refuses, the session ends; if its claims differ, the
// login also starts over. So a SetClaims or RevokeUser that follows a change in your database cannot miss a login.
func CheckedClaims(read func(context.Context) (any, error)) LoginOption {
	return func(o *loginOptions) { o.claims = read }
}

// RememberMe says whether the cookies outlast the browser; by default they do. With false, they have no Max-Age. The
// choice is part of the session's id, so it holds for every refresh, by any service or gateway of release 0.2.0 or
// later. It does not change LoginLimits.
func RememberMe(remember bool) LoginOption { return func(o *loginOptions) { o.remember = remember } }

// LoginLimits limits the session as WithRefresh does. By default it lasts for the cluster's max-session.
func LoginLimits(idle, maxAge time.Duration) LoginOption {
	return func(o *loginOptions) { o.idle, o.maxAge = idle, maxAge }
}

// LoginTTL sets the lifetime of the session's access tokens, as WithTTL does.
func LoginTTL(ttl time.Duration) LoginOption { return func(o *loginOptions) { o.ttl = ttl } }

// transientPrefix begins the id of a session with RememberMe(false). Services of different releases read it.
const transientPrefix = "transient~"

func isTransient(session string) bool { return strings.HasPrefix(session, transientPrefix) }

// maxLogins is how often a login begins a session before it gives up on claims that keep changing.
const maxLogins = 3

// LoginBrowser logs a browser in as a user whom the caller has authenticated. It ends the sessions of the browser's old
// cookies as LogoutBrowser does, begins a session with a refresh token and the User-Agent as its label, and sets both
// cookies. Call it after a second factor too: SetClaims would also raise a copy of the old cookies. With
// Config.BindSessions, and unless RememberMe is false, it also offers to bind the session to the browser's device.
//
// It only adds headers to w, and none if it fails; the old sessions may then have ended. It needs no guard before it.
// Serve it behind http.CrossOriginProtection, or another site's form can replace the browser's login. The service needs
// the roles issuer and revoker.
func (c *Client) LoginBrowser(
	w http.ResponseWriter, r *http.Request, user string, options ...LoginOption,
) (*Verified, error) {
	if user == "" {
		return nil, invalidArgument("user", "must not be empty: pass the id of the user whom you have authenticated")
	}
	o := loginOptions{remember: true}
	for _, option := range options {
		if option != nil {
			option(&o)
		}
	}
	claims, err := o.readClaims(r.Context())
	if err != nil {
		return nil, err
	}
	tokens, _ := c.browserTokens(r) // too many cookies must not keep anybody from logging in
	if _, err := c.endSessionsOf(r.Context(), "LoginBrowser", tokens); err != nil {
		return nil, err
	}
	if err := c.checkSkipped(r.Context(), r); err != nil { // its key would bring the previous user back
		return nil, err
	}
	t, err := c.beginChecked(r.Context(), user, r.UserAgent(), claims, &o)
	if err != nil {
		return nil, err
	}
	c.SetCookies(w, t)
	c.offerBinding(r.Context(), w, t)
	return &Verified{
		User: user, Session: t.Session, IssuedAt: t.ExpiresAt.Add(-t.life), ExpiresAt: t.ExpiresAt,
		LoggedInAt: t.loggedInAt, Bound: t.bound, token: secret.NewRef(t.Reveal()),
	}, nil
}

// RestartLogin is for a changed password. It ends all sessions of the user, and then calls LoginBrowser. Unlike with
// LogoutOthers, no copy of this browser's cookies stays valid. The new session keeps the browser's choice of RememberMe
// unless an option sets it; pass the other options again.
//
// Ask for the old password first, or a stolen access cookie would become a new login. After an error, try again.
// It returns ErrUnavailable if the request is in grace.
func (c *Client) RestartLogin(
	w http.ResponseWriter, r *http.Request, user string, options ...LoginOption,
) (*Verified, error) {
	if v := FromContext(r.Context()); v != nil && v.InGrace { // its session may have ended
		return nil, c.ending().session(user, nil).done(errOutage)
	}
	ctx, cancel := detach(r.Context())
	defer cancel()
	if err := c.RevokeUser(ctx, user); err != nil {
		return nil, err
	}
	tokens, _ := c.browserTokens(r)
	transient := slices.ContainsFunc(tokens, func(one credential) bool {
		named := readUnverified(one.token)
		return named.User == user && isTransient(named.Session)
	})
	if v := FromContext(r.Context()); v != nil && v.User == user {
		transient = isTransient(v.Session)
	}
	return c.LoginBrowser(w, r, user, append([]LoginOption{RememberMe(!transient)}, options...)...)
}

// readClaims returns a copy of the application's claims, which later changes to its maps do not reach.
func (o *loginOptions) readClaims(ctx context.Context) (*structpb.Struct, error) {
	if o.claims == nil {
		return &structpb.Struct{}, nil
	}
	claims, err := o.claims(ctx)
	if err != nil {
		return nil, fmt.Errorf("the login is refused: %w", err)
	}
	encoded, err := encodeClaims(claims, nil)
	return &structpb.Struct{Fields: encoded.GetFields()}, wrapError("LoginBrowser", err)
}

// beginChecked begins a session whose claims were still the application's after its commit.
func (c *Client) beginChecked(
	ctx context.Context, user, label string, claims *structpb.Struct, o *loginOptions,
) (*Token, error) {
	for range maxLogins {
		var id string // the cluster's choice
		if !o.remember {
			id = transientPrefix + rand.Text()
		}
		t, err := c.Issue(ctx, user, claims.AsMap(),
			InSession(id), WithLabel(label), WithTTL(o.ttl), WithRefresh(o.idle, o.maxAge),
			loginOption(func(login *v1.LoginRequest) { login.OfferBinding = c.cfg.BindSessions && o.remember }))
		if err != nil {
			return nil, err
		}
		latest, err := o.readClaims(ctx)
		if err == nil && proto.Equal(latest, claims) {
			return t, nil
		}
		// Nobody has its tokens, but it would be in the list of devices, also if the browser has gone.
		if err := errors.Join(err, c.RevokeSession(context.WithoutCancel(ctx), user, t.Session)); err != nil {
			return nil, err
		}
		claims = latest
	}
	return nil, &Error{kind: ErrUnavailable, cause: fmt.Errorf(
		"CheckedClaims: the claims changed during %d logins in a row: leave times and random values out", maxLogins)}
}
