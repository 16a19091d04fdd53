package client

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/keyquorum/keyquorum/client/internal/verdicts"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
	"github.com/keyquorum/keyquorum/internal/secret"
	"github.com/keyquorum/keyquorum/internal/strictjson"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// Verified is a user whose token was valid when it was verified. Renew and Logout accept only a Verified that comes
// from Verify or from the middleware.
type Verified struct {
	User string
	// Session is the id of the session; empty for the unnamed session.
	Session string
	// IssuedAt and ExpiresAt are those of the token.
	IssuedAt, ExpiresAt time.Time
	// LoggedInAt is when the session began, in whole seconds. Neither a refresh nor SetClaims changes it. It is zero for
	// a session that cannot refresh or was adopted, and if a node of release 0.1.0 has verified the token.
	LoggedInAt time.Time `json:",omitzero"`
	// Bound means that the session refreshes only with a signature by its device's key. A browser's first token can
	// lack it, as the browser binds the session after the login.
	Bound bool `json:",omitempty"`
	// InGrace means that the middleware accepted the token during an outage, without a lease: see Config.Grace. It was
	// valid before the outage, but its session may have ended since. Verify never sets it.
	InGrace bool

	// token is empty if the application built the struct itself. From FakeUser, it has only a payload.
	token secret.Ref
	// other links the user's other sessions for which the same request had valid tokens.
	other *Verified
}

// check refuses a user that Verify has not returned.
func (v *Verified) check() error {
	if v == nil || v.header() == "" {
		return invalidArgument("verified", "it is nil, fake, or not from this package: use the result of Verify or FromContext")
	}
	return nil
}

func (v *Verified) header() string {
	header, _, _ := strings.Cut(v.token.Reveal(), ".")
	return header
}

func (v *Verified) verdict() verdicts.Verdict {
	return verdicts.Verdict{
		User: v.User, Session: v.Session, IssuedAt: v.IssuedAt, ExpiresAt: v.ExpiresAt, LoggedInAt: v.LoggedInAt, Bound: v.Bound,
	}
}

// setCached makes v, which is not in grace, the user of a token with a cached verdict.
func (v *Verified) setCached(token string, k *verdicts.Verdict) {
	v.User, v.Session, v.IssuedAt, v.ExpiresAt = k.User, k.Session, k.IssuedAt, k.ExpiresAt
	v.LoggedInAt, v.Bound, v.token = k.LoggedInAt, k.Bound, secret.NewRef(token)
}

func (v *Verified) payload() string { return payloadOf(v.token.Reveal()) }

func payloadOf(token string) string {
	_, rest, _ := strings.Cut(token, ".")
	payload, _, _ := strings.Cut(rest, ".")
	return payload
}

// keyID returns the id of the key that has signed the token.
func (v *Verified) keyID() string { return keyIDOf(v.token.Reveal()) }

func keyIDOf(token string) string {
	encoded, _, _ := strings.Cut(token, ".")
	var header struct {
		KeyID string `json:"kid"`
	}
	_ = decode(encoded, &header) // no key has the empty id
	return header.KeyID
}

// decode decodes a part of a token.
func decode(part string, into any) error {
	text, err := base64.RawURLEncoding.DecodeString(part)
	if err != nil {
		return err
	}
	return json.Unmarshal(text, into)
}

// Verify verifies a token. It returns ErrInvalidToken if the token is not valid, and ErrUnavailable if the cluster cannot tell right now.
// A token that was verified before is usually found in the client's cache, in less than a microsecond. The cache is safe: once a call
// that ends the token's session has returned, the token is refused here too.
//
// The result refers to token and does not copy it. Clone a string whose bytes will be reused, as those of fasthttp are.
//
// With Config.Legacy it also accepts legacy tokens. The result then describes an access token of their session.
func (c *Client) Verify(ctx context.Context, token string) (*Verified, error) {
	return c.verify(ctx, token, new(Verified)) // inlined, so that new allocates only if the caller keeps the result
}

// verify sets v, and returns it if the token is valid.
func (c *Client) verify(ctx context.Context, token string, v *Verified) (*Verified, error) {
	if c.memory.lookup(token, c.audience, v) {
		return v, nil
	}
	if c.isLegacy(token) {
		v, err := c.verifyLegacy(ctx, token, c.verifyAccess)
		return v, c.log.record(ctx, err)
	}
	return c.askNodes(ctx, token, v)
}

// verifyAccess is Verify without Config.Legacy.
func (c *Client) verifyAccess(ctx context.Context, token string) (*Verified, error) {
	v := new(Verified)
	if c.memory.lookup(token, c.audience, v) {
		return v, nil
	}
	return c.askNodes(ctx, token, v)
}

func (c *Client) askNodes(ctx context.Context, token string, v *Verified) (*Verified, error) {
	if !wellFormed(token) {
		return nil, invalid(v1.VerifyResponse_MALFORMED)
	}
	interim := c.memory.grace.interimTable()
	res, err := unlessOutage(ctx, c.memory.grace, func(ctx context.Context) (*v1.VerifyResponse, error) {
		return c.batcher.verify(ctx, token, c.cfg.Audience)
	})
	switch {
	case err != nil:
		return nil, c.log.record(ctx, wrapError("Verify", err))
	case !res.GetValid():
		c.noteRefusal(token, res.GetReason())
		return nil, invalid(res.GetReason())
	}
	if err := v.set(token, res.GetUser(), res); err != nil {
		return nil, c.log.record(ctx, err)
	}
	c.memory.store(v, c.audience, res.GetKeyId(), res.GetKept())
	if c.memory.grace.answered(); c.memory.grace != nil && !c.memory.covers(v, c.audience) {
		c.memory.grace.keepInterim(interim, token, c.audience, new(v.verdict()), res.GetKeyId())
		c.cacheSoon(token)
	}
	return v, nil
}

// description is a node's response about a valid token.
type description interface {
	GetSession() string
	GetKeyId() string
	GetIssuedAt() *timestamppb.Timestamp
	GetExpiresAt() *timestamppb.Timestamp
}

// loginOf returns what a response says about the login of its session. Those of Issue and Adopt say nothing.
func loginOf(res any) (at time.Time, bound bool) {
	if res, ok := res.(interface {
		GetLoggedInAt() *timestamppb.Timestamp
		GetBound() bool
	}); ok {
		return timeOf(res.GetLoggedInAt()), res.GetBound()
	}
	return time.Time{}, false
}

// set makes v the user of a valid token.
func (v *Verified) set(token, user string, res description) error {
	*v = Verified{
		User: user, Session: res.GetSession(), token: secret.NewRef(token),
		IssuedAt: res.GetIssuedAt().AsTime(), ExpiresAt: res.GetExpiresAt().AsTime(),
	}
	v.LoggedInAt, v.Bound = loginOf(res)
	if !v.matchesToken() || res.GetKeyId() == "" {
		cause := errors.New("the response describes another token: check whether a proxy mixes up responses")
		return &Error{kind: ErrUnavailable, cause: cause}
	}
	return nil
}

// matchesToken reports whether the token's claims name v's user and session.
func (v *Verified) matchesToken() bool {
	text, err := base64.RawURLEncoding.AppendDecode(make([]byte, 0, 512), []byte(v.payload()))
	if err != nil {
		return false
	}
	var user, session string
	claims := strictjson.New(string(text), maxToken) // as nodes read it, which also limit its depth
	ok := claims.Object(func(name string) (ok bool) {
		switch name {
		case "sub":
			user, ok = claims.String()
		case "sid":
			session, ok = claims.String()
		default:
			_, ok = claims.Value()
		}
		return ok
	})
	return ok && claims.End() && user == v.User && session == v.Session
}

// link makes Logout of v end the session of other too.
func (v *Verified) link(other *Verified) {
	if other != nil && other.Session != v.Session {
		other.other, v.other = v.other, other
	}
}

// invalid returns ErrInvalidToken with the node's reason.
func invalid(reason v1.VerifyResponse_Reason) error {
	return fmt.Errorf("%w: %w", ErrInvalidToken, rpcclient.Reason(reason))
}

// maxToken is the greatest length of a token in bytes. No cluster issues a longer one.
const maxToken = 8 << 10

// wellFormed reports whether token has the form of a JWT: three parts of base64url, and not too long.
func wellFormed(token string) bool {
	if len(token) > maxToken || strings.Count(token, ".") != 2 {
		return false
	}
	for i := range len(token) {
		if !inToken[token[i]] {
			return false
		}
	}
	return true
}

// inToken marks the bytes that a token may contain. On random text, a table is several times faster than comparisons.
var inToken = func() (in [256]bool) {
	for b := range in {
		in[b] = consistsOf(string(rune(b)), "-_.")
	}
	return in
}()
