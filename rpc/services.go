// Package rpc serves the API of a node: protos, validation, access, limits, request ids, forwarding to the leader, and the mapping
// from errors to codes. The interface of each service is generated from its proto (rpc/gen/…connect). A package under node/
// implements it.
package rpc

import (
	"net/http"

	"connectrpc.com/connect"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/identity"
	"github.com/keyquorum/keyquorum/rpc/gen/keyquorum/peer/v1/peerv1connect"
	"github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1/keyquorumv1connect"
)

// Services are the implementations of all services. They get only valid requests.
type Services struct {
	Tokens   keyquorumv1connect.TokenServiceHandler
	Sessions keyquorumv1connect.SessionServiceHandler
	Leases   keyquorumv1connect.LeaseServiceHandler
	Cluster  keyquorumv1connect.ClusterServiceHandler
	Recovery keyquorumv1connect.RecoveryServiceHandler // optional
	Settings keyquorumv1connect.SettingsServiceHandler
	Keyring  keyquorumv1connect.KeyringServiceHandler
	Access   keyquorumv1connect.AccessServiceHandler
	Audit    keyquorumv1connect.AuditServiceHandler
	// Watches is optional.
	Watches keyquorumv1connect.WatchServiceHandler
	// Inspect is optional.
	Inspect keyquorumv1connect.InspectServiceHandler
	// Backup is optional.
	Backup keyquorumv1connect.BackupServiceHandler
	// Upgrade is not served if it is nil.
	Upgrade keyquorumv1connect.UpgradeServiceHandler
	// Logins is not served if it is nil.
	Logins keyquorumv1connect.LoginServiceHandler

	// The services that the nodes of a cluster call at each other.
	Clock      peerv1connect.ClockServiceHandler
	Freshness  peerv1connect.FreshnessServiceHandler
	Membership peerv1connect.MembershipServiceHandler
	PeerAudit  peerv1connect.AuditServiceHandler
}

func (s Services) mount(mux *http.ServeMux, opts connect.HandlerOption) {
	mux.Handle(keyquorumv1connect.NewTokenServiceHandler(s.Tokens, opts))
	mux.Handle(keyquorumv1connect.NewSessionServiceHandler(s.Sessions, opts))
	mux.Handle(keyquorumv1connect.NewLeaseServiceHandler(s.Leases, opts))
	mux.Handle(keyquorumv1connect.NewClusterServiceHandler(s.Cluster, opts))
	if s.Recovery != nil {
		mux.Handle(keyquorumv1connect.NewRecoveryServiceHandler(s.Recovery, opts))
	}
	mux.Handle(keyquorumv1connect.NewSettingsServiceHandler(s.Settings, opts))
	mux.Handle(keyquorumv1connect.NewKeyringServiceHandler(s.Keyring, opts))
	mux.Handle(keyquorumv1connect.NewAccessServiceHandler(s.Access, opts))
	mux.Handle(keyquorumv1connect.NewAuditServiceHandler(s.Audit, opts))
	if s.Logins != nil {
		mux.Handle(keyquorumv1connect.NewLoginServiceHandler(s.Logins, opts))
	}
	if s.Watches != nil {
		mux.Handle(keyquorumv1connect.NewWatchServiceHandler(s.Watches, opts))
	}
	if s.Inspect != nil {
		mux.Handle(keyquorumv1connect.NewInspectServiceHandler(s.Inspect, opts))
	}
	if s.Backup != nil {
		mux.Handle(keyquorumv1connect.NewBackupServiceHandler(s.Backup, opts))
	}
	mux.Handle(peerv1connect.NewClockServiceHandler(s.Clock, opts))
	mux.Handle(peerv1connect.NewFreshnessServiceHandler(s.Freshness, opts))
	mux.Handle(peerv1connect.NewMembershipServiceHandler(s.Membership, opts))
	mux.Handle(peerv1connect.NewAuditServiceHandler(s.PeerAudit, opts))
	if s.Upgrade != nil {
		mux.Handle(keyquorumv1connect.NewUpgradeServiceHandler(s.Upgrade, opts))
	}
}

// Bearer is the holder of an API token.
type Bearer struct {
	ID     string
	Roles  []identity.Role
	Limits fsm.Limits
}
