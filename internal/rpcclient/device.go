package rpcclient

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"strconv"
	"strings"
	"time"

	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

const (
	// maxProof is the longest proof that nodes accept, and maxHandle is above the longest refresh token or device id.
	maxProof, maxHandle = 6 << 10, 1 << 10
	// challengeTime is how long nodes accept a challenge.
	challengeTime = 2 * time.Minute
	// proofPrefix begins an item of a ScreenRequest that has a proof.
	proofPrefix = "proof "
)

// Register stores a browser's key.
func (c *Client) Register(ctx context.Context, req *v1.RegisterRequest) (*v1.RegisterResponse, error) {
	return callForOffer[v1.RegisterResponse](ctx, c, c.timeout, req)
}

// Challenge returns a text for a device to sign.
func (c *Client) Challenge(ctx context.Context, req *v1.ChallengeRequest) (*v1.ChallengeResponse, error) {
	return call[v1.ChallengeResponse](ctx, c, req)
}

// RefreshBound exchanges a proof for an access token.
func (c *Client) RefreshBound(ctx context.Context, req *v1.RefreshBoundRequest) (*v1.RefreshBoundResponse, error) {
	return callForOffer[v1.RefreshBoundResponse](ctx, c, c.timeout, req)
}

// RegisterUnproven is Register for an anonymous request.
func (c *Client) RegisterUnproven(ctx context.Context, req *v1.RegisterRequest) (_ *v1.RegisterResponse, err error) {
	if !isPlainText(req.GetProof(), maxProof) {
		return nil, refusalOf("Register", v1.ScreenResponse_WRONG_PROOF)
	}
	found, done := c.writeTrust.admit(ctx, c, withProof("", req.GetProof()))
	defer func() { done(isWorthless(err)) }()
	if err := refusalOf("Register", found); err != nil {
		return nil, err
	}
	return c.Register(ctx, req)
}

// ChallengeUnproven is Challenge for an anonymous request.
func (c *Client) ChallengeUnproven(ctx context.Context, req *v1.ChallengeRequest) (_ *v1.ChallengeResponse, err error) {
	if !isPlainText(req.GetToken(), maxHandle) {
		return nil, refusalOf("Challenge", v1.ScreenResponse_FORGED)
	}
	found, done := c.readTrust.admit(ctx, c, req.GetToken())
	defer func() { done(isWorthless(err)) }()
	if err := refusalOf("Challenge", found); err != nil && !errors.Is(err, ErrNoProof) {
		return nil, err
	}
	return c.Challenge(ctx, req)
}

// RefreshBoundUnproven is RefreshBound for an anonymous request.
func (c *Client) RefreshBoundUnproven(ctx context.Context, req *v1.RefreshBoundRequest) (_ *v1.RefreshResponse, err error) {
	const op = "RefreshBound"
	switch {
	case !isPlainText(req.GetToken(), maxHandle):
		return nil, refusalOf(op, v1.ScreenResponse_FORGED)
	case !isPlainText(req.GetProof(), maxProof):
		return nil, refusalOf(op, v1.ScreenResponse_WRONG_PROOF)
	}
	// A thief cannot cause the pause of a bound session, as only good proofs count against its budget.
	if err := c.greedy.check(req.GetToken()); err != nil {
		return nil, err
	}
	both := withProof(req.GetToken(), req.GetProof())
	var found finding
	if looksStale(req.GetProof()) { // honest devices begin with such a proof, so it must not end the trust in others
		found = c.screen(ctx, both)[0]
	} else {
		var done func(bool)
		found, done = c.writeTrust.admit(ctx, c, both)
		defer func() { done(isWorthless(err)) }()
	}
	if found, err = c.settle(ctx, operationOf(req), found); err == nil {
		err = refusalOf(op, found)
	}
	if refusal, ok := errors.AsType[*Error](err); ok && found == v1.ScreenResponse_STALE_PROOF {
		next, err := c.Challenge(ctx, &v1.ChallengeRequest{Token: req.GetToken()})
		if err != nil {
			return nil, err
		}
		refusal.Challenge = next.GetChallenge()
	}
	if err != nil {
		return nil, err
	}
	res, err := c.RefreshBound(ctx, req)
	c.greedy.note(req.GetToken(), err)
	return res.GetTokens(), err
}

// withProof returns the item of a ScreenRequest for a proof.
func withProof(token, proof string) string { return proofPrefix + token + " " + proof }

// isWorthless reports whether a call has failed because of its token or its proof.
func isWorthless(err error) bool {
	return errors.Is(err, ErrConflict) || errors.Is(err, ErrNoProof) || errors.Is(err, ErrStaleProof) || errors.Is(err, ErrWrongProof)
}

// isPlainText reports whether text is visible ASCII, and neither empty nor too long. No other text can be screened.
func isPlainText(text string, most int) bool {
	return text != "" && len(text) <= most && !strings.ContainsFunc(text, func(r rune) bool { return r <= ' ' || r > '~' })
}

// looksStale reports whether a proof has no challenge, or an old one by this machine's clock. Only nodes can tell.
func looksStale(proof string) bool {
	_, payload, _ := strings.Cut(proof, ".")
	payload, _, _ = strings.Cut(payload, ".")
	text, _ := base64.RawURLEncoding.DecodeString(payload)
	var claims struct {
		ID    string `json:"jti"`
		Nonce string `json:"nonce"`
	}
	_ = json.Unmarshal(text, &claims) // a malformed proof has no challenge
	if claims.Nonce != "" {
		claims.ID = claims.Nonce
	}
	seconds, _, _ := strings.Cut(claims.ID, ".")
	made, _ := strconv.ParseInt(seconds, 10, 64)
	return time.Since(time.Unix(made, 0)) > challengeTime
}
