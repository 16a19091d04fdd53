package recovery

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"time"

	"github.com/keyquorum/keyquorum/internal/backup"
	"github.com/keyquorum/keyquorum/internal/fault"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// plan is a valid v1.RecoveryPlan.
type plan struct {
	// id is the same for plans with the same effect.
	id           string
	sha256       []byte
	size         uint64
	apiTokens    []string
	keepSessions bool
	lossAfter    time.Time
}

func newPlan(m *v1.RecoveryPlan) (plan, error) {
	p := plan{
		sha256: m.GetBackupSha256(), size: m.GetBackupSize(), keepSessions: m.GetAcceptLossAfter() != nil,
		apiTokens: slices.Compact(slices.Sorted(slices.Values(m.GetKeepApiTokens()))),
	}
	switch {
	case !m.GetOldClusterIsOff():
		return p, fault.Invalid("oldClusterIsOff", "must be true: first stop all nodes of the old cluster")
	case len(p.sha256) != sha256.Size:
		return p, fault.Invalid("backupSha256", "must have 32 bytes")
	case !p.keepSessions:
	case !m.GetAcceptLossAfter().IsValid() || m.GetAcceptLossAfter().GetSeconds() < 0:
		return p, fault.Invalid("acceptLossAfter", `is out of range: use the time that "keyquorum backup show" prints`)
	default:
		p.lossAfter = m.GetAcceptLossAfter().AsTime()
	}
	text := fmt.Appendf(nil, "%x %d %q %s", p.sha256, p.size, p.apiTokens, p.lossAfter.Format(time.RFC3339Nano))
	p.id = fmt.Sprintf("%x", sha256.Sum256(text))
	return p, nil
}

// check returns an error if the plan expects more of a backup than it has.
func (p plan) check(m backup.Meta) error {
	switch {
	case !p.keepSessions:
	case !m.WithSessions:
		return fault.Invalid("backup", "has no sessions to keep: create one with --data-dir and --with-sessions")
	case p.lossAfter.After(m.CompleteBefore):
		return fault.Invalid("acceptLossAfter", fmt.Sprintf("the backup can lack logouts from %s on: "+
			"accept that time, or use a newer backup", m.CompleteBefore.UTC().Format(time.RFC3339)))
	}
	return nil
}
