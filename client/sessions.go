package client

import (
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// Session is one login of a user, usually on one device.
type Session struct {
	// ID is the id that was passed to InSession; empty for the unnamed session.
	ID string
	// StartedAt is when the session began, RenewedAt when its newest token was issued, and ExpiresAt when its last token expires.
	// ExpiresAt is zero for a dormant session, which has only its refresh token. Verified.LoggedInAt, if known, is
	// StartedAt in whole seconds.
	StartedAt, RenewedAt, ExpiresAt time.Time
	// Label is the text that was passed to WithLabel.
	Label string `json:",omitempty"`
	// RefreshExpiresAt is when the session ends unless it is refreshed; zero if it has no refresh token.
	RefreshExpiresAt time.Time `json:",omitzero"`
	// Bound means that the session refreshes only with a signature by its device's key.
	Bound bool `json:",omitempty"`
}

// Sessions returns the sessions of a user that have valid access or refresh tokens, at most 1000, ordered by ID.
// They can be those of other services too.
func (c *Client) Sessions(ctx context.Context, user string) ([]Session, error) {
	res, err := c.nodes.Sessions(ctx, &v1.SessionsRequest{User: user})
	if err != nil {
		return nil, c.log.record(ctx, wrapError("Sessions", err))
	}
	all := make([]Session, len(res.GetSessions()))
	for i, s := range res.GetSessions() {
		all[i] = Session{
			ID: s.GetSession(), Label: s.GetLabel(), StartedAt: timeOf(s.GetStartedAt()),
			RenewedAt: timeOf(s.GetRenewedAt()), ExpiresAt: timeOf(s.GetExpiresAt()),
			RefreshExpiresAt: timeOf(s.GetRefreshExpiresAt()), Bound: s.GetBinding() == v1.Session_BOUND,
		}
	}
	return all, nil
}

// Device is a session in a user's list of devices.
type Device struct {
	Session
	// Current marks the session of the user who asks.
	Current bool
}

// Devices returns the Sessions of v's user: the current one, and then the most recently renewed first. To end one, pass
// its ID to RevokeSession; LogoutOthers ends all but the current one, including the unnamed session, whose ID is empty.
// The service needs the role viewer.
func (c *Client) Devices(ctx context.Context, v *Verified) ([]Device, error) {
	if v == nil {
		return nil, invalidArgument("verified", "it is nil: use the result of FromContext behind Require")
	}
	sessions, err := c.Sessions(ctx, v.User)
	if err != nil {
		return nil, err
	}
	slices.SortStableFunc(sessions, func(a, b Session) int { return b.RenewedAt.Compare(a.RenewedAt) })
	devices := make([]Device, 0, len(sessions))
	for _, s := range sessions {
		if s.ID == v.Session {
			devices = slices.Insert(devices, 0, Device{Session: s, Current: true})
		} else {
			devices = append(devices, Device{Session: s})
		}
	}
	return devices, nil
}

func timeOf(t *timestamppb.Timestamp) time.Time {
	if t == nil {
		return time.Time{}
	}
	return t.AsTime()
}

// Logout ends the session of a verified token, even the unnamed session. Once it has returned nil, no node or client
// accepts a token of that session. It usually returns at once, but can take up to 10 s just after a node has crashed or
// was cut off. After an error, the session may or may not have ended: tell the user, and try again.
//
// If v comes from a request with valid tokens of several sessions, all of them end: the browser would stay logged in.
func (c *Client) Logout(ctx context.Context, v *Verified) error {
	if err := v.check(); err != nil {
		return err
	}
	if v.other != nil {
		own := c.ending().session(v.User, &v.Session)
		if err := c.Logout(ctx, v.other); err != nil {
			return own.done(err)
		}
		defer own.done(nil) //nolint:errcheck // the call below has a bar of its own
	}
	if v.Session != "" {
		return c.RevokeSession(ctx, v.User, v.Session)
	}
	return c.revoke(ctx, "Logout", &v1.RevokeRequest{User: v.User, Unnamed: true})
}

// LogoutOthers ends all sessions of the user except that of v, as Logout does. That includes the unnamed session, and
// those of other services. A copy of v's own tokens stays valid: after a change of password, call RestartLogin.
// It returns ErrUnavailable if v is in grace.
func (c *Client) LogoutOthers(ctx context.Context, v *Verified) error {
	if err := v.check(); err != nil {
		return err
	}
	kept := v.Session
	others := c.ending().sessionsOf(v.User, func(session string) bool { return session != kept })
	if v.InGrace { // its own session may have ended
		return others.done(errOutage)
	}
	_, err := c.nodes.RevokeOthers(ctx, &v1.RevokeOthersRequest{User: v.User, KeepSession: &v.Session})
	return c.log.record(ctx, wrapError("LogoutOthers", others.done(err)))
}

// RevokeToken ends the session of an access token or a refresh token, as Logout does. For a legacy token, use Logout or
// RevokeUser.
//
// Any token ends a session that can refresh, even an expired one. Another session ends only while it has the token's
// key, which is deleted once all tokens of that key have expired. So an expired token may leave a session active that
// was renewed since: pass the newest token, or use RevokeSession.
//
// It returns nil even if no session has ended, for that reason, or because the token is invalid or its session is gone.
// Config.Logger then gets a warning that says why.
func (c *Client) RevokeToken(ctx context.Context, token string) error {
	return c.revoke(ctx, "RevokeToken", &v1.RevokeRequest{Token: &token})
}

// RevokeSession ends one session of a user, as Logout does. An empty id is refused. It is no error if there is no such session.
func (c *Client) RevokeSession(ctx context.Context, user, id string) error {
	if id == "" {
		return invalidArgument("id", "must not be empty: Logout ends the unnamed session, and RevokeUser all sessions")
	}
	return c.revoke(ctx, "RevokeSession", &v1.RevokeRequest{User: user, Session: &id})
}

// RevokeUser ends all sessions of a user, as Logout does.
func (c *Client) RevokeUser(ctx context.Context, user string) error {
	return c.revoke(ctx, "RevokeUser", &v1.RevokeRequest{User: user})
}

func (c *Client) revoke(ctx context.Context, op string, req *v1.RevokeRequest) error {
	ending := c.ending().request(req)
	res, err := c.nodes.RevokeUnproven(ctx, req)
	c.log.nothingEnded(ctx, op, req, res.GetNote())
	return c.log.record(ctx, wrapError(op, ending.done(err)))
}
