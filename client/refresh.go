package client

import (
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
	// An IssueRequest has no fields for the limits, so it carries them as unknown fields. It is never sent with them.
	limits, _ := proto.Marshal(&v1.LoginRequest{Idle: durationpb.New(idle), Max: durationpb.New(maxAge)}) // cannot fail
	return func(r *v1.IssueRequest) { r.ProtoReflect().SetUnknown(limits) }
}

// asLogin converts a request that WithRefresh has changed. It returns nil for any other.
func asLogin(req *v1.IssueRequest) *v1.LoginRequest {
	carried := req.ProtoReflect().GetUnknown()
	if len(carried) == 0 {
		return nil
	}
	var limits v1.LoginRequest
	if proto.Unmarshal(carried, &limits) != nil || limits.GetMax() == nil {
		return nil
	}
	return &v1.LoginRequest{
		User: req.GetUser(), Session: req.GetSession(), Label: req.Label,
		Ttl: req.GetTtl(), Audience: req.GetAudience(), Claims: req.GetClaims(),
		Idle: unlessZero(limits.GetIdle().AsDuration()), Max: unlessZero(limits.GetMax().AsDuration()),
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
	return c.checkCookieSize(newRefreshable(res))
}

// Refresh exchanges a refresh token for an access token. The middleware does this for cookies; call it for devices that
// store their tokens themselves. If the result's RevealRefresh is not empty, it must replace the device's refresh token
// at once; otherwise the device keeps the one that it has. Never give one result to two requests.
//
// It is safe to retry. It returns ErrInvalidToken if the token is forged or for another audience, if its session has
// ended, or if it was reused, which ends the session. It returns ErrUnavailable if the session or its user has
// exceeded the cluster's refreshes-per-minute. The service needs the role refresher or issuer.
func (c *Client) Refresh(ctx context.Context, refreshToken string) (*Token, error) {
	res, err := c.refresh(ctx, refreshToken)
	if err != nil {
		return &Token{}, c.recordRefresh(ctx, err)
	}
	return newRefreshable(res), nil
}

// recordRefresh is failureLog.record, except that one user's budget is no outage. The leader logs that, with the name.
func (c *Client) recordRefresh(ctx context.Context, err error) error {
	if rpcclient.IsOverBudget(err) {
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
	interim := c.memory.grace.interimTable()
	res, err := unlessOutage(ctx, c.memory.grace, func(ctx context.Context) (*v1.RefreshResponse, error) {
		return c.nodes.RefreshUnproven(ctx, &v1.RefreshRequest{RefreshToken: token, Audience: &c.cfg.Audience})
	})
	if err == nil {
		c.coverIssued(interim, res)
	} else if errors.Is(err, rpcclient.ErrConflict) { // the session has ended, which a client without a lease may not know
		_ = c.ending().token(token).done(nil)
	}
	return res, wrapError("Refresh", err)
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
