package rpc

import (
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/keyquorum/keyquorum/internal/identity"
	peerv1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/peer/v1"
	"github.com/keyquorum/keyquorum/rpc/gen/keyquorum/peer/v1/peerv1connect"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1/keyquorumv1connect"
)

// procedure is what the server knows about an RPC besides its proto.
type procedure struct {
	class class
	// roles may call it: a caller needs one of them.
	roles []identity.Role
	// scope enforces the limits of the caller's API token. It must not be nil.
	scope scope
	// check returns an error if a request is not valid; nil if all are.
	check func(msg any) error
}

// anyRole is for procedures that every known caller may call.
var anyRole = []identity.Role{
	identity.Verifier, identity.Issuer, identity.Refresher, identity.Revoker, identity.Viewer,
	identity.Operator, identity.Auditor, identity.Node,
}

var (
	verifier  = []identity.Role{identity.Verifier}
	issuer    = []identity.Role{identity.Issuer}
	refresher = []identity.Role{identity.Refresher, identity.Issuer}
	revoker   = []identity.Role{identity.Revoker, identity.Operator}
	viewer    = []identity.Role{identity.Viewer, identity.Operator}
	operator  = []identity.Role{identity.Operator}
	auditor   = []identity.Role{identity.Auditor}
	nodesOnly = []identity.Role{identity.Node}
	// Whoever has a node's certificate can found a cluster anyway.
	founder = []identity.Role{identity.Operator, identity.Node}
)

// procedures has a row for each RPC. Nobody may call what has none.
var procedures = map[string]procedure{
	keyquorumv1connect.TokenServiceIssueProcedure:       {writes, issuer, scoped(limitIssue), checked(checkIssue)},
	keyquorumv1connect.TokenServiceVerifyProcedure:      {reads, verifier, anyLimits, checked(checkVerify)},
	keyquorumv1connect.TokenServiceVerifyBatchProcedure: {bulk, verifier, anyLimits, checked(checkVerify)},
	keyquorumv1connect.TokenServiceRevokeProcedure:      {revocations, revoker, scoped(limitRevoke), checked(checkRevoke)},
	keyquorumv1connect.TokenServiceSessionsProcedure:    {sessions, viewer, scoped(limitUser), checked(checkUser)},

	keyquorumv1connect.LoginServiceLoginProcedure:   {writes, issuer, scoped(limitIssue), checked(checkLogin)},
	keyquorumv1connect.LoginServiceRefreshProcedure: {writes, refresher, scoped(limitRefresh), checked(checkRefresh)},
	keyquorumv1connect.LoginServiceAdoptProcedure:   {writes, issuer, scoped(limitIssue), checked(checkAdopt)},
	keyquorumv1connect.LoginServiceRevokeOthersProcedure: {
		revocations, revoker, scoped(limitUser), checked(checkRevokeOthers),
	},
	keyquorumv1connect.LoginServiceSetClaimsProcedure: {
		revocations, issuer, scoped(limitSetClaims), checked(checkSetClaims),
	},

	keyquorumv1connect.LeaseServiceFollowProcedure: {follows, verifier, anyLimits, checked(checkFollow)},
	keyquorumv1connect.WatchServiceAliveProcedure:  {reads, verifier, anyLimits, checked(checkAlive)},

	keyquorumv1connect.CallServiceStreamProcedure: {streams, anyRole, anyLimits, nil}, // each call has its own row

	keyquorumv1connect.SessionServiceListProcedure:            {bulk, operator, noLimits, checked(checkListSessions)},
	keyquorumv1connect.SessionServiceRotateProcedure:          {writes, revoker, scoped(limitUser), checked(checkRotate)},
	keyquorumv1connect.SessionServiceRevokeEverybodyProcedure: {revocations, operator, noLimits, nil},

	keyquorumv1connect.ClusterServiceInitProcedure:               {writes, founder, noLimits, checked(checkInit)},
	keyquorumv1connect.ClusterServiceStatusProcedure:             {reads, operator, noLimits, nil},
	keyquorumv1connect.ClusterServiceMembersProcedure:            {reads, anyRole, anyLimits, nil},
	keyquorumv1connect.ClusterServiceRemoveProcedure:             {writes, operator, noLimits, checked(checkRemove)},
	keyquorumv1connect.ClusterServiceTransferLeadershipProcedure: {writes, operator, noLimits, checked(checkTransfer)},
	keyquorumv1connect.ClusterServiceSetTimeProcedure:            {writes, operator, noLimits, nil},

	keyquorumv1connect.UpgradeServiceUpgradeProcedure:  {writes, operator, noLimits, nil},
	keyquorumv1connect.RecoveryServiceRecoverProcedure: {bulk, founder, noLimits, nil},

	keyquorumv1connect.SettingsServiceGetSettingsProcedure:    {reads, operator, noLimits, nil},
	keyquorumv1connect.SettingsServiceUpdateSettingsProcedure: {writes, operator, noLimits, checked(checkUpdateSettings)},

	keyquorumv1connect.KeyringServiceKeyringStatusProcedure:   {bulk, operator, noLimits, nil}, // it asks all members
	keyquorumv1connect.KeyringServiceRetireMasterKeyProcedure: {writes, operator, noLimits, checked(checkRetireMasterKey)},

	keyquorumv1connect.BackupServiceCreateBackupProcedure: {bulk, operator, noLimits, nil},

	keyquorumv1connect.InspectServiceActivityProcedure:     {bulk, metricsRoles, noLimits, nil},
	keyquorumv1connect.InspectServiceUserSessionsProcedure: {sessions, viewer, scoped(limitUser), checked(checkUser)},

	keyquorumv1connect.AuditServiceListProcedure: {bulk, auditor, noLimits, checked(checkPage)},

	keyquorumv1connect.AuditServiceHeadProcedure: {reads, auditor, noLimits, nil},

	keyquorumv1connect.AccessServiceCreateAPITokenProcedure: {revocations, operator, noLimits, checked(checkCreateAPIToken)},
	keyquorumv1connect.AccessServiceListAPITokensProcedure:  {bulk, operator, noLimits, nil},
	keyquorumv1connect.AccessServiceRevokeAPITokenProcedure: {revocations, operator, noLimits, checked(checkRevokeAPIToken)},

	peerv1connect.ClockServiceClockProcedure:           {peers, nodesOnly, noLimits, nil},
	peerv1connect.FreshnessServiceTickProcedure:        {ticks, nodesOnly, noLimits, checked(checkNodeID)},
	peerv1connect.FreshnessServiceAppliedProcedure:     {applied, nodesOnly, noLimits, nil},
	peerv1connect.MembershipServiceNodeStatusProcedure: {peers, nodesOnly, noLimits, nil},
	peerv1connect.MembershipServiceChallengeProcedure:  {peers, nodesOnly, noLimits, nil},
	peerv1connect.MembershipServiceJoinProcedure:       {peers, nodesOnly, noLimits, checked(checkJoin)},
	peerv1connect.AuditServiceAuditRecordsProcedure:    {peers, nodesOnly, noLimits, checked(checkNodeID)},
}

// checked adapts the check of one kind of request, or of all that have the methods of Req.
func checked[Req any](check func(Req) error) func(any) error {
	return func(msg any) error { return check(msg.(Req)) } //nolint:forcetypeassert // connect decodes into no other type
}

// methods returns the descriptor of each RPC by its procedure, which is the path that it is served at.
var methods = func() map[string]protoreflect.MethodDescriptor {
	all := make(map[string]protoreflect.MethodDescriptor)
	for _, file := range []protoreflect.FileDescriptor{
		v1.File_keyquorum_v1_recovery_proto, v1.File_keyquorum_v1_inspect_proto,
		v1.File_keyquorum_v1_backup_proto, v1.File_keyquorum_v1_login_proto,
		v1.File_keyquorum_v1_token_proto, v1.File_keyquorum_v1_session_proto, v1.File_keyquorum_v1_lease_proto, v1.File_keyquorum_v1_cluster_proto,
		v1.File_keyquorum_v1_upgrade_proto, v1.File_keyquorum_v1_watch_proto, v1.File_keyquorum_v1_call_proto,
		v1.File_keyquorum_v1_access_proto, v1.File_keyquorum_v1_audit_proto, peerv1.File_keyquorum_peer_v1_peer_proto,
	} {
		for s := range file.Services().Len() {
			service := file.Services().Get(s)
			for m := range service.Methods().Len() {
				method := service.Methods().Get(m)
				all["/"+string(service.FullName())+"/"+string(method.Name())] = method
			}
		}
	}
	return all
}()

// procedureOf has the procedure of each type of request; no two procedures share one.
var procedureOf = func() map[protoreflect.FullName]string {
	of := make(map[protoreflect.FullName]string)
	for procedure, method := range methods {
		of[method.Input().FullName()] = procedure
	}
	return of
}()

// isPeer reports whether a procedure is one that the nodes of a cluster call at each other.
func isPeer(procedure string) bool { return strings.HasPrefix(procedure, "/keyquorum.peer.") }
