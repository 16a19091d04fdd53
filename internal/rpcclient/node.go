package rpcclient

import (
	"slices"

	"connectrpc.com/connect"

	"github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1/keyquorumv1connect"
)

const maxAnswerBytes = 16 << 20

// node is an address with its generated clients and its health.
type node struct {
	address string
	keyquorumv1connect.TokenServiceClient
	keyquorumv1connect.SessionServiceClient
	keyquorumv1connect.LeaseServiceClient
	keyquorumv1connect.LoginServiceClient
	keyquorumv1connect.WatchServiceClient
	keyquorumv1connect.BackupServiceClient
	keyquorumv1connect.ClusterServiceClient
	keyquorumv1connect.UpgradeServiceClient
	keyquorumv1connect.RecoveryServiceClient
	keyquorumv1connect.SettingsServiceClient
	keyquorumv1connect.KeyringServiceClient
	keyquorumv1connect.AccessServiceClient
	keyquorumv1connect.AuditServiceClient
	keyquorumv1connect.InspectServiceClient
	// members is for looking up the members. It accepts short answers only.
	members keyquorumv1connect.ClusterServiceClient
	// json has only the clients for requests that oldnode.NeedsJSON selects.
	json *node
	// link is nil if the client uses no streams.
	link *link

	health
}

// The procedures that can use a stream.
var (
	verify      = streamed(keyquorumv1connect.TokenServiceVerifyProcedure, (*node).Verify)
	verifyBatch = streamed(keyquorumv1connect.TokenServiceVerifyBatchProcedure, (*node).VerifyBatch)
	issue       = streamed(keyquorumv1connect.TokenServiceIssueProcedure, (*node).Issue)
	logIn       = streamed(keyquorumv1connect.LoginServiceLoginProcedure, (*node).Login)
	refresh     = streamed(keyquorumv1connect.LoginServiceRefreshProcedure, (*node).Refresh)
	adopt       = streamed(keyquorumv1connect.LoginServiceAdoptProcedure, (*node).Adopt)
	follow      = streamed(keyquorumv1connect.LeaseServiceFollowProcedure, (*node).Follow)
	alive       = streamed(keyquorumv1connect.WatchServiceAliveProcedure, (*node).Alive)
)

// newNode returns a node. The address must come from config.parse, which checks that credentials can be sent there.
func (c *Client) newNode(address string) *node {
	asJSON := append(slices.Clip(c.options), connect.WithProtoJSON())
	n := &node{
		address:               address,
		TokenServiceClient:    keyquorumv1connect.NewTokenServiceClient(c.http, address, c.options...),
		SessionServiceClient:  keyquorumv1connect.NewSessionServiceClient(c.http, address, c.options...),
		LeaseServiceClient:    keyquorumv1connect.NewLeaseServiceClient(c.http, address, c.options...),
		LoginServiceClient:    keyquorumv1connect.NewLoginServiceClient(c.http, address, c.options...),
		WatchServiceClient:    keyquorumv1connect.NewWatchServiceClient(c.http, address, c.options...),
		BackupServiceClient:   keyquorumv1connect.NewBackupServiceClient(c.http, address, c.options...),
		ClusterServiceClient:  keyquorumv1connect.NewClusterServiceClient(c.http, address, c.options...),
		UpgradeServiceClient:  keyquorumv1connect.NewUpgradeServiceClient(c.http, address, c.options...),
		RecoveryServiceClient: keyquorumv1connect.NewRecoveryServiceClient(c.http, address, c.options...),
		SettingsServiceClient: keyquorumv1connect.NewSettingsServiceClient(c.http, address, c.options...),
		KeyringServiceClient:  keyquorumv1connect.NewKeyringServiceClient(c.http, address, c.options...),
		AccessServiceClient:   keyquorumv1connect.NewAccessServiceClient(c.http, address, c.options...),
		AuditServiceClient:    keyquorumv1connect.NewAuditServiceClient(c.http, address, c.options...),
		InspectServiceClient:  keyquorumv1connect.NewInspectServiceClient(c.http, address, c.options...),
		members: keyquorumv1connect.NewClusterServiceClient(c.http, address,
			append(slices.Clip(c.options), connect.WithReadMaxBytes(maxMembersBytes))...),
		json: &node{
			TokenServiceClient:    keyquorumv1connect.NewTokenServiceClient(c.http, address, asJSON...),
			ClusterServiceClient:  keyquorumv1connect.NewClusterServiceClient(c.http, address, asJSON...),
			SettingsServiceClient: keyquorumv1connect.NewSettingsServiceClient(c.http, address, asJSON...),
			AccessServiceClient:   keyquorumv1connect.NewAccessServiceClient(c.http, address, asJSON...),
		},
	}
	if c.streams && !c.inOrder {
		n.link = &link{client: c, node: n}
	}
	return n
}
