package rpcclient

import (
	"context"

	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// Recover sends part of a backup. Like Init, it uses only the first of the client's addresses.
func (c *Client) Recover(ctx context.Context, req *v1.RecoverRequest) (*v1.RecoverResponse, error) {
	return call(ctx, c, operation{"Recover", repeatable, founding}, req, (*node).Recover)
}
