package client

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// LegacyVerifier is an application's own check of the JWTs that it signed before it used Keyquorum.
type LegacyVerifier interface {
	// VerifyLegacy checks a token's signature and expiry, and the application's deny list. An error means that the token
	// is invalid, unless it wraps ErrUnavailable or ctx has ended. It must not contain the token. Calls are concurrent.
	VerifyLegacy(ctx context.Context, token string) (LegacyToken, error)
}

// LegacyToken describes a valid legacy token, and the session that replaces it.
type LegacyToken struct {
	User string
	// ExpiresAt is required. The session ends by then.
	ExpiresAt time.Time
	// Claims are as for Issue. Registered claims, such as sub and exp, are left out.
	Claims any
	// TTL and Label are as for WithTTL and WithLabel.
	TTL   time.Duration
	Label string
}

// LegacyCookie identifies the cookie with a legacy token. Browsers delete it only if Domain and Path are those that it
// was set with; by default this host and "/".
type LegacyCookie struct{ Name, Domain, Path string }

func (l LegacyCookie) deletion() *http.Cookie {
	return &http.Cookie{
		Name: l.Name, Domain: l.Domain, Path: cmp.Or(l.Path, "/"),
		MaxAge: -1, HttpOnly: true, Secure: true, SameSite: http.SameSiteLaxMode,
	}
}

func (c *Config) checkLegacy() error {
	switch err := c.LegacyCookie.deletion().Valid(); {
	case c.LegacyCookie == LegacyCookie{}:
	case err != nil:
		return fmt.Errorf("LegacyCookie: %w", err)
	case c.Legacy == nil:
		return errors.New("LegacyCookie: set Legacy too, or remove both")
	case c.NoRefresh:
		return errors.New("LegacyCookie: it is exchanged for a refresh cookie, so remove NoRefresh")
	}
	return nil
}

// deleteLegacyCookie puts the deletion first, so that it cannot hit a new cookie with the same name.
func (c *Client) deleteLegacyCookie(w http.ResponseWriter) {
	if c.cfg.LegacyCookie.Name != "" {
		w.Header()["Set-Cookie"] = slices.Insert(w.Header()["Set-Cookie"], 0, c.cfg.LegacyCookie.deletion().String())
	}
}

// isLegacy reports whether a token is for Config.Legacy to judge. Unlike a cluster's tokens, it can be padded.
func (c *Client) isLegacy(token string) bool {
	return c.cfg.Legacy != nil && len(token) <= maxToken && strings.Count(token, ".") == 2 && !hasTokenHeader(token)
}

// Adopt exchanges a legacy token, which Config.Legacy must accept, for a session with a refresh token. The middleware
// does this for cookies; call it for devices that store their tokens themselves. It is safe to retry, and the result
// is as that of Refresh. It returns ErrInvalidToken if the user has to log in.
func (c *Client) Adopt(ctx context.Context, legacyToken string) (*Token, error) {
	if c.cfg.Legacy == nil {
		return &Token{}, &Error{cause: errors.New("set Config.Legacy to adopt tokens")}
	}
	_, token, err := c.adoptUser(ctx, legacyToken)
	return cmp.Or(token, &Token{}), c.log.record(ctx, err)
}

func (c *Client) adoptUser(ctx context.Context, token string) (*Verified, *Token, error) {
	legacy, err := c.askLegacy(ctx, token)
	if err != nil {
		return nil, nil, err
	}
	return c.adopt(ctx, hashLegacy(token), &legacy)
}

// verifyLegacy is for callers that keep sending their legacy token. The client holds an access token for each of them,
// so a logout is as final as for any token, and a write is needed only when that access token has expired.
func (c *Client) verifyLegacy(ctx context.Context, token string) (*Verified, error) {
	legacy, err := c.askLegacy(ctx, token)
	if err != nil {
		return nil, err
	}
	hash := hashLegacy(token)
	if access := c.adopted.get(hash); access != nil {
		if v, err := c.verifyAccess(ctx, access.Reveal()); !errors.Is(err, ErrInvalidToken) {
			return v, err
		}
	}
	v, access, err := c.adopt(ctx, hash, &legacy)
	c.adopted.put(hash, access)
	return v, err
}

// askLegacy runs the application's check.
func (c *Client) askLegacy(ctx context.Context, token string) (LegacyToken, error) {
	if !c.isLegacy(token) {
		return LegacyToken{}, invalid(v1.VerifyResponse_MALFORMED)
	}
	legacy, err := c.cfg.Legacy.VerifyLegacy(ctx, token)
	switch {
	case err != nil && (errors.Is(err, ErrUnavailable) || ctx.Err() != nil):
		err = &Error{kind: ErrUnavailable, cause: fmt.Errorf("VerifyLegacy: %w", err)}
	case err != nil:
		err = fmt.Errorf("%w: VerifyLegacy: %w", ErrInvalidToken, err)
	case legacy.User == "" || legacy.ExpiresAt.IsZero():
		err = &Error{cause: errors.New("VerifyLegacy: set User and ExpiresAt in the result, or return an error")}
	}
	return legacy, err
}

func (c *Client) adopt(ctx context.Context, hash legacyHash, legacy *LegacyToken) (*Verified, *Token, error) {
	req, _, err := newIssueRequest(c.cfg.Audience, legacy.Claims, nil, nil)
	if err != nil {
		return nil, nil, wrapError("Adopt", err)
	}
	for name := range req.GetClaims().GetFields() {
		if slices.Contains(registered, strings.ToLower(name)) {
			delete(req.GetClaims().GetFields(), name)
		}
	}
	res, err := c.nodes.Adopt(ctx, &v1.AdoptRequest{
		User: legacy.User, LegacyHash: hash[:], LegacyExpiresAt: timestamppb.New(legacy.ExpiresAt),
		Audience: req.GetAudience(), Claims: req.GetClaims(), Ttl: unlessZero(legacy.TTL), Label: &legacy.Label,
	})
	if err != nil {
		return nil, nil, wrapError("Adopt", err)
	}
	v := new(Verified)
	if err := v.set(res.GetToken(), legacy.User, res); err != nil {
		return nil, nil, err
	}
	return v, newRefreshable(res), nil
}

// legacyHash identifies a legacy token by its signed part, since a signature can have several spellings.
type legacyHash [sha256.Size]byte

func hashLegacy(token string) legacyHash {
	return sha256.Sum256([]byte(token[:strings.LastIndexByte(token, '.')]))
}
