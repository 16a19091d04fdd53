package rpcclient

import (
	"context"
	"time"

	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// followedTimeout is how long the followed node has to answer Alive before any node is asked.
const followedTimeout = time.Second

// Alive returns one result for the token, or one for each watch. With a caller id it asks the followed node first, even
// if others are faster: only that node can make revocations wait for the caller.
func (c *Client) Alive(ctx context.Context, req *v1.AliveRequest) (*v1.AliveResponse, error) {
	if n := c.followed.Load(); len(req.GetCallerId()) > 0 && n != nil && n.begin(time.Now()) {
		if res, err := attempt(ctx, c, operationOf(req), n, time.Now().Add(followedTimeout), req, exchange[v1.AliveResponse]); err == nil {
			return completeAlive(req, res)
		}
	}
	res, err := call[v1.AliveResponse](ctx, c, req)
	if err != nil {
		return nil, err
	}
	return completeAlive(req, res)
}

// completeAlive returns res if it answers all of req.
func completeAlive(req *v1.AliveRequest, res *v1.AliveResponse) (*v1.AliveResponse, error) {
	results := res.GetResults()
	if len(results) != max(1, len(req.GetWatches())) ||
		req.GetToken() != "" && results[0].GetUntil() != nil && res.GetWatch() == nil {
		return nil, &Error{Op: "Alive", Message: errEmptyAnswer.Error(), kind: ErrInternal}
	}
	return res, nil
}
