package rpcclient

import (
	"context"

	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// CreateBackup returns a backup without sessions. It has every change that was acknowledged before the call.
func (c *Client) CreateBackup(ctx context.Context) (*v1.CreateBackupResponse, error) {
	return call(ctx, c, operation{"CreateBackup", repeatable, bulk}, &v1.CreateBackupRequest{}, (*node).CreateBackup)
}
