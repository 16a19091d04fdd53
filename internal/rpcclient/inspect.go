package rpcclient

import (
	"context"

	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// Activity returns the counters of the node that answers.
func (c *Client) Activity(ctx context.Context) (*v1.ActivityResponse, error) {
	return call(ctx, c, operation{"Activity", repeatable, bulk}, &v1.ActivityRequest{}, (*node).Activity)
}

// UserSessions returns the sessions of a user, with their limits and the times of their keys.
func (c *Client) UserSessions(ctx context.Context, req *v1.UserSessionsRequest) (*v1.UserSessionsResponse, error) {
	return call(ctx, c, operation{"UserSessions", repeatable, bulk}, req, (*node).UserSessions)
}
