package migrate

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/audit"
	"github.com/keyquorum/keyquorum/internal/compat/migrate/logpb"
)

// Limits of 0.0.1.
const (
	maxAPITokens  = 1024
	maxMasterKeys = 1024
)

func (s *state) found(op *logpb.Found) {
	if op == nil {
		return
	}
	s.head.ClusterId, s.head.KeyringCheck, s.head.Settings = op.ClusterId, op.KeyringCheck, op.Settings
	all := changes(nil, settingsValues(op.Settings))
	s.audit(audit.Record{Kind: audit.ClusterFounded, Subject: op.ClusterId, Changes: all})
	s.putAPIToken(op.Operator)
}

func (s *state) updateSettings(op *logpb.UpdateSettings) {
	old := s.head.Settings
	next := &logpb.Settings{
		Mode:           *cmp.Or(op.Mode, &old.Mode),
		ForgetAfterMs:  *cmp.Or(op.ForgetAfterMs, &old.ForgetAfterMs),
		Issuer:         *cmp.Or(op.Issuer, &old.Issuer),
		MinTtlMs:       *cmp.Or(op.MinTtlMs, &old.MinTtlMs),
		DefaultTtlMs:   *cmp.Or(op.DefaultTtlMs, &old.DefaultTtlMs),
		MaxTtlMs:       *cmp.Or(op.MaxTtlMs, &old.MaxTtlMs),
		MaxRetiring:    *cmp.Or(op.MaxRetiring, &old.MaxRetiring),
		WantedVoters:   *cmp.Or(op.WantedVoters, &old.WantedVoters),
		LeaderRegion:   *cmp.Or(op.LeaderRegion, &old.LeaderRegion),
		AuditIssued:    *cmp.Or(op.AuditIssued, &old.AuditIssued),
		MaxStalenessMs: old.MaxStalenessMs,
	}
	changed := changes(settingsValues(old), settingsValues(next))
	if len(changed) > 0 && valid(next) {
		s.head.Settings = next
		s.audit(audit.Record{Kind: audit.SettingsChanged, Changes: changed})
	}
}

// valid uses the checks of fsm, which must keep accepting all settings that were ever valid.
func valid(s *logpb.Settings) bool {
	ms := func(n int64) time.Duration { return time.Duration(n) * time.Millisecond }
	today := fsm.DefaultSettings()
	today.Issuer, today.LeaderRegion, today.WantedVoters = s.Issuer, s.LeaderRegion, int(s.WantedVoters)
	today.MinTTL, today.DefaultTTL, today.MaxTTL = ms(s.MinTtlMs), ms(s.DefaultTtlMs), ms(s.MaxTtlMs)
	today.ForgetAfter = ms(s.ForgetAfterMs)
	return today.Validate() == nil
}

func (s *state) putMember(m *logpb.Member) {
	kind := audit.MemberChanged
	if s.members[m.Id] == nil {
		kind = audit.MemberAdded
	}
	changed := changes(memberValues(s.members[m.Id]), memberValues(m))
	if len(changed) > 0 && !slices.Contains(s.head.Removed, m.Id) {
		s.members[m.Id] = m
		s.audit(audit.Record{Kind: kind, Subject: m.Id, Changes: changed})
	}
}

func (s *state) removeMember(id string) {
	i, removed := slices.BinarySearch(s.head.Removed, id)
	if removed {
		return
	}
	s.head.Removed = slices.Insert(s.head.Removed, i, id)
	s.audit(audit.Record{Kind: audit.MemberRemoved, Subject: id})
	if s.members[id] != nil {
		delete(s.members, id)
		s.head.Former = append(s.head.Former, id)
		slices.Sort(s.head.Former)
	}
}

func byID(t *logpb.APIToken, id string) int { return strings.Compare(t.Id, id) }

func (s *state) putAPIToken(t *logpb.APIToken) {
	i, found := slices.BinarySearchFunc(s.head.ApiTokens, t.GetId(), byID)
	if t == nil || found || len(s.head.ApiTokens) >= maxAPITokens {
		return
	}
	t.CreatedMs, t.Creator = s.head.TimeMs, s.origin.GetActor()
	s.head.ApiTokens = slices.Insert(s.head.ApiTokens, i, t)
	s.audit(audit.Record{Kind: audit.APITokenMade, Subject: t.Id, Changes: changes(nil, apiTokenValues(t))})
}

func (s *state) revokeAPIToken(id string) {
	if i, found := slices.BinarySearchFunc(s.head.ApiTokens, id, byID); found {
		s.head.ApiTokens = slices.Delete(s.head.ApiTokens, i, i+1)
		s.audit(audit.Record{Kind: audit.APITokenRevoked, Subject: id})
	}
}

func (s *state) primary() uint32 { return fsm.SealedBy(s.head.KeyringCheck) }

// masterKey returns a former or retired master key, or nil.
func (s *state) masterKey(id uint32) *logpb.MasterKey {
	for _, k := range s.head.MasterKeys {
		if k.Id == id {
			return k
		}
	}
	return nil
}

func (s *state) useMasterKey(op *logpb.UseMasterKey) {
	if op.Id == s.primary() || s.masterKey(op.Id) != nil || len(s.head.MasterKeys) >= maxMasterKeys {
		return
	}
	for id := range s.members {
		if !slices.Contains(op.Holders, id) {
			return
		}
	}
	if s.primary() != 0 {
		s.head.MasterKeys = append(s.head.MasterKeys, &logpb.MasterKey{Id: s.primary()})
	}
	s.head.KeyringCheck = op.KeyringCheck
	s.audit(audit.Record{Kind: audit.MasterKeyUsed, Subject: decimal(op.Id)})
}

func (s *state) retireMasterKey(id uint32) {
	for _, u := range s.users {
		if slices.ContainsFunc(keys(u), func(k *logpb.Key) bool { return fsm.SealedBy(k.Sealed) == id }) {
			return
		}
	}
	switch k := s.masterKey(id); {
	case k != nil:
		k.Retired = true
	case id == s.primary() || len(s.head.MasterKeys) >= maxMasterKeys:
		return
	default:
		s.head.MasterKeys = append(s.head.MasterKeys, &logpb.MasterKey{Id: id, Retired: true})
	}
	s.audit(audit.Record{Kind: audit.MasterKeyRetired, Subject: decimal(id)})
}
