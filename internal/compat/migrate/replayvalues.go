package migrate

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/keyquorum/keyquorum/internal/audit"
	"github.com/keyquorum/keyquorum/internal/compat/migrate/logpb"
)

// value is a field as the audit records of 0.0.1 have it.
type value struct{ name, text string }

// changes returns the values that differ. before is nil, or has the same names as after.
func changes(before, after []value) (changed []audit.Change) {
	if before == nil {
		before = make([]value, len(after))
	}
	for i, v := range after {
		if before[i].text != v.text {
			changed = append(changed, audit.Change{Name: v.name, From: before[i].text, To: v.text})
		}
	}
	return changed
}

func settingsValues(s *logpb.Settings) []value {
	return []value{
		{"mode", strings.ToLower(strings.TrimPrefix(s.Mode.String(), "MODE_"))},
		{"forgetAfter", seconds(s.ForgetAfterMs)},
		{"issuer", s.Issuer},
		{"minTtl", seconds(s.MinTtlMs)},
		{"defaultTtl", seconds(s.DefaultTtlMs)},
		{"maxTtl", seconds(s.MaxTtlMs)},
		{"maxRetiringKeys", decimal(s.MaxRetiring)},
		{"wantedVoters", decimal(s.WantedVoters)},
		{"leaderRegion", s.LeaderRegion},
		{"maxStaleness", seconds(s.MaxStalenessMs)},
		{"auditIssued", strconv.FormatBool(s.AuditIssued)},
	}
}

// memberValues accepts nil, for a member that does not exist yet.
func memberValues(m *logpb.Member) []value {
	return []value{
		{"name", m.GetName()},
		{"region", m.GetRegion()},
		{"rpcAddress", m.GetRpcAddress()},
		{"raftAddress", m.GetRaftAddress()},
		{"version", m.GetVersion()},
		{"format", decimal(m.GetFormat())},
		{"replica", strconv.FormatBool(m.GetReplica())},
	}
}

func apiTokenValues(t *logpb.APIToken) []value {
	expires := ""
	if t.ExpiresMs != 0 {
		expires = time.UnixMilli(t.ExpiresMs).UTC().Format(time.RFC3339)
	}
	return []value{{"name", t.Name}, {"roles", strings.Join(t.Roles, ",")}, {"expires", expires}}
}

// decimal returns an empty string for 0.
func decimal(n uint32) string { return strings.TrimPrefix(strconv.FormatUint(uint64(n), 10), "0") }

func seconds(ms int64) string {
	return strings.TrimSuffix(fmt.Sprintf("%d.%03d", ms/1000, ms%1000), ".000") + "s"
}
