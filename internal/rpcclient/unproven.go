package rpcclient

import (
	"context"
	"strings"
	"sync"
	"time"

	"github.com/keyquorum/keyquorum/internal/secret"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// The methods in this file are for tokens that anybody can have sent. While such tokens prove genuine, they go straight
// to the node that needs them. Otherwise they are screened first, so that made-up ones take no places in the lanes, and
// do not reach the leader.

const (
	// maxTrusted is how many calls can be in progress without screening.
	maxTrusted = 32
	// distrustFor is how long all tokens are screened after one has proved worthless.
	distrustFor = time.Second
)

// trust decides which calls need no screening. It is safe for concurrent use.
type trust struct {
	mu     sync.Mutex
	active int
	// from is when tokens are trusted again.
	from time.Time
}

// admit returns the finding for a token, which passes if it is trusted. The caller reports the outcome to done.
func (t *trust) admit(ctx context.Context, c *Client, token string) (found finding, done func(worthless bool)) {
	t.mu.Lock()
	if t.active < maxTrusted && !time.Now().Before(t.from) {
		t.active++
		t.mu.Unlock()
		return v1.ScreenResponse_PASSED, func(worthless bool) { t.end(1, worthless) }
	}
	t.mu.Unlock()
	found = c.screen(ctx, token)[0]
	t.end(0, found != v1.ScreenResponse_PASSED) // at once, as the caller can have a long wait ahead
	return found, func(worthless bool) { t.end(0, worthless) }
}

func (t *trust) end(places int, worthless bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.active -= places; worthless {
		t.from = time.Now().Add(distrustFor)
	}
}

// RefreshUnproven is Refresh for a token from an anonymous request.
func (c *Client) RefreshUnproven(ctx context.Context, req *v1.RefreshRequest) (_ *v1.RefreshResponse, err error) {
	token := req.GetRefreshToken()
	if err := c.greedy.check(token); err != nil {
		return nil, err
	}
	found, done := c.writeTrust.admit(ctx, c, token)
	defer func() { done(found != v1.ScreenResponse_PASSED || isWorthless(err)) }()
	if found, err = c.settle(ctx, operationOf(req), found); err == nil { // it can be the retry of a refresh that has detected reuse
		err = refusalOf("Refresh", found)
	}
	if err != nil {
		return nil, err
	}
	res, err := c.Refresh(ctx, req)
	c.greedy.note(token, err)
	return res, err
}

// ScreenRefreshes screens several refresh tokens at once. It returns the error of Refresh for each; nil if it passes.
// Unlike Refresh, it does not wait until the end of a session is final.
func (c *Client) ScreenRefreshes(ctx context.Context, tokens []string) []error {
	refusals := make([]error, len(tokens))
	for i, found := range c.screen(ctx, tokens...) {
		refusals[i] = refusalOf("Refresh", found)
	}
	return refusals
}

func refusalOf(op string, found finding) error {
	why := "its session has ended, or is in another cluster"
	switch found {
	case v1.ScreenResponse_FORGED:
		why = "is malformed, or has a wrong signature"
	case v1.ScreenResponse_NEVER_ISSUED, v1.ScreenResponse_ENDED, v1.ScreenResponse_ENDING:
	case v1.ScreenResponse_AHEAD:
		return tokenAhead(op)
	case v1.ScreenResponse_MISSING_PROOF:
		return &Error{
			Op: op, Field: "refreshToken", kind: ErrNoProof,
			Message: "refreshToken: the session is bound to a device, and refreshes only with a proof of its key",
		}
	case v1.ScreenResponse_STALE_PROOF:
		return &Error{Op: op, Field: "proof", kind: ErrStaleProof, Message: "proof: its challenge is missing, old or used: sign the new one"}
	case v1.ScreenResponse_WRONG_PROOF:
		return &Error{Op: op, Field: "proof", kind: ErrWrongProof, Message: "proof: is malformed, or is not by the session's key"}
	default:
		return nil
	}
	return &Error{
		Op: op, Field: "refreshToken", Message: "refreshToken: " + why + ": the user has to log in again", kind: ErrConflict,
	}
}

func tokenAhead(op string) error {
	return &Error{
		Op: op, Message: "no node could tell in time whether the token is genuine: try again",
		kind: ErrUnavailable, reason: v1.Unavailable_TOKEN_AHEAD,
	}
}

// RevokeUnproven is Revoke, for a token from an anonymous request. If no node was asked to end anything, the response
// has only a note.
func (c *Client) RevokeUnproven(ctx context.Context, req *v1.RevokeRequest) (res *v1.RevokeResponse, err error) {
	if req.GetToken() == "" {
		return c.Revoke(ctx, req)
	}
	if text := secret.Unwrap(req.GetToken()); strings.HasPrefix(text, "kqd_") || strings.HasPrefix(text, proofPrefix) {
		return &v1.RevokeResponse{Note: new(noteOn(text, v1.ScreenResponse_FORGED))}, nil // screening could pass it
	}
	found, done := c.writeTrust.admit(ctx, c, req.GetToken())
	defer func() { done(found != v1.ScreenResponse_PASSED || err == nil && res.GetSessions() == 0) }()
	if found, err = c.settle(ctx, operationOf(req), found); err != nil {
		return nil, err
	}
	switch found {
	case v1.ScreenResponse_FORGED, v1.ScreenResponse_NEVER_ISSUED, v1.ScreenResponse_ENDED:
		return &v1.RevokeResponse{Note: new(noteOn(req.GetToken(), found))}, nil
	case v1.ScreenResponse_AHEAD:
		return nil, tokenAhead("Revoke")
	default:
		return c.Revoke(ctx, req)
	}
}

// noteOn says why a screened token ends no session, in a node's words.
func noteOn(token string, found finding) string {
	switch refresh := strings.HasPrefix(token, "kqr_"); {
	case found != v1.ScreenResponse_FORGED && refresh:
		return "the refresh token's session has already ended, or is in another cluster"
	case found != v1.ScreenResponse_FORGED:
		return "no session has the token's key: the session has already ended, the token is from another cluster, " +
			"or the key was rotated; in that case, revoke the newest token, or name the user and the session"
	case strings.HasPrefix(token, "kq_"):
		return `this is an API token, and it was not revoked: use "keyquorum api-token revoke"`
	case !refresh && strings.Count(token, ".") != 2:
		return "the token is malformed: send the whole token as Issue returned it, and nothing else"
	}
	return "the token is malformed, or its signature is wrong"
}

// VerifyUnproven is Verify for a token that a node could not judge without waiting.
func (c *Client) VerifyUnproven(ctx context.Context, req *v1.VerifyRequest) (res *v1.VerifyResponse, err error) {
	found, done := c.readTrust.admit(ctx, c, req.GetToken())
	defer func() { done(err == nil && !res.GetValid()) }()
	switch found {
	case v1.ScreenResponse_NEVER_ISSUED:
		return &v1.VerifyResponse{Reason: v1.VerifyResponse_KEY_NOT_FOUND}, nil
	case v1.ScreenResponse_AHEAD:
		return nil, tokenAhead("Verify")
	default:
		return c.Verify(ctx, req)
	}
}
