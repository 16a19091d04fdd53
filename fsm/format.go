package fsm

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/keyquorum/keyquorum/internal/audit"
	"github.com/keyquorum/keyquorum/internal/identity"
)

// Formats of log entries and snapshots. docs/internals/formats.md says what each one adds.
const (
	// Format is the first format, which every build reads.
	Format = 1
	// NewestFormat is the highest format that this build reads. What it writes depends on View.Format.
	NewestFormat = 3
)

// Format returns the cluster's format. No log entry or snapshot has a higher one, and only Upgrade changes it.
func (h *head) Format() int { return max(Format, h.format) }

// setFormat keeps the first format as 0, so that equal states are equal values.
func (h *head) setFormat(format int) {
	if format > Format {
		h.format = format
	}
}

// extended is an operation to which a later format has added fields or values.
type extended interface {
	// neededFormat returns the format that has all the fields and values that the operation uses.
	neededFormat() int
}

func (op Found) neededFormat() int          { return formatOf(&op.Settings, new(UpdateSettings)) }
func (op UpdateSettings) neededFormat() int { return formatOf(new(Settings), &op) }
func (op PutAPIToken) neededFormat() int    { return op.Token.neededFormat() }
func (op SetClaims) neededFormat() int      { return formatOfOrder(op.Order) }

func (op Login) neededFormat() int {
	switch {
	case len(op.DeviceKey) != 0:
		return DeviceFormat
	case op.Order != nil:
		return OrderFormat
	}
	return Format
}

func (op Issue) neededFormat() int {
	if op.Label != nil {
		return 2
	}
	return Format
}

func (t APIToken) neededFormat() int {
	if t.Limits.MaxSession != 0 || slices.Contains(t.Roles, string(identity.Refresher)) {
		return 2
	}
	return Format
}

func (h *header) neededFormat() int {
	format := formatOf(&h.settings, new(UpdateSettings))
	for _, t := range h.apiTokens {
		format = max(format, t.neededFormat())
	}
	if h.detailCount != 0 {
		format = max(format, 2)
	}
	if len(h.settingOrders) != 0 {
		format = max(format, OrderFormat)
	}
	return format
}

// formatSetter is an operation that sets the cluster's format.
type formatSetter interface{ newFormat() int }

func (op FoundInFormat) newFormat() int { return op.Format }
func (op Upgrade) newFormat() int       { return op.Format }

func checkNewFormat(format int) *Refusal {
	if format <= Format || format > NewestFormat {
		return invalid("format", "must be above %d, and at most %d", Format, NewestFormat)
	}
	return nil
}

// newFormat is for the field of a formatSetter. Format 1 has no such operation, so it cannot be the value.
func (c *codec) newFormat(n protowire.Number, format *int) {
	if c.count(n, "format", format); *format <= Format {
		c.fail("format is out of range: %d", *format)
	}
}

// EntryFormat returns the lowest entry format that a member must read for c to be proposed. An entry that sets the
// cluster's format has that format, so an older build stops exactly there.
func EntryFormat(c Command) int {
	if op, ok := c.Op.(formatSetter); ok {
		return max(Format, op.newFormat())
	}
	return RequiredFormat(c.Op)
}

// Upgrade raises the format of the cluster and of all member records. It changes nothing if the cluster has that format
// or a higher one.
type Upgrade struct {
	Format int
	// Readers are the ids of the members that are known to read Format. The command is refused if there is another one.
	Readers []string
}

func (op Upgrade) check() *Refusal {
	return cmp.Or(checkIDs("readers", op.Readers), checkNewFormat(op.Format))
}

func (op *Upgrade) fields(c *codec) {
	c.newFormat(1, &op.Format)
	c.texts(2, "readers", &op.Readers)
}

func (op Upgrade) apply(d *draft, _ *Result) *Refusal {
	if op.Format <= d.Format() {
		return nil
	}
	members := slices.Clone(d.members)
	for i, m := range members {
		if !slices.Contains(op.Readers, m.ID) {
			return notReader(m, op.Format)
		}
		members[i].Format = op.Format
	}
	d.audit(audit.Record{Kind: audit.ClusterUpgraded, Subject: d.clusterID, Changes: []audit.Change{
		{Name: "format", From: strconv.Itoa(d.Format()), To: strconv.Itoa(op.Format)},
	}})
	d.members = members
	d.setFormat(op.Format)
	return nil
}

func notReader(m Member, format int) *Refusal {
	return &Refusal{
		Code:    CodeFormat,
		Message: fmt.Sprintf("member %s is not known to read format %d", cmp.Or(m.Name, m.ID), format),
	}
}
