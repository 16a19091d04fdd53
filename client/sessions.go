package client

import (
	"context"
	"time"

	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// Session is a log-in of a user, such as one device.
type Session struct {
	// ID is what InSession got; empty for the unnamed session.
	ID string
	// StartedAt is when the session began, RenewedAt when its newest token was issued, and ExpiresAt when its last token expires.
	StartedAt, RenewedAt, ExpiresAt time.Time
}

// Sessions returns the sessions of a user that have valid tokens, at most 1000, ordered by ID. They can be those of other services too.
func (c *Client) Sessions(ctx context.Context, user string) ([]Session, error) {
	res, err := c.nodes.Sessions(ctx, &v1.SessionsRequest{User: user})
	if err != nil {
		return nil, c.log.record(ctx, explained("Sessions", err))
	}
	all := make([]Session, len(res.GetSessions()))
	for i, s := range res.GetSessions() {
		all[i] = Session{s.GetSession(), s.GetStartedAt().AsTime(), s.GetRenewedAt().AsTime(), s.GetExpiresAt().AsTime()}
	}
	return all, nil
}

// Logout ends the session of a verified token, also the unnamed one. Once it has returned nil, nobody accepts a token of that
// session. That is usually at once; for some seconds after a node has crashed or was cut off, it takes up to 10 s. After an error the session
// may have ended or not: say so, and try again.
//
// If v comes from a request with valid tokens of several sessions, all of them end: the browser would stay logged in.
func (c *Client) Logout(ctx context.Context, v *Verified) error {
	if err := v.check(); err != nil {
		return err
	}
	if v.other != nil {
		if err := c.Logout(ctx, v.other); err != nil {
			return err
		}
	}
	if v.Session != "" {
		return c.RevokeSession(ctx, v.User, v.Session)
	}
	return c.revoke(ctx, "Logout", &v1.RevokeRequest{User: v.User, Unnamed: true})
}

// RevokeSession ends one session of a user, as Logout does. An empty id is refused. It is no error if there is no such session.
func (c *Client) RevokeSession(ctx context.Context, user, id string) error {
	if id == "" {
		return refused("id", "must not be empty: Logout ends the unnamed session, and RevokeUser all sessions")
	}
	return c.revoke(ctx, "RevokeSession", &v1.RevokeRequest{User: user, Session: &id})
}

// RevokeUser ends all sessions of a user, as Logout does.
func (c *Client) RevokeUser(ctx context.Context, user string) error {
	return c.revoke(ctx, "RevokeUser", &v1.RevokeRequest{User: user})
}

func (c *Client) revoke(ctx context.Context, op string, req *v1.RevokeRequest) error {
	_, err := c.nodes.Revoke(ctx, req)
	return c.log.record(ctx, explained(op, err))
}
