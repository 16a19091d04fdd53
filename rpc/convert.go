package rpc

import (
	"errors"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/keyquorum/keyquorum/fsm"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// MemberMessage returns the message for a member, without its role and whether it leads.
func MemberMessage(m fsm.Member) *v1.Member {
	return &v1.Member{
		NodeId: m.ID, Name: m.Name, Region: m.Region, RpcAddress: m.RPCAddress, RaftAddress: m.RaftAddress,
		Version: m.Version, Format: uint32(m.Format), Replica: m.Replica,
	}
}

// MemberRecord returns the member in a message.
func MemberRecord(m *v1.Member) fsm.Member {
	return fsm.Member{
		ID: m.GetNodeId(), Name: m.GetName(), Region: m.GetRegion(), RPCAddress: m.GetRpcAddress(),
		RaftAddress: m.GetRaftAddress(), Version: m.GetVersion(), Format: int(m.GetFormat()), Replica: m.GetReplica(),
	}
}

// SettingsMessage returns the message for the settings of format 1, all of which are present.
func SettingsMessage(s fsm.Settings) *v1.Settings {
	voters := uint32(s.WantedVoters)
	mode := v1.Settings_OVERLAP
	if s.Mode == fsm.Strict {
		mode = v1.Settings_STRICT
	}
	return &v1.Settings{
		Mode: mode, ForgetAfter: durationpb.New(s.ForgetAfter), Issuer: &s.Issuer, MinTtl: durationpb.New(s.MinTTL),
		DefaultTtl: durationpb.New(s.DefaultTTL), MaxTtl: durationpb.New(s.MaxTTL),
		WantedVoters: &voters, LeaderRegion: &s.LeaderRegion,
		MaxStaleness: durationpb.New(s.MaxStaleness), AuditIssued: &s.AuditIssued, Leases: &s.Leases,
	}
}

// SettingsMessageFor returns the message for all settings that a cluster of the format has.
func SettingsMessageFor(format int, s fsm.Settings) *v1.Settings {
	m := SettingsMessage(s)
	if format > fsm.Format {
		m.MaxSession, m.SessionsPerUser = durationpb.New(s.SessionLifetime()), new(uint32(s.SessionLimit()))
		m.AdoptUntil = stampOf(s.AdoptUntil)
	}
	return m
}

// FoundingSettings returns the settings of a new cluster: the defaults, except for the fields that are present.
func FoundingSettings(m *v1.Settings, defaults fsm.Settings) fsm.Settings {
	s := defaults.With(SettingsChange(m))
	if d := m.GetMaxStaleness(); d != nil {
		s.MaxStaleness = d.AsDuration()
	}
	return s
}

// SettingsChange returns the change to the fields that are present. It leaves out those that cannot change.
func SettingsChange(m *v1.Settings) fsm.UpdateSettings {
	c := fsm.UpdateSettings{
		ForgetAfter: duration(m.GetForgetAfter()), MinTTL: duration(m.GetMinTtl()),
		DefaultTTL: duration(m.GetDefaultTtl()), MaxTTL: duration(m.GetMaxTtl()),
		MaxSession: duration(m.GetMaxSession()),
	}
	switch m.GetMode() {
	case v1.Settings_OVERLAP:
		c.Mode = new(fsm.Overlap)
	case v1.Settings_STRICT:
		c.Mode = new(fsm.Strict)
	case v1.Settings_UNSPECIFIED: // no change
	}
	if m != nil {
		c.Issuer, c.LeaderRegion, c.AuditIssued, c.Leases = m.Issuer, m.LeaderRegion, m.AuditIssued, m.Leases
	}
	if m != nil && m.WantedVoters != nil {
		c.WantedVoters = new(int(m.GetWantedVoters()))
	}
	if m != nil && m.SessionsPerUser != nil {
		c.SessionsPerUser = new(int(m.GetSessionsPerUser()))
	}
	if until := m.GetAdoptUntil(); until != nil {
		c.AdoptUntil = new(until.AsTime().Truncate(time.Millisecond))
	}
	return c
}

func duration(d *durationpb.Duration) *time.Duration {
	if d == nil {
		return nil
	}
	return new(d.AsDuration())
}

// SettingsError puts "settings." in front of the field that a refusal names, as it is in requests.
func SettingsError(err error) error {
	refusal, ok := errors.AsType[*fsm.Refusal](err)
	if !ok || refusal.Field == "" {
		return err
	}
	named := *refusal
	named.Field = "settings." + refusal.Field
	return &named
}
