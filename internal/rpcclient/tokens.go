package rpcclient

import (
	"context"
	"slices"
	"time"

	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// Issue makes a token for a user whom the caller has authenticated. Claims and ParseClaims convert its claims. Every call makes
// another token, so the client can always send it again.
func (c *Client) Issue(ctx context.Context, req *v1.IssueRequest) (*v1.IssueResponse, error) {
	return call[v1.IssueResponse](ctx, c, req)
}

// Verify verifies a token. If the token is not valid, that is an answer with a reason, not an error. Consistency says how old the
// node's state can be; by default as old as the cluster's maxStaleness.
func (c *Client) Verify(ctx context.Context, req *v1.VerifyRequest) (*v1.VerifyResponse, error) {
	return call[v1.VerifyResponse](ctx, c, req)
}

// VerifyBatch verifies up to 256 tokens, and returns one result for each, in order. A result is a verdict, or an error if the node
// cannot verify that token at once: the token may be valid, so use Verify.
func (c *Client) VerifyBatch(ctx context.Context, req *v1.VerifyBatchRequest) (*v1.VerifyBatchResponse, error) {
	res, err := call[v1.VerifyBatchResponse](ctx, c, req)
	if err == nil && (len(res.GetResults()) != len(req.GetTokens()) || slices.ContainsFunc(res.GetResults(), func(r *v1.VerifyBatchResponse_Result) bool {
		return r.GetError() == "" && isEmpty(r.GetVerdict())
	})) {
		return nil, &Error{Op: "VerifyBatch", Message: errEmptyAnswer.Error(), kind: ErrInternal}
	}
	return res, err
}

// Rotate replaces the key of a session. It returns ErrNotFound if there is no such session.
func (c *Client) Rotate(ctx context.Context, req *v1.RotateRequest) (*v1.RotateResponse, error) {
	return call[v1.RotateResponse](ctx, c, req)
}

// Revoke ends one session of a user, or all. Once it has returned, no node accepts a token of them, except for verifications with
// STALE_OK. If a node is cut off, Revoke waits until that node refuses by itself. After an error the sessions may have ended, and some
// nodes may still accept their tokens. The client can always send it again: it then also ends sessions that began during the call.
func (c *Client) Revoke(ctx context.Context, req *v1.RevokeRequest) (*v1.RevokeResponse, error) {
	return call[v1.RevokeResponse](ctx, c, req)
}

// RevokeEverybody ends all sessions of all users. It returns when Revoke would.
func (c *Client) RevokeEverybody(ctx context.Context) (*v1.RevokeEverybodyResponse, error) {
	return call[v1.RevokeEverybodyResponse](ctx, c, &v1.RevokeEverybodyRequest{})
}

// Sessions returns the sessions of a user, as the node that answers has them.
func (c *Client) Sessions(ctx context.Context, req *v1.SessionsRequest) (*v1.SessionsResponse, error) {
	return call[v1.SessionsResponse](ctx, c, req)
}

// UserSessions returns the sessions of a user, with their limits and the times of their keys.
func (c *Client) UserSessions(ctx context.Context, req *v1.UserSessionsRequest) (*v1.UserSessionsResponse, error) {
	return call[v1.UserSessionsResponse](ctx, c, req)
}

// ListSessions returns one page of the sessions of all users, ordered by user and then by session, in byte order.
func (c *Client) ListSessions(ctx context.Context, req *v1.SessionServiceListRequest) (*v1.SessionServiceListResponse, error) {
	return call[v1.SessionServiceListResponse](ctx, c, req)
}

// Follow asks a node which keys have ended, for callers that cache verdicts. It prefers the node whose address is last, and returns
// the address of the node that it asked. It never retries, because one node's answer does not continue another's list.
func (c *Client) Follow(ctx context.Context, last string, req *v1.FollowRequest) (res *v1.FollowResponse, asked string, err error) {
	c.startDiscovery()
	r := c.roster.Load()
	var n *node
	if i := slices.IndexFunc(r.all, func(n *node) bool { return n.address == last }); i >= 0 && r.all[i].begin(time.Now()) {
		n = r.all[i]
	} else if n = c.pickToFollow(r); n == nil {
		return nil, "", noNode("Follow")
	}
	n.held.Add(1)
	defer n.held.Add(-1)
	if req.GetNodeId() == "" {
		n.link.await(ctx)
	}
	res, fault := attempt(ctx, c, operationOf(req), n, time.Time{}, req, exchange[v1.FollowResponse])
	if fault != nil {
		c.followed.Store(nil)
		if fault.kind == ErrUnavailable && fault.RequestID != "" {
			c.declined.Store(new(append(c.declinedNodes(), n)))
		}
		return nil, n.address, fault
	}
	c.followed.Store(n)
	c.declined.Store(nil)
	return res, n.address, nil
}

// pickToFollow asks each usable node once before it returns to those that have declined. A node that is shutting down
// grants no lease, but answers other calls until its leases have ended, so it would still be the best choice.
func (c *Client) pickToFollow(r *roster) *node {
	if avoided := c.declinedNodes(); len(avoided) > 0 {
		now := time.Now()
		unusable := slices.DeleteFunc(slices.Clone(r.all), func(n *node) bool { return n.usable(now) })
		if n := r.pick(quick, append(avoided, unusable...), true, nil); n != nil {
			return n
		}
		c.declined.Store(nil)
	}
	return r.pick(quick, nil, false, nil)
}

func (c *Client) declinedNodes() []*node {
	if nodes := c.declined.Load(); nodes != nil {
		return slices.Clone(*nodes)
	}
	return nil
}

// Goodbye returns a caller's leases to the node with the address, even if that node has failed lately. It returns the
// id of the node that responded, which behind a load balancer can be any; empty if none did. A repeated goodbye avoids
// the stream, which would reach the same node again.
func (c *Client) Goodbye(ctx context.Context, address string, callerID []byte, repeated bool) (nodeID string) {
	do := exchange[v1.FollowResponse, v1.FollowRequest]
	if repeated {
		do = request[v1.FollowResponse]
	}
	for _, n := range c.roster.Load().all {
		if n.address == address {
			req := &v1.FollowRequest{CallerId: callerID, Goodbye: true}
			res, _ := send(ctx, c, operationOf(req), n, req, do)
			return res.GetNodeId()
		}
	}
	return ""
}
