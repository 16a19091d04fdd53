package rpcclient

import (
	"context"

	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// Upgrade switches the cluster to the newest format of its members. It can always be repeated.
func (c *Client) Upgrade(ctx context.Context) (*v1.UpgradeResponse, error) {
	return call(ctx, c, operation{"Upgrade", checked, write}, &v1.UpgradeRequest{}, (*node).Upgrade)
}
