package rpc

import (
	"context"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/keyquorum/keyquorum/internal/identity"
	"github.com/keyquorum/keyquorum/internal/rpcspec"
	"github.com/keyquorum/keyquorum/internal/secret"
	peer "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/peer/v1/peerv1connect"
	api "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1/keyquorumv1connect"
)

// procedure is what a node enforces for an RPC.
type procedure struct {
	// RPC has the facts that clients need too. It is filled in from rpcspec.All.
	rpcspec.RPC

	// roles may call the RPC: a caller needs one of them.
	roles []identity.Role
	// scope enforces the limits of the caller's API token. It is required.
	scope scope
	// check returns an error if a request is not valid. It is nil if the request has nothing to check.
	check func(msg any) error
	// permit, if set, refuses a request that this caller may not send although it has one of the roles. It is not
	// called again for a write that another node forwards.
	permit func(ctx context.Context, g *guard, msg any) error
	// pasted names a field with a token or an id that people copy and paste: see unwrap.
	pasted protoreflect.Name
	// maxBody, if set, allows a larger body than usual. Such a large request counts as rpcspec.Bulk.
	maxBody int64
	// inline lets the reader of a stream serve a call itself. The service must call WillWait before it blocks.
	inline bool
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
	// These can make the calls that take an order number.
	overwriter = []identity.Role{identity.Issuer, identity.Operator}
	// Whoever may verify, refresh or revoke a token learns the same by doing so.
	screener = slices.Concat(verifier, refresher, revoker)
	// Whoever has a node's certificate can found a cluster anyway.
	founder = []identity.Role{identity.Operator, identity.Node}
)

// procedures has a row for each RPC, by its path. An RPC without a row is not served.
var procedures = withSpecs(map[string]procedure{
	api.TokenServiceIssueProcedure:       {roles: issuer, scope: scoped(limitIssue), check: checked(checkIssue), pasted: "renews_key_id"},
	api.TokenServiceVerifyProcedure:      {roles: verifier, scope: anyLimits, check: checked(checkVerify), inline: true},
	api.TokenServiceVerifyBatchProcedure: {roles: verifier, scope: anyLimits, check: checked(checkVerify), inline: true, maxBody: maxBatchBody},
	api.TokenServiceRevokeProcedure:      {roles: revoker, scope: scoped(limitRevoke), check: checked(checkRevoke), pasted: "token"},
	api.TokenServiceSessionsProcedure:    {roles: viewer, scope: scoped(limitUser), check: checked(checkUser)},

	api.LoginServiceLoginProcedure:        {roles: issuer, scope: scoped(limitIssue), check: checked(checkLogin)},
	api.LoginServiceRefreshProcedure:      {roles: refresher, scope: scoped(limitRefresh), check: checked(checkRefresh), pasted: "refresh_token"},
	api.LoginServiceAdoptProcedure:        {roles: issuer, scope: scoped(limitIssue), check: checked(checkAdopt)},
	api.LoginServiceRevokeOthersProcedure: {roles: revoker, scope: scoped(limitUser), check: checked(checkRevokeOthers)},
	api.LoginServiceSetClaimsProcedure:    {roles: issuer, scope: scoped(limitSetClaims), check: checked(checkSetClaims), permit: permitRevokePlain},
	api.OrderServiceNextProcedure:         {roles: overwriter, scope: anyLimits},
	api.OrderServiceNextForLoginProcedure: {roles: issuer, scope: anyLimits},

	api.DeviceServiceRegisterProcedure:     {roles: refresher, scope: scoped(limitRegister), check: checked(checkRegister)},
	api.DeviceServiceChallengeProcedure:    {roles: screener, scope: anyLimits, check: checked(checkChallenge)},
	api.DeviceServiceRefreshBoundProcedure: {roles: refresher, scope: scoped(limitRefreshBound), check: checked(checkRefreshBound)},

	api.LeaseServiceFollowProcedure:     {roles: verifier, scope: anyLimits, check: checked(checkFollow)},
	api.WatchServiceAliveProcedure:      {roles: verifier, scope: anyLimits, check: checked(checkAlive)},
	api.ScreenServiceScreenProcedure:    {roles: screener, scope: anyLimits, check: checked(checkScreen)},
	api.ScreenServiceAwaitEndsProcedure: {roles: screener, scope: anyLimits},
	api.CallServiceStreamProcedure:      {roles: anyRole, scope: anyLimits}, // each call is checked by its own row

	api.SessionServiceListProcedure:            {roles: operator, scope: noLimits, check: checked(checkListSessions), pasted: "page_token"},
	api.SessionServiceRotateProcedure:          {roles: revoker, scope: scoped(limitUser), check: checked(checkRotate)},
	api.SessionServiceRevokeEverybodyProcedure: {roles: operator, scope: noLimits},

	api.ClusterServiceInitProcedure:               {roles: founder, scope: noLimits, check: checked(checkInit)},
	api.ClusterServiceStatusProcedure:             {roles: operator, scope: noLimits},
	api.ClusterServiceMembersProcedure:            {roles: anyRole, scope: anyLimits},
	api.ClusterServiceRemoveProcedure:             {roles: operator, scope: noLimits, check: checked(checkRemove)},
	api.ClusterServiceTransferLeadershipProcedure: {roles: operator, scope: noLimits, check: checked(checkTransfer)},
	api.ClusterServiceSetTimeProcedure:            {roles: operator, scope: noLimits},

	api.UpgradeServiceUpgradeProcedure:     {roles: operator, scope: noLimits},
	api.RecoveryServiceRecoverProcedure:    {roles: founder, scope: noLimits, maxBody: maxRecoverBody},
	api.BackupServiceCreateBackupProcedure: {roles: operator, scope: noLimits},

	api.SettingsServiceGetSettingsProcedure:    {roles: operator, scope: noLimits},
	api.SettingsServiceUpdateSettingsProcedure: {roles: operator, scope: noLimits, check: checked(checkUpdateSettings)},

	api.KeyringServiceKeyringStatusProcedure:   {roles: operator, scope: noLimits},
	api.KeyringServiceRetireMasterKeyProcedure: {roles: operator, scope: noLimits, check: checked(checkRetireMasterKey)},

	api.InspectServiceActivityProcedure:     {roles: metricsRoles, scope: noLimits},
	api.InspectServiceUserSessionsProcedure: {roles: viewer, scope: scoped(limitUser), check: checked(checkUser)},

	api.AuditServiceListProcedure: {roles: auditor, scope: noLimits, check: checked(checkPage)},
	api.AuditServiceHeadProcedure: {roles: auditor, scope: noLimits},

	api.AuditSearchServiceSearchProcedure: {roles: auditor, scope: noLimits, check: checked(checkSearch)},

	api.AccessServiceCreateAPITokenProcedure: {roles: operator, scope: noLimits, check: checked(checkCreateAPIToken)},
	api.AccessServiceListAPITokensProcedure:  {roles: operator, scope: noLimits},
	api.AccessServiceRevokeAPITokenProcedure: {roles: operator, scope: noLimits, check: checked(checkRevokeAPIToken), pasted: "id"},

	peer.ClockServiceClockProcedure:           amongNodes(peers, procedure{}),
	peer.FreshnessServiceTickProcedure:        amongNodes(ticks, procedure{check: checked(checkNodeID), permit: permitMember}),
	peer.FreshnessServiceAppliedProcedure:     amongNodes(applied, procedure{}),
	peer.MembershipServiceNodeStatusProcedure: amongNodes(peers, procedure{}),
	peer.MembershipServiceChallengeProcedure:  amongNodes(peers, procedure{}),
	peer.MembershipServiceJoinProcedure:       amongNodes(peers, procedure{check: checked(checkJoin), permit: permitJoin}),
	peer.AuditServiceAuditRecordsProcedure:    amongNodes(peers, procedure{check: checked(checkNodeID), permit: permitMember}),
})

// amongNodes completes the row of an RPC that only nodes call. Clients do not know it, so rpcspec has no row for it.
func amongNodes(class rpcspec.Class, p procedure) procedure {
	p.Class, p.roles, p.scope = class, nodesOnly, noLimits
	return p
}

// withSpecs adds the facts of rpcspec.All to the rows. It leaves out a row that has no class then.
func withSpecs(rows map[string]procedure) map[string]*procedure {
	all := make(map[string]*procedure)
	for path, p := range rows {
		p.Path, p.Method = path, rpcspec.Method(path)
		if spec := rpcspec.Taking(p.Method.Input()); spec.Path == path {
			p.RPC = *spec
		}
		if p.Class != 0 {
			all[path] = &p
		}
	}
	return all
}

// checked adapts the check of one type of request, or of all types that have the methods of Req.
func checked[Req any](check func(Req) error) func(any) error {
	return func(msg any) error { return check(msg.(Req)) } //nolint:forcetypeassert // connect decodes into no other type
}

// unwrap removes "Bearer ", quotes and white space from around the pasted field of a request.
//
// Names of users and sessions stay as they are, as such characters can be part of them. So does a token to verify:
// callers cache, compare and pass on the text that was called valid, so a token must have only one valid spelling.
func (p *procedure) unwrap(msg proto.Message) {
	if p.pasted == "" {
		return
	}
	m, field := msg.ProtoReflect(), p.Method.Input().Fields().ByName(p.pasted)
	if bare := secret.Unwrap(m.Get(field).String()); bare != "" { // an empty field has another meaning
		m.Set(field, protoreflect.ValueOfString(bare))
	}
}

// isPeer reports whether a procedure is one that only the nodes of a cluster call.
func isPeer(procedure string) bool { return strings.HasPrefix(procedure, "/keyquorum.peer.") }
