package client

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/keyquorum/keyquorum/internal/rpcclient"
	"github.com/keyquorum/keyquorum/internal/secret"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// Token is an access token, perhaps with a refresh token. Printing or encoding it reveals neither. A call that fails
// returns an empty Token, whose cookies change nothing, so that a browser keeps the tokens that it has.
type Token struct {
	// ExpiresAt is when the access token expires, by the cluster's time. Its session can end before.
	ExpiresAt time.Time
	// Session is the id of the session; empty for the unnamed session.
	Session string `json:",omitempty"`

	text, refresh     secret.Text
	life, sessionLife time.Duration
	// challenge is what a browser signs to register its key; empty unless the login offers binding.
	challenge secret.Text
	// refreshable means that the session has refresh tokens, even if refresh is empty.
	refreshable bool
	// loggedInAt and bound are as in Verified.
	loggedInAt time.Time
	bound      bool
}

// issued is a response with an access token.
type issued interface {
	GetToken() string
	GetIssuedAt() *timestamppb.Timestamp
	GetExpiresAt() *timestamppb.Timestamp
}

func newToken(res issued, session string) *Token {
	expires := res.GetExpiresAt().AsTime()
	life := expires.Sub(res.GetIssuedAt().AsTime())
	return &Token{ExpiresAt: expires, Session: session, text: secret.NewText(res.GetToken()), life: life}
}

// Reveal returns the token's text. Send it only to the user: whoever has it can act as the user.
func (t *Token) Reveal() string { return t.text.Reveal() }

// Lifetime returns how long the access token is valid from when it was issued. It needs no correct clock.
func (t *Token) Lifetime() time.Duration { return t.life }

// RevealRefresh returns the refresh token. Send it to only one device. It is empty if the session has none, or if the
// device should keep the one that it has.
func (t *Token) RevealRefresh() string { return t.refresh.Reveal() }

// IssueOption changes the token that Issue and Renew make. A nil option changes nothing.
type IssueOption func(*v1.IssueRequest)

// InSession begins or continues the session with this id, which can then be ended on its own. Without this option, all
// of a user's tokens belong to one unnamed session. Renew ignores it.
//
// The id has at most 256 bytes and no control characters. It is not a secret. Use a new one for each login.
// Ids that begin with "transient~" are those of RememberMe(false).
func InSession(id string) IssueOption { return func(r *v1.IssueRequest) { r.Session = id } }

// WithTTL sets the token's lifetime, in whole seconds, rounded up. By default, and with 0, it is the cluster's
// default-ttl, 15 minutes unless changed. It can be from min-ttl to max-ttl, 1 s to 24 hours unless changed.
func WithTTL(d time.Duration) IssueOption { return func(r *v1.IssueRequest) { r.Ttl = unlessZero(d) } }

// unlessZero rounds d up to milliseconds, which is all that nodes accept.
func unlessZero(d time.Duration) *durationpb.Duration {
	if d == 0 {
		return nil
	}
	if d > 0 {
		d = max(d, (d + time.Millisecond - 1).Truncate(time.Millisecond)) // the sum can overflow
	}
	return durationpb.New(d)
}

// WithLabel describes the session in the list of Sessions, as in "Firefox on Linux". Any text will do, such as a
// User-Agent: control characters become spaces, bytes that are not UTF-8 are read as Latin-1, and the result is cut to
// 256 bytes. The label is not in the token. Without this option, a session keeps its label.
func WithLabel(label string) IssueOption {
	return func(r *v1.IssueRequest) { r.Label = new(rpcclient.Label(label)) }
}

// KeepTTL makes Renew give the new token the lifetime of the present one, to within a second. It overrides WithTTL.
// Issue ignores it.
func KeepTTL() IssueOption { return func(r *v1.IssueRequest) { r.RenewsKeyId = keepTTLMark } }

// keepTTLMark is how KeepTTL marks a request, which has no field for it. It is never sent.
var keepTTLMark = new(string)

// Issue makes a token for a user whom the caller has authenticated. claims is a struct or a map, at most about 2 KB of
// JSON; nil of any type for none. Anyone who has the token can read them. The cluster sets iss, sub, sid, aud, exp,
// nbf, iat and jti. They are refused in claims, unless they are empty, or a complete set from Claims or AllClaims.
func (c *Client) Issue(ctx context.Context, user string, claims any, options ...IssueOption) (*Token, error) {
	if cause := c.nodes.IssueBacklog(); cause != nil { // refuse cheaply, to leave processor time for other calls
		err := &Error{kind: ErrUnavailable, cause: cause}
		c.log.outage(ctx, err)
		return &Token{}, err
	}
	return c.issueTo(ctx, user, claims, options)
}

func (c *Client) issueTo(ctx context.Context, user string, claims any, options []IssueOption) (*Token, error) {
	req, _, err := newIssueRequest(c.cfg.Audience, claims, options, nil)
	if err != nil {
		return &Token{}, wrapError("Issue", err)
	}
	req.User = user
	if login := asLogin(req); login != nil {
		token, err := c.login(ctx, login)
		return token, c.log.record(ctx, err)
	}
	token, err := c.issue(ctx, "Issue", req)
	return token, c.log.record(ctx, err)
}

// Renew makes the next token for the session of the present one, which stays valid until it expires. It needs the
// claims again, and accepts what Claims or AllClaims has decoded. Without KeepTTL or WithTTL, the new token has the
// cluster's default lifetime. It returns ErrInvalidToken if the session has ended: a renewal cannot undo a logout.
func (c *Client) Renew(ctx context.Context, v *Verified, claims any, options ...IssueOption) (*Token, error) {
	if err := c.checkRenewable(v); err != nil {
		return &Token{}, err
	}
	req, keepTTL, err := newIssueRequest(c.cfg.Audience, claims, options, v)
	if err != nil {
		return &Token{}, wrapError("Renew", err)
	}
	if asLogin(req) != nil {
		return &Token{}, invalidArgument("options", "a renewal cannot add a refresh token: pass WithRefresh to Issue")
	}
	req.User, req.Session, req.RenewsKeyId = v.User, v.Session, new(v.keyID())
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
		if option != nil {
			option(req)
		}
	}
	if keepTTL = req.RenewsKeyId == keepTTLMark; keepTTL {
		req.RenewsKeyId = nil
	}
	if login := carriedBy(req); login != nil && login.DpopJkt != nil && login.GetMax() == nil {
		return nil, false, invalidArgument("options", "BindToKey needs a refresh token: pass it to Issue with WithRefresh")
	}
	req.Claims, err = encodeClaims(claims, renews)
	return req, keepTTL, err
}

// maxCookie limits the bytes in a cookie's name and value together. Browsers silently drop larger cookies.
const maxCookie = 4096

func (c *Client) issue(ctx context.Context, op string, req *v1.IssueRequest) (*Token, error) {
	interim := c.memory.grace.interimTable()
	res, err := c.nodes.Issue(ctx, req)
	if err != nil {
		return &Token{}, wrapError(op, err)
	}
	c.coverIssued(interim, res)
	return c.checkCookieSize(newToken(res, req.GetSession()))
}

// checkCookieSize returns t, or an error if it does not fit into a cookie.
func (c *Client) checkCookieSize(t *Token) (*Token, error) {
	if excess := len(c.cfg.CookieName) + len(t.Reveal()) - maxCookie; excess > 0 {
		why := fmt.Sprintf("the token does not fit into a cookie, by %d bytes: issue it with fewer claims", excess)
		return &Token{}, invalidArgument("claims", why)
	}
	return t, nil
}
