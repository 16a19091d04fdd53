package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/keyquorum/keyquorum/internal/rpcclient"
	"github.com/keyquorum/keyquorum/internal/secret"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// WithRefresh makes Issue begin a session with a refresh token, which outlasts its access tokens. Deliver both tokens
// with SetCookies; the middleware then refreshes them. The session has a random id, unless InSession names one, which
// replaces a session with that id. Renew refuses this option, and such sessions.
//
// The session ends when it was not refreshed for idle, and at the latest maxAge after the login. idle is at least twice
// the token's lifetime, or 0 for no limit. A maxAge of 0 is the cluster's max-session, 30 days unless changed.
func WithRefresh(idle, maxAge time.Duration) IssueOption {
	return loginOption(func(login *v1.LoginRequest) { login.Idle, login.Max = durationpb.New(idle), durationpb.New(maxAge) })
}

// loginOption returns an option for fields that only a LoginRequest has. The IssueRequest carries them as unknown
// fields, and is never sent with them.
func loginOption(set func(*v1.LoginRequest)) IssueOption {
	return func(r *v1.IssueRequest) {
		login := cmp.Or(carriedBy(r), &v1.LoginRequest{})
		set(login)
		fields, _ := proto.Marshal(login) // the options' texts are UTF-8
		r.ProtoReflect().SetUnknown(fields)
	}
}

// carriedBy returns what loginOption has set; nil if there is nothing.
func carriedBy(req *v1.IssueRequest) *v1.LoginRequest {
	fields := req.ProtoReflect().GetUnknown()
	if len(fields) == 0 {
		return nil
	}
	var login v1.LoginRequest
	if proto.Unmarshal(fields, &login) != nil {
		return nil
	}
	return &login
}

// asLogin converts a request that WithRefresh has changed. It returns nil for any other.
func asLogin(req *v1.IssueRequest) *v1.LoginRequest {
	limits := carriedBy(req)
	if limits.GetMax() == nil {
		return nil
	}
	return &v1.LoginRequest{
		User: req.GetUser(), Session: req.GetSession(), Label: req.Label,
		Ttl: req.GetTtl(), Audience: req.GetAudience(), Claims: req.GetClaims(),
		Idle: unlessZero(limits.GetIdle().AsDuration()), Max: unlessZero(limits.GetMax().AsDuration()),
		OfferBinding: limits.GetOfferBinding(), DpopJkt: limits.DpopJkt,
	}
}

func (c *Client) login(ctx context.Context, req *v1.LoginRequest) (*Token, error) {
	replacing := c.ending()
	if req.GetSession() != "" {
		replacing.session(req.GetUser(), new(req.GetSession()))
	}
	interim := c.memory.grace.interimTable()
	res, err := c.nodes.Login(ctx, req)
	if replacing.successor = res.GetToken(); replacing.done(err) != nil {
		return &Token{}, wrapError("Issue", err)
	}
	c.coverIssued(interim, res)
	t := newRefreshable(res)
	if t.challenge = secret.NewText(res.GetBindingChallenge()); req.GetOfferBinding() && t.challenge.Empty() {
		c.log.notBinding(ctx, res.GetWarnings())
	}
	return c.checkCookieSize(t)
}

// Refresh exchanges a refresh token for an access token. The middleware does this for cookies; call it for devices that
// store their tokens themselves. If the result's RevealRefresh is not empty, it must replace the device's refresh token
// at once; otherwise the device keeps the one that it has. Never give one result to two requests.
//
// It is safe to retry. It returns ErrInvalidToken if the token is forged or for another audience, if its session has
// ended, or if it was reused, which ends the session. It returns ErrUnavailable if the session or its user has
// exceeded the cluster's refreshes-per-minute. The service needs the role refresher or issuer.
//
// For a session that is bound to a device, the error is both ErrProof and ErrInvalidToken, and the session goes on.
func (c *Client) Refresh(ctx context.Context, refreshToken string) (*Token, error) {
	res, err := c.refresh(ctx, refreshToken)
	if err != nil {
		return &Token{}, c.recordRefresh(ctx, err)
	}
	return newRefreshable(res), nil
}

// recordRefresh is failureLog.record, except for what is about one user. The leader logs a spent budget, with the name.
func (c *Client) recordRefresh(ctx context.Context, err error) error {
	if rpcclient.IsOverBudget(err) || isAboutProof(err) {
		return err
	}
	return c.log.record(ctx, err)
}

const refreshPrefix = "kqr_"

var errNotRefreshToken = fmt.Errorf("%w: a refresh token is %s followed by base64url, and at most %d bytes long",
	ErrInvalidToken, refreshPrefix, maxCookie)

func isRefreshToken(s string) bool {
	return strings.HasPrefix(s, refreshPrefix) && len(s) <= maxCookie && consistsOf(s, "-_")
}

func (c *Client) refresh(ctx context.Context, token string) (*v1.RefreshResponse, error) {
	if !isRefreshToken(token) {
		return nil, errNotRefreshToken
	}
	return c.refreshBy(ctx, token, func(ctx context.Context) (*v1.RefreshResponse, error) {
		return c.nodes.RefreshUnproven(ctx, &v1.RefreshRequest{RefreshToken: token, Audience: &c.cfg.Audience})
	})
}

// refreshBy makes a call that refreshes the session of a token, and tells grace the result.
func (c *Client) refreshBy(
	ctx context.Context, token string, call func(context.Context) (*v1.RefreshResponse, error),
) (*v1.RefreshResponse, error) {
	interim := c.memory.grace.interimTable()
	res, err := unlessOutage(ctx, c.memory.grace, call)
	if err == nil {
		c.coverIssued(interim, res)
	}
	c.noteEnd(token, err)
	return res, wrapError("Refresh", err)
}

// noteEnd takes a token's session out of grace if err says that it has ended. A client without a lease may not know.
func (c *Client) noteEnd(token string, err error) {
	if errors.Is(err, rpcclient.ErrConflict) {
		_ = c.ending().token(token).done(nil)
	}
}

// refreshable is a response of Login, Refresh or Adopt.
type refreshable interface {
	issued
	GetSession() string
	GetRefreshToken() string
	GetSessionExpiresAt() *timestamppb.Timestamp
}

func newRefreshable(res refreshable) *Token {
	t := newToken(res, res.GetSession())
	t.refreshable, t.refresh = true, secret.NewText(res.GetRefreshToken())
	t.sessionLife = res.GetSessionExpiresAt().AsTime().Sub(res.GetIssuedAt().AsTime())
	t.loggedInAt, t.bound = loginOf(res)
	return t
}
