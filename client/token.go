package client

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/keyquorum/keyquorum/internal/rpcclient"
	"github.com/keyquorum/keyquorum/internal/secret"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// Token is a token that was issued to a user. It does not print or encode its text. With an error, Issue and Renew return an empty one: its
// Cookie changes nothing, so that a browser keeps the token that it has.
type Token struct {
	// ExpiresAt is when the token expires, by the cluster's time. Its session can end before.
	ExpiresAt time.Time

	text secret.Text
	life time.Duration
}

// Reveal returns the token's text, to be sent to the user alone. Whoever has it can act as the user.
func (t *Token) Reveal() string { return t.text.Reveal() }

// IssueOption changes the token that Issue and Renew make.
type IssueOption func(*v1.IssueRequest)

// InSession begins or continues the session with this id. Each session can be ended by itself. By default a user has one session, the
// unnamed session. Renew ignores it.
//
// The id is text of at most 256 bytes, without control characters, and no secret. Use a new one for each log-in. It can also say what a user
// would like to read in a list: rand.Text() + " Firefox on Linux".
func InSession(id string) IssueOption { return func(r *v1.IssueRequest) { r.Session = id } }

// WithTTL sets the token's lifetime, in whole seconds, rounded up. By default, and with 0, it is the cluster's
// default-ttl, 15 minutes unless changed. It can be from min-ttl to max-ttl, 1 s to 24 hours unless changed.
func WithTTL(d time.Duration) IssueOption {
	return func(r *v1.IssueRequest) {
		if r.Ttl = nil; d != 0 {
			r.Ttl = durationpb.New(d)
		}
	}
}

// KeepTTL makes Renew give the new token the lifetime of the present one, to within a second. It overrides WithTTL.
// Issue ignores it.
func KeepTTL() IssueOption { return func(r *v1.IssueRequest) { r.RenewsKeyId = keepTTLMark } }

// keepTTLMark is how KeepTTL marks a request, which has no field for it. It is never sent.
var keepTTLMark = new(string)

// Issue makes a token for a user whom the caller has authenticated. claims is a struct or a map, at most about 2 KB of
// JSON; nil for none. Anyone who has the token can read them. The cluster sets iss, sub, sid, aud, exp, nbf, iat and
// jti. They are refused in claims, except that a complete set from Claims or AllClaims is ignored.
func (c *Client) Issue(ctx context.Context, user string, claims any, options ...IssueOption) (*Token, error) {
	req, _, err := newIssueRequest(c.cfg.Audience, claims, options, nil)
	if err != nil {
		return &Token{}, explained("Issue", err)
	}
	req.User = user
	token, err := c.issue(ctx, "Issue", req)
	return token, c.log.record(ctx, err)
}

// Renew makes the next token for the session of the present one, which stays valid until it expires. It needs the
// claims again, and accepts what Claims or AllClaims has decoded. Without KeepTTL or WithTTL, the new token has the
// cluster's default lifetime. It returns ErrInvalidToken if the session has ended: a renewal cannot undo a logout.
func (c *Client) Renew(ctx context.Context, v *Verified, claims any, options ...IssueOption) (*Token, error) {
	if err := v.check(); err != nil {
		return &Token{}, err
	}
	req, keepTTL, err := newIssueRequest(c.cfg.Audience, claims, options, v)
	if err != nil {
		return &Token{}, explained("Renew", err)
	}
	req.User, req.Session, req.RenewsKeyId = v.User, v.Session, &v.keyID
	likely, other := v.ttl()
	if keepTTL {
		req.Ttl = durationpb.New(likely)
	}
	token, err := c.issue(ctx, "Renew", req)
	if e, ok := errors.AsType[*Error](err); ok && keepTTL && e.Field == "ttl" { // perhaps one second beyond a limit
		req.Ttl = durationpb.New(other)
		token, err = c.issue(ctx, "Renew", req)
	}
	return token, c.log.record(ctx, err)
}

// ttl returns the two lifetimes that the token can have been issued with. The cluster rounds iat down and exp up, which
// adds a second unless it issues on a full second. Preferring a round value keeps repeated renewals from drifting.
func (v *Verified) ttl() (likely, other time.Duration) {
	span := v.ExpiresAt.Sub(v.IssuedAt)
	shorter := max(span-time.Second, time.Second)
	if span%(10*time.Second) == 0 {
		return span, shorter
	}
	return shorter, span
}

// newIssueRequest returns a request without a user. renews is the token to renew, or nil.
func newIssueRequest(
	audience string, claims any, options []IssueOption, renews *Verified,
) (req *v1.IssueRequest, keepTTL bool, err error) {
	req = &v1.IssueRequest{}
	if audience != "" {
		req.Audience = []string{audience}
	}
	for _, option := range options {
		option(req)
	}
	if keepTTL = req.RenewsKeyId == keepTTLMark; keepTTL {
		req.RenewsKeyId = nil
	}
	if claims == nil {
		return req, keepTTL, nil
	}
	if req.Claims, err = rpcclient.Claims(claims); err != nil {
		return nil, false, err
	}
	return req, keepTTL, dropCopied(req.GetClaims().GetFields(), renews)
}

// maxCookie is how many bytes the name and the value of a cookie can have together. Browsers drop larger ones without a word.
const maxCookie = 4096

func (c *Client) issue(ctx context.Context, op string, req *v1.IssueRequest) (*Token, error) {
	res, err := c.nodes.Issue(ctx, req)
	if err != nil {
		return &Token{}, explained(op, err)
	}
	if size := len(c.cfg.CookieName) + len(res.GetToken()); size > maxCookie {
		return &Token{}, refused("claims", fmt.Sprintf("the token does not fit into a cookie, by %d bytes: issue it with fewer claims", size-maxCookie))
	}
	expires := res.GetExpiresAt().AsTime()
	return &Token{ExpiresAt: expires, text: secret.NewText(res.GetToken()), life: expires.Sub(res.GetIssuedAt().AsTime())}, nil
}
