// Package rpc serves the API of a node: protos, validation, access, limits, request ids, forwarding to the leader, and the mapping
// from errors to codes. The interface of each service is generated from its proto (rpc/gen/…connect). A package under node/
// implements it.
package rpc

import (
	"context"
	"net/http"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/identity"
	"github.com/keyquorum/keyquorum/internal/rpcspec"
	"github.com/keyquorum/keyquorum/rpc/gen/keyquorum/peer/v1/peerv1connect"
	"github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1/keyquorumv1connect"
)

// Services are the implementations of all services. They get only valid requests. A service that is nil is not served.
type Services struct {
	Tokens   keyquorumv1connect.TokenServiceHandler
	Sessions keyquorumv1connect.SessionServiceHandler
	Leases   keyquorumv1connect.LeaseServiceHandler
	Cluster  keyquorumv1connect.ClusterServiceHandler
	Recovery keyquorumv1connect.RecoveryServiceHandler
	Settings keyquorumv1connect.SettingsServiceHandler
	Keyring  keyquorumv1connect.KeyringServiceHandler
	Access   keyquorumv1connect.AccessServiceHandler
	Audit    keyquorumv1connect.AuditServiceHandler
	Watches  keyquorumv1connect.WatchServiceHandler
	Inspect  keyquorumv1connect.InspectServiceHandler
	Backup   keyquorumv1connect.BackupServiceHandler
	Upgrade  keyquorumv1connect.UpgradeServiceHandler
	Logins   keyquorumv1connect.LoginServiceHandler
	Orders   keyquorumv1connect.OrderServiceHandler
	Screen   keyquorumv1connect.ScreenServiceHandler
	Devices  keyquorumv1connect.DeviceServiceHandler
	Search   keyquorumv1connect.AuditSearchServiceHandler

	// The services that only the nodes of a cluster call.
	Clock      peerv1connect.ClockServiceHandler
	Freshness  peerv1connect.FreshnessServiceHandler
	Membership peerv1connect.MembershipServiceHandler
	PeerAudit  peerv1connect.AuditServiceHandler
}

func (s Services) mount(mux *http.ServeMux, opts connect.HandlerOption) {
	mount(mux, opts, s.Tokens, keyquorumv1connect.NewTokenServiceHandler)
	mount(mux, opts, s.Sessions, keyquorumv1connect.NewSessionServiceHandler)
	mount(mux, opts, s.Leases, keyquorumv1connect.NewLeaseServiceHandler)
	mount(mux, opts, s.Cluster, keyquorumv1connect.NewClusterServiceHandler)
	mount(mux, opts, s.Recovery, keyquorumv1connect.NewRecoveryServiceHandler)
	mount(mux, opts, s.Settings, keyquorumv1connect.NewSettingsServiceHandler)
	mount(mux, opts, s.Keyring, keyquorumv1connect.NewKeyringServiceHandler)
	mount(mux, opts, s.Access, keyquorumv1connect.NewAccessServiceHandler)
	mount(mux, opts, s.Audit, keyquorumv1connect.NewAuditServiceHandler)
	mount(mux, opts, s.Watches, keyquorumv1connect.NewWatchServiceHandler)
	mount(mux, opts, s.Inspect, keyquorumv1connect.NewInspectServiceHandler)
	mount(mux, opts, s.Backup, keyquorumv1connect.NewBackupServiceHandler)
	mount(mux, opts, s.Upgrade, keyquorumv1connect.NewUpgradeServiceHandler)
	mount(mux, opts, s.Logins, keyquorumv1connect.NewLoginServiceHandler)
	mount(mux, opts, s.Orders, keyquorumv1connect.NewOrderServiceHandler)
	mount(mux, opts, s.Screen, keyquorumv1connect.NewScreenServiceHandler)
	mount(mux, opts, s.Devices, keyquorumv1connect.NewDeviceServiceHandler)
	mount(mux, opts, s.Search, keyquorumv1connect.NewAuditSearchServiceHandler)
	mount(mux, opts, s.Clock, peerv1connect.NewClockServiceHandler)
	mount(mux, opts, s.Freshness, peerv1connect.NewFreshnessServiceHandler)
	mount(mux, opts, s.Membership, peerv1connect.NewMembershipServiceHandler)
	mount(mux, opts, s.PeerAudit, peerv1connect.NewAuditServiceHandler)
}

func mount[S any](mux *http.ServeMux, opts connect.HandlerOption, service S, newHandler func(S, ...connect.HandlerOption) (string, http.Handler)) {
	if any(service) != nil {
		mux.Handle(newHandler(service, opts))
	}
}

// streamedMethod is a procedure that can be called on a stream.
type streamedMethod struct {
	*procedure

	newRequest func() proto.Message
	serve      func(context.Context, proto.Message) (proto.Message, error)
}

// prompt reports whether the method replies as soon as it can, unlike a long poll.
func (m streamedMethod) prompt() bool { return m.Class != rpcspec.Follow }

// streamedMethods returns the implementation of each RPC that rpcspec marks as Streamed, by its path.
func (s Services) streamedMethods() map[string]streamedMethod {
	all := make(map[string]streamedMethod)
	if s.Tokens != nil {
		addMethod(all, s.Tokens.Verify)
		addMethod(all, s.Tokens.VerifyBatch)
		addMethod(all, s.Tokens.Issue)
	}
	if s.Logins != nil {
		addMethod(all, s.Logins.Login)
		addMethod(all, s.Logins.Refresh)
		addMethod(all, s.Logins.Adopt)
	}
	if s.Devices != nil {
		addMethod(all, s.Devices.Register)
		addMethod(all, s.Devices.Challenge)
		addMethod(all, s.Devices.RefreshBound)
	}
	if s.Screen != nil {
		addMethod(all, s.Screen.Screen)
	}
	if s.Leases != nil {
		addMethod(all, s.Leases.Follow)
	}
	if s.Watches != nil {
		addMethod(all, s.Watches.Alive)
	}
	return all
}

// messagePointer is a pointer to the generated message M.
type messagePointer[M any] interface {
	*M
	proto.Message
}

func addMethod[M any, Req messagePointer[M], Res proto.Message](to map[string]streamedMethod, serve func(context.Context, Req) (Res, error)) {
	path := rpcspec.Of(Req(nil)).Path
	to[path] = streamedMethod{
		procedure:  procedures[path],
		newRequest: func() proto.Message { return Req(new(M)) },
		serve: func(ctx context.Context, req proto.Message) (proto.Message, error) {
			return serve(ctx, req.(Req)) //nolint:forcetypeassert // newRequest made it
		},
	}
}

// Bearer is the holder of an API token.
type Bearer struct {
	ID     string
	Roles  []identity.Role
	Limits fsm.Limits
}
