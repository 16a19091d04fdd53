package client

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/keyquorum/keyquorum/internal/rpcclient"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// ErrProof means that a session is bound to a device, and the call lacks a proof by its key, or has a wrong one. The
// session goes on.
var ErrProof = errors.New("the session is bound to a device, and the proof of its key is missing or wrong")

// errNoProof is for a refresh token alone. To a caller without the key, that is as good as invalid.
var errNoProof = fmt.Errorf("%w: %w", ErrInvalidToken, ErrProof)

func isAboutProof(err error) bool {
	_, stale := errors.AsType[*NonceError](err)
	return stale || errors.Is(err, ErrProof)
}

// NonceError means that a proof's nonce is missing, old or used. The session goes on: send Nonce to the device, which
// repeats the request with a new proof. RFC 9449 calls this use_dpop_nonce.
type NonceError struct {
	// Nonce lasts two minutes, or until the session's next refresh.
	Nonce string
}

// Error leaves the nonce out.
func (*NonceError) Error() string { return "the proof needs a new nonce" }

// Proof is a DPoP proof (RFC 9449), with the request that it came in.
type Proof struct {
	// JWT is the value of the header DPoP. Method and URL are those of the request, as the device has sent it.
	JWT, Method, URL string
}

// BindToKey makes Issue bind the session to an app's key, so that only RefreshWithProof can refresh it. thumbprint is
// the key's JWK SHA-256 thumbprint (RFC 7638) in base64url. It needs WithRefresh. Access tokens stay bearer tokens.
func BindToKey(thumbprint string) IssueOption {
	return loginOption(func(login *v1.LoginRequest) { login.DpopJkt = new(sendable(thumbprint)) })
}

// RefreshWithProof is Refresh for a session from BindToKey, which keeps its refresh token. For a session that is not
// bound, any JWT will do. It returns a *NonceError if the device has to sign a new nonce, as it does at first and
// after a lost response, and ErrProof if the proof is missing or wrong.
func (c *Client) RefreshWithProof(ctx context.Context, refreshToken string, p Proof) (*Token, error) {
	if !isRefreshToken(refreshToken) {
		return &Token{}, errNotRefreshToken
	}
	res, err := c.refreshBy(ctx, refreshToken, func(ctx context.Context) (*v1.RefreshResponse, error) {
		res, err := c.nodes.RefreshBoundUnproven(ctx, &v1.RefreshBoundRequest{
			Token: refreshToken, Audience: &c.cfg.Audience, Proof: p.JWT, Method: sendable(p.Method), Url: sendable(p.URL),
		})
		// Some apps always send a proof. A cluster that cannot bind lacks the call, and its screening finds a proof forged.
		if errors.Is(err, rpcclient.ErrUnimplemented) || errors.Is(err, rpcclient.ErrFailedPrecondition) ||
			errors.Is(err, rpcclient.ErrConflict) {
			plain, plainErr := c.nodes.RefreshUnproven(ctx, &v1.RefreshRequest{RefreshToken: refreshToken, Audience: &c.cfg.Audience})
			// If the session is bound, the first answer stands: this one can be from a node that has not yet seen it end.
			if !errors.Is(plainErr, rpcclient.ErrNoProof) {
				return plain, plainErr
			}
		}
		return res, err
	})
	if err != nil {
		return &Token{}, c.recordRefresh(ctx, err)
	}
	return newRefreshable(res), nil
}

func (c *Client) refreshBound(ctx context.Context, req *v1.RefreshBoundRequest) (*v1.RefreshResponse, error) {
	return c.refreshBy(ctx, req.GetToken(), func(ctx context.Context) (*v1.RefreshResponse, error) {
		return c.nodes.RefreshBoundUnproven(ctx, req)
	})
}

// sendable repairs outside input that is not UTF-8, which no request can carry. Nodes refuse the result.
func sendable(text string) string { return strings.ToValidUTF8(text, "?") }
