package rpcclient

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/keyquorum/keyquorum/internal/rpcspec"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// claimsPerUser limits the concurrent calls of SetClaims for one user.
const claimsPerUser = 8

// MaxCookieDelay is how long after a refresh its refresh cookie may be sent. Sent later, it could overwrite a newer
// cookie, and would then look like a stolen copy. Leaving it out does no harm.
const MaxCookieDelay = 100 * time.Second

// maxOfferTime limits a call that can return a refresh token, with all its attempts, even if its caller
// allows more. A refresh whose round trip from the device takes over 150 s can look like the reuse of a spent token, and most
// of that time is left to the application.
const maxOfferTime = 30 * time.Second

// callForOffer is call for an RPC that can return a refresh token. The timeout applies if ctx has no deadline.
//
// Browsers do not retry, and a burst at many clients exceeds the nodes' limits until the lanes have adapted. So a call
// that busy nodes refuse returns to the head of its queue. The lane, not the retry budget, limits the load of that.
func callForOffer[Res, Req any](ctx context.Context, c *Client, timeout time.Duration, req *Req) (*Res, error) {
	ctx, cancel := withOfferTime(ctx, timeout)
	defer cancel()
	op, begun, again := operationOf(req).as(login), time.Now(), withPrecedence(ctx)
	deadline, _ := ctx.Deadline()
	res, err := callAs[Res](ctx, c, op, req)
	for !c.inOrder && c.lanes[login].worthResending(err, begun, deadline) && pause(ctx, jitter(backOff), nil) {
		res, err = callAs[Res](again, c, op, req)
	}
	return res, err
}

// namedLogins is the row of Login for requests that name their session. A failed attempt can have ended a session, so a
// later refusal must not tell the caller that nothing was changed.
var namedLogins = func() *rpcspec.RPC {
	row := *rpcspec.Of(new(v1.LoginRequest))
	row.Resend = rpcspec.Idempotent
	return &row
}()

func withOfferTime(ctx context.Context, timeout time.Duration) (context.Context, context.CancelFunc) {
	if _, isSet := ctx.Deadline(); isSet || timeout <= 0 {
		timeout = maxOfferTime
	}
	return context.WithTimeout(ctx, min(timeout, maxOfferTime))
}

// Login begins a session that can refresh. All attempts have one request id, which is random unless req has one.
func (c *Client) Login(ctx context.Context, req *v1.LoginRequest) (*v1.LoginResponse, error) {
	req = proto.CloneOf(req)
	if req.GetRequestId() == "" {
		req.RequestId = rand.Text()
	}
	if req.DpopJkt != nil && req.GetSession() == "" { // so that a second login can replace one whose response is lost
		req.Session = rand.Text()
	}
	if req.GetSession() == "" {
		return callForOffer[v1.LoginResponse](ctx, c, c.revocationTimeout, req)
	}
	ctx, cancel := withOfferTime(ctx, c.revocationTimeout)
	defer cancel()
	return c.loginInOrder(ctx, req)
}

// loginInOrder is Login for a session with a name. An attempt that arrives late must not replace the session of a newer
// login. So the first one may replace nothing, and an order number is taken only if there is a session to replace.
func (c *Client) loginInOrder(ctx context.Context, req *v1.LoginRequest) (*v1.LoginResponse, error) {
	op := operation{namedLogins, namedLogin}
	var unknown error // it outranks later errors, as in combine
	for order := uint64(0); ; {
		req = proto.CloneOf(req) // an abandoned attempt can still be reading it
		req.Order = new(order)
		if order != 0 && req.DpopJkt != nil { // nodes refuse to repeat such a login
			req.RequestId = rand.Text()
		}
		res, err := callAs[v1.LoginResponse](ctx, c, op, req)
		if err == nil {
			return res, nil
		}
		if errors.Is(err, ErrOutcomeUnknown) {
			unknown = err
		}
		if hasConflict(err) {
			order, err = orderFor(ctx, c, op, c.NextForLogin)
		}
		if err != nil {
			return nil, cmp.Or(unknown, err)
		}
	}
}

// hasConflict reports whether any attempt of a call has failed with ErrConflict.
func hasConflict(err error) bool {
	e, ok := errors.AsType[*Error](err)
	return ok && (e.kind == ErrConflict || slices.ContainsFunc(e.Others, func(e *Error) bool { return e.kind == ErrConflict }))
}

// Refresh exchanges a refresh token. It returns ErrConflict if the user has to log in again.
func (c *Client) Refresh(ctx context.Context, req *v1.RefreshRequest) (*v1.RefreshResponse, error) {
	return callForOffer[v1.RefreshResponse](ctx, c, c.timeout, req)
}

// RevokeOthers ends all sessions of a user but one. It returns when Revoke would.
func (c *Client) RevokeOthers(ctx context.Context, req *v1.RevokeOthersRequest) (*v1.RevokeOthersResponse, error) {
	return call[v1.RevokeOthersResponse](ctx, c, req)
}

// SetClaims replaces the claims of sessions that can refresh. It returns when Revoke would.
func (c *Client) SetClaims(ctx context.Context, req *v1.SetClaimsRequest) (*v1.SetClaimsResponse, error) {
	op := operationOf(req)
	ctx, cancel := c.within(ctx, op)
	defer cancel()
	done, err := c.claimsTurns.Take(ctx, req.GetUser())
	if err != nil {
		return nil, notAdmitted(op.Name, err)
	}
	defer done()
	return callInOrder[v1.SetClaimsResponse](ctx, c, req, func(req *v1.SetClaimsRequest, n uint64) { req.Order = n })
}

// Adopt begins a session for a verified legacy token. It returns ErrConflict if the user has to log in.
func (c *Client) Adopt(ctx context.Context, req *v1.AdoptRequest) (*v1.AdoptResponse, error) {
	return callForOffer[v1.AdoptResponse](ctx, c, c.timeout, req)
}
