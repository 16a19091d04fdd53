package client

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/keyquorum/keyquorum/internal/rpcclient"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// LegacyVerifier is an application's own check of the JWTs that it signed before it used Keyquorum.
type LegacyVerifier interface {
	// VerifyLegacy checks a token's signature and expiry, and the application's deny list. An error means that the token
	// is invalid, unless ctx has ended, or it wraps ErrUnavailable, context.DeadlineExceeded or a *net.OpError. It must
	// not contain the token. Calls are concurrent.
	VerifyLegacy(ctx context.Context, token string) (LegacyToken, error)
}

// LegacyToken describes a valid legacy token, and the session that replaces it. If no session can have these values,
// the token counts as invalid, and Config.Logger gets the reason.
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
// is as that of Refresh. It returns ErrInvalidToken if the user has to log in, as when the token's claims do not fit
// into a session.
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
func (c *Client) verifyLegacy(
	ctx context.Context, token string, verifyAccess func(context.Context, string) (*Verified, error),
) (*Verified, error) {
	legacy, err := c.askLegacy(ctx, token)
	if err != nil {
		return nil, err
	}
	hash := hashLegacy(token)
	if access := c.adopted.get(hash); access != nil {
		if v, err := verifyAccess(ctx, access.Reveal()); !errors.Is(err, ErrInvalidToken) {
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
	_, network := errors.AsType[*net.OpError](err)
	switch {
	case err == nil:
	case network, errors.Is(err, ErrUnavailable), errors.Is(err, context.DeadlineExceeded), ctx.Err() != nil:
		err = &Error{kind: ErrUnavailable, cause: fmt.Errorf("VerifyLegacy: %w", err)}
	default:
		err = fmt.Errorf("%w: VerifyLegacy: %w", ErrInvalidToken, err)
	}
	return legacy, err
}

// legacyFields has the fields of errors that are about one legacy token, and not about this service or the cluster.
var legacyFields = []string{"User", "ExpiresAt", "user", "legacyExpiresAt", "claims", "ttl"}

// adopt returns ErrInvalidToken for a token that can never be adopted. Any other error would keep its user from the
// login page.
func (c *Client) adopt(ctx context.Context, hash legacyHash, legacy *LegacyToken) (*Verified, *Token, error) {
	interim := c.memory.grace.interimTable()
	res, err := c.sendAdopt(ctx, hash, legacy)
	if e, ok := errors.AsType[*Error](err); ok && slices.Contains(legacyFields, topField(e.Field)) {
		e.kind = ErrInvalidToken
		c.log.notAdopting(ctx, legacy.User, e)
	}
	if err != nil {
		return nil, nil, err
	}
	v := new(Verified)
	if err := v.set(res.GetToken(), legacy.User, res); err != nil {
		return nil, nil, err
	}
	c.coverIssued(interim, res)
	return v, newRefreshable(res), nil
}

// topField returns the first name in a path such as "claims.ids[2]".
func topField(path string) string {
	if i := strings.IndexAny(path, ".["); i >= 0 {
		return path[:i]
	}
	return path
}

func (c *Client) sendAdopt(ctx context.Context, hash legacyHash, legacy *LegacyToken) (*v1.AdoptResponse, error) {
	switch {
	case legacy.User == "":
		return nil, invalidArgument("User", "is empty in the result of VerifyLegacy: set User, or return an error")
	case legacy.ExpiresAt.IsZero():
		return nil, invalidArgument("ExpiresAt", "is zero in the result of VerifyLegacy: set it to when the session ends")
	}
	req, _, err := newIssueRequest(c.cfg.Audience, withoutRegistered(legacy.Claims), nil, nil)
	if err != nil {
		return nil, wrapError("Adopt", err)
	}
	adoption := &v1.AdoptRequest{
		User: legacy.User, LegacyHash: hash[:], LegacyExpiresAt: timestamppb.New(legacy.ExpiresAt),
		Audience: req.GetAudience(), Claims: req.GetClaims(), Ttl: unlessZero(legacy.TTL),
		Label: new(rpcclient.Label(legacy.Label)),
	}
	res, err := unlessOutage(ctx, c.memory.grace, func(ctx context.Context) (*v1.AdoptResponse, error) {
		return c.nodes.Adopt(ctx, adoption)
	})
	return res, wrapError("Adopt", err)
}

// withoutRegistered removes the registered claims before anything checks them: sub can be too large a number. It
// returns claims that are no JSON object as they are.
func withoutRegistered(claims any) any {
	var all map[string]json.RawMessage
	if text, err := json.Marshal(claims); err != nil || json.Unmarshal(text, &all) != nil {
		return claims
	}
	maps.DeleteFunc(all, func(name string, _ json.RawMessage) bool {
		return slices.Contains(registered, strings.ToLower(name))
	})
	return all
}

// legacyHash identifies a legacy token by its signed part, since a signature can have several spellings.
type legacyHash [sha256.Size]byte

func hashLegacy(token string) legacyHash {
	return sha256.Sum256([]byte(token[:strings.LastIndexByte(token, '.')]))
}
