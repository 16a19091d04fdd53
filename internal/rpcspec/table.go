package rpcspec

import (
	api "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1/keyquorumv1connect"
)

// All has a row for each RPC of keyquorum.v1. Nobody may change it.
var All = []*RPC{
	{Path: api.TokenServiceIssueProcedure, Class: Write, Resend: Repeatable, Streamed: true, HasNewField: hasLabel, Advice: seeSessions},
	{Path: api.TokenServiceVerifyProcedure, Class: Read, Streamed: true},
	{Path: api.TokenServiceVerifyBatchProcedure, Class: Read, Streamed: true},
	{Path: api.TokenServiceRevokeProcedure, Class: Revocation, Resend: Idempotent, Advice: revokeAgain},
	{Path: api.TokenServiceSessionsProcedure, Class: Sessions},

	{Path: api.LoginServiceLoginProcedure, Class: Write, Resend: Repeatable, Streamed: true, Format: 2, HasNewField: hasThumbprint, Advice: logInAgain},
	{Path: api.LoginServiceRefreshProcedure, Class: Write, Resend: Repeatable, Streamed: true, Format: 2, Advice: refreshAgain},
	{Path: api.LoginServiceAdoptProcedure, Class: Write, Resend: Repeatable, Streamed: true, Format: 2, Advice: seeSessions},
	{Path: api.LoginServiceRevokeOthersProcedure, Class: Revocation, Resend: Idempotent, Format: 2, Advice: revokeAgain},
	{Path: api.LoginServiceSetClaimsProcedure, Class: Revocation, Resend: Idempotent, Format: 2, Advice: setAgain},
	{Path: api.OrderServiceNextProcedure, Name: "NextOrder", Class: Revocation, Resend: Repeatable, Format: 3, Advice: logInAgain},
	{Path: api.OrderServiceNextForLoginProcedure, Class: Write, Resend: Repeatable, Format: 3, Advice: logInAgain},

	{Path: api.DeviceServiceRegisterProcedure, Class: Write, Resend: Repeatable, Streamed: true, Format: 3, Advice: seeSessions},
	{Path: api.DeviceServiceChallengeProcedure, Class: Read, Streamed: true, Format: 3},
	{Path: api.DeviceServiceRefreshBoundProcedure, Class: Write, Resend: Repeatable, Streamed: true, Format: 3, Advice: refreshAgain},

	{Path: api.LeaseServiceFollowProcedure, Class: Follow, Streamed: true},
	{Path: api.WatchServiceAliveProcedure, Class: Read, Streamed: true, Format: 2},
	{Path: api.ScreenServiceScreenProcedure, Class: Read, Streamed: true, Format: 3},
	{Path: api.ScreenServiceAwaitEndsProcedure, Class: Revocation, Resend: Idempotent, Format: 3, Advice: revokeAgain},
	{Path: api.CallServiceStreamProcedure, Class: Stream},

	{Path: api.SessionServiceListProcedure, Name: "ListSessions", Class: Bulk},
	{Path: api.SessionServiceRotateProcedure, Class: Write, Resend: IfUnsent, Advice: seeSessions},
	{Path: api.SessionServiceRevokeEverybodyProcedure, Class: Revocation, Resend: Idempotent, Advice: revokeAgain},

	{Path: api.ClusterServiceInitProcedure, Class: Write, Resend: IfUnsent, Founding: true, HasNewField: hasNewSetting, Advice: see("status")},
	{Path: api.ClusterServiceStatusProcedure, Class: Read},
	{Path: api.ClusterServiceMembersProcedure, Class: Read},
	{Path: api.ClusterServiceRemoveProcedure, Class: Write, Resend: IfUnsent, Advice: see("status")},
	{Path: api.ClusterServiceTransferLeadershipProcedure, Class: Write, Resend: IfUnsent, Advice: see("status")},
	{Path: api.ClusterServiceSetTimeProcedure, Class: Write, Resend: IfUnsent, Advice: see("status")},

	{Path: api.UpgradeServiceUpgradeProcedure, Class: Write, Resend: Idempotent, Advice: see("status")},
	{Path: api.RecoveryServiceRecoverProcedure, Class: Bulk, Resend: Repeatable, Founding: true, Advice: see("status")},
	{Path: api.BackupServiceCreateBackupProcedure, Class: Bulk},

	{Path: api.SettingsServiceGetSettingsProcedure, Class: Read},
	{Path: api.SettingsServiceUpdateSettingsProcedure, Class: Write, Resend: Idempotent, HasNewField: hasNewSetting, Advice: see("settings")},

	{Path: api.KeyringServiceKeyringStatusProcedure, Class: Bulk}, // it asks all members
	{Path: api.KeyringServiceRetireMasterKeyProcedure, Class: Write, Resend: Idempotent, Advice: see("keyring")},

	{Path: api.InspectServiceActivityProcedure, Class: Bulk},
	{Path: api.InspectServiceUserSessionsProcedure, Class: Sessions},

	{Path: api.AuditServiceListProcedure, Name: "AuditList", Class: Bulk},
	{Path: api.AuditServiceHeadProcedure, Name: "AuditHead", Class: Read},
	{Path: api.AuditSearchServiceSearchProcedure, Name: "AuditSearch", Class: Bulk, Format: 3},

	{Path: api.AccessServiceCreateAPITokenProcedure, Class: Revocation, Resend: IfUnsent, HasNewField: hasMaxSession, Advice: see("api-token")},
	{Path: api.AccessServiceListAPITokensProcedure, Class: Bulk},
	{Path: api.AccessServiceRevokeAPITokenProcedure, Class: Revocation, Resend: IfUnsent, Advice: see("api-token")},
}

var (
	seeSessions  = see("sessions USER")
	revokeAgain  = Advice{"run it again: until it succeeds, some nodes may accept the tokens", seeSessions.Conflict}
	setAgain     = Advice{"run it again, with the claims that the user should have now", seeSessions.Conflict}
	logInAgain   = Advice{"run it again", seeSessions.Conflict}
	refreshAgain = Advice{"run it again", `begin a new session with "keyquorum issue USER --refresh"`}
)

// see returns the advice to run the command that shows what the RPC changes.
func see(command string) Advice {
	command = `"keyquorum ` + command + `"`
	return Advice{"check with " + command + " whether it was done", "another change came first: see " + command}
}
