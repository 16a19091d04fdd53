package rpcclient

import (
	"context"

	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// Status returns how the node that answers sees itself and the cluster. To ask a certain node, use a Client with its address alone
// and InOrder.
func (c *Client) Status(ctx context.Context) (*v1.StatusResponse, error) {
	return call(ctx, c, operation{"Status", repeatable, quick}, &v1.StatusRequest{}, (*node).Status)
}

// Members returns the cluster's members, as the node that answers has them.
func (c *Client) Members(ctx context.Context) (*v1.MembersResponse, error) {
	return call(ctx, c, operation{"Members", repeatable, quick}, &v1.MembersRequest{}, (*node).Members)
}

// Init founds a cluster. It asks only the first of the client's addresses: two nodes that do not see each other would found two
// clusters. It fails if the node is in a cluster already.
func (c *Client) Init(ctx context.Context, req *v1.InitRequest) (*v1.InitResponse, error) {
	return call(ctx, c, operation{"Init", onceSent, founding}, req, (*node).Init)
}

// Remove removes a member from the cluster for good.
func (c *Client) Remove(ctx context.Context, req *v1.RemoveRequest) (*v1.RemoveResponse, error) {
	return call(ctx, c, operation{"Remove", onceSent, write}, req, (*node).Remove)
}

// TransferLeadership makes the named voter the leader, or any that has caught up if none is named.
func (c *Client) TransferLeadership(ctx context.Context, req *v1.TransferLeadershipRequest) (*v1.TransferLeadershipResponse, error) {
	return call(ctx, c, operation{"TransferLeadership", onceSent, write}, req, (*node).TransferLeadership)
}

// SetTime sets the log's time back to that of the voters' clocks, after they were ahead. Sessions that began or were renewed after the
// new time end. After ErrOutcomeUnknown, Status shows whether the time was set.
func (c *Client) SetTime(ctx context.Context) (*v1.SetTimeResponse, error) {
	return call(ctx, c, operation{"SetTime", onceSent, write}, &v1.SetTimeRequest{}, (*node).SetTime)
}

// GetSettings returns the cluster's settings, as the node that answers has them.
func (c *Client) GetSettings(ctx context.Context) (*v1.GetSettingsResponse, error) {
	return call(ctx, c, operation{"GetSettings", repeatable, quick}, &v1.GetSettingsRequest{}, (*node).GetSettings)
}

// UpdateSettings changes the settings that are present, all or none. The client can always send it again. After ErrOutcomeUnknown,
// GetSettings shows whether they were changed.
func (c *Client) UpdateSettings(ctx context.Context, req *v1.UpdateSettingsRequest) (*v1.UpdateSettingsResponse, error) {
	return call(ctx, c, operation{"UpdateSettings", checked, write}, req, (*node).UpdateSettings)
}

// KeyringStatus returns the master keys, how much is sealed under each, and which members have them.
func (c *Client) KeyringStatus(ctx context.Context) (*v1.KeyringStatusResponse, error) {
	return call(ctx, c, operation{"KeyringStatus", repeatable, bulk}, &v1.KeyringStatusRequest{}, (*node).KeyringStatus)
}

// RetireMasterKey stops the use of a master key. The client can always send it again. After ErrOutcomeUnknown, KeyringStatus shows
// whether it was retired.
func (c *Client) RetireMasterKey(ctx context.Context, req *v1.RetireMasterKeyRequest) (*v1.RetireMasterKeyResponse, error) {
	return call(ctx, c, operation{"RetireMasterKey", checked, write}, req, (*node).RetireMasterKey)
}

// CreateAPIToken makes an API token, which identifies callers without a certificate. Only this answer has the token. The client does
// not send the request again. After ErrOutcomeUnknown there may be a token that nobody has; ListAPITokens shows it.
func (c *Client) CreateAPIToken(ctx context.Context, req *v1.CreateAPITokenRequest) (*v1.CreateAPITokenResponse, error) {
	return call(ctx, c, operation{"CreateAPIToken", onceSent, revocation}, req, (*node).CreateAPIToken)
}

// ListAPITokens returns the API tokens without their secrets, as the node that answers has them.
func (c *Client) ListAPITokens(ctx context.Context) (*v1.ListAPITokensResponse, error) {
	return call(ctx, c, operation{"ListAPITokens", repeatable, bulk}, &v1.ListAPITokensRequest{}, (*node).ListAPITokens)
}

// RevokeAPIToken revokes an API token. When it returns, no node does anything for that token. It returns ErrNotFound if no token has the
// id.
func (c *Client) RevokeAPIToken(ctx context.Context, req *v1.RevokeAPITokenRequest) (*v1.RevokeAPITokenResponse, error) {
	return call(ctx, c, operation{"RevokeAPIToken", onceSent, revocation}, req, (*node).RevokeAPIToken)
}
