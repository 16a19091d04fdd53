package fsm

import (
	"cmp"
	"strconv"

	"github.com/keyquorum/keyquorum/internal/audit"
)

// Found founds the cluster in format 1. It is refused if the cluster is founded already.
type Found struct {
	ClusterID string
	Settings  Settings
	// KeyringCheck is a known text, encrypted with the primary master key.
	KeyringCheck []byte
}

func (op Found) check() *Refusal {
	if len(op.KeyringCheck) == 0 || len(op.KeyringCheck) > maxCheck {
		return invalid("keyringCheck", "must have 1 to %d bytes", maxCheck)
	}
	return cmp.Or(checkText("clusterId", op.ClusterID, true), op.Settings.check())
}

func (op *Found) fields(c *codec) {
	c.text(1, "cluster_id", &op.ClusterID)
	c.message(2, "settings", &op.Settings)
	c.bytes(3, "keyring_check", &op.KeyringCheck)
}

func (op Found) apply(d *draft, r *Result) *Refusal {
	d.clusterID = op.ClusterID
	d.keyringCheck = op.KeyringCheck
	d.settings = op.Settings
	r.Settings = op.Settings
	changes := settingsChanges(nil, &op.Settings)
	if d.Format() > Format {
		changes = append(changes, audit.Change{Name: "format", To: strconv.Itoa(d.Format())})
	}
	d.audit(audit.Record{Kind: audit.ClusterFounded, Subject: op.ClusterID, Changes: changes})
	return nil
}

// InFormat returns the operation that founds the cluster in the given format.
func (op Found) InFormat(format int) Op {
	if format == Format {
		return op
	}
	return FoundInFormat{Found: op, Format: format}
}

// FoundInFormat is Found for a cluster that begins with format 2 or higher.
type FoundInFormat struct {
	Found  Found
	Format int
}

func (op FoundInFormat) check() *Refusal {
	r := cmp.Or(op.Found.check(), checkNewFormat(op.Format))
	if needed := op.Found.neededFormat(); r == nil && needed > op.Format {
		return &Refusal{Code: CodeFormat, Message: "the settings need format " + strconv.Itoa(needed)}
	}
	return r
}

func (op *FoundInFormat) fields(c *codec) {
	c.message(1, "found", &op.Found)
	c.newFormat(2, &op.Format)
}

func (op FoundInFormat) apply(d *draft, r *Result) *Refusal {
	d.setFormat(op.Format)
	return op.Found.apply(d, r)
}
