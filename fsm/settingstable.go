package fsm

import (
	"cmp"
	"slices"
	"strconv"
	"time"

	"google.golang.org/protobuf/encoding/protowire"
)

// settingsTable has a row for each setting, bound to its fields in s and op. Defaults, checks, encoding, the format gate
// and audit records all come from it. The settings are checked in this order.
//
// The columns are: the field number in the protos; the name in requests and audit records; the name in log.proto; the
// format that the setting needs; its two fields; its default; and its check.
//
// A setting of format 2 or later is stored as zero until it is set, and zero stands for its default.
func settingsTable(s *Settings, op *UpdateSettings) []setting {
	return []setting{
		modes.row(1, "mode", "mode", 1, &s.Mode, &op.Mode, Overlap, checkMode),
		durations.row(2, "forgetAfter", "forget_after_ms", 1, &s.ForgetAfter, &op.ForgetAfter, 0, checkForgetAfter),
		durations.row(32, "maxSession", "max_session_ms", 2, &s.MaxSession, &op.MaxSession, DefaultMaxSession, upTo(MaxSessionLifetime)),
		counts.row(33, "sessionsPerUser", "sessions_per_user", 2, &s.SessionsPerUser, &op.SessionsPerUser, MaxSessions, checkSessionLimit),
		times.row(34, "adoptUntil", "adopt_until_ms", 2, &s.AdoptUntil, &op.AdoptUntil, time.Time{}, checkAdoptUntil),
		texts.row(3, "issuer", "issuer", 1, &s.Issuer, &op.Issuer, "keyquorum", checkName),
		durations.row(4, "minTtl", "min_ttl_ms", 1, &s.MinTTL, &op.MinTTL, time.Second, upTo(MaxLifetime)),
		durations.row(6, "maxTtl", "max_ttl_ms", 1, &s.MaxTTL, &op.MaxTTL, 24*time.Hour, s.checkMaxTTL),
		durations.row(5, "defaultTtl", "default_ttl_ms", 1, &s.DefaultTTL, &op.DefaultTTL, 15*time.Minute, s.checkDefaultTTL),
		counts.row(8, "wantedVoters", "wanted_voters", 1, &s.WantedVoters, &op.WantedVoters, 5, checkWantedVoters),
		texts.row(9, "leaderRegion", "leader_region", 1, &s.LeaderRegion, &op.LeaderRegion, "", checkRegion),
		durations.row(10, "maxStaleness", "max_staleness_ms", 1, &s.MaxStaleness, nil, 5*time.Second, upTo(MaxStalenessLimit)),
		switches.row(30, "auditIssued", "audit_issued", 1, &s.AuditIssued, &op.AuditIssued, true, onOrOff),
		switches.row(31, "leases", "leases", 1, &s.Leases, &op.Leases, true, onOrOff),
	}
}

// table returns the rows that are bound to s.
func (s *Settings) table() []setting { return settingsTable(s, new(UpdateSettings)) }

// table returns the rows that are bound to op.
func (op *UpdateSettings) table() []setting { return settingsTable(new(Settings), op) }

// byNumber sorts rows into the order of the encoding and of audit records.
func byNumber(rows []setting) []setting {
	slices.SortFunc(rows, func(a, b setting) int { return cmp.Compare(a.number, b.number) })
	return rows
}

// formatOf returns the format that the values and changes in the rows need.
func formatOf(rows []setting) int {
	format := Format
	for _, row := range rows {
		if !row.isZero || row.hasChange {
			format = max(format, row.format)
		}
	}
	return format
}

// setting is a row of settingsTable.
type setting struct {
	number protowire.Number
	name   string
	format int
	// isZero describes the field in Settings, and hasChange the one in UpdateSettings, at the time of making the row.
	isZero, hasChange bool

	setDefault, applyChange func()
	check                   func() *Refusal
	code, codeChange        func(*codec)
	// text returns the value for audit records.
	text func() string
}

// settingType says how settings of one type are encoded, and how audit records show them.
type settingType[T comparable] struct {
	field func(*codec, protowire.Number, string, *T)
	show  func(T) string
}

var (
	modes     = settingType[Mode]{(*codec).mode, Mode.String}
	durations = settingType[time.Duration]{(*codec).duration, inSeconds}
	counts    = settingType[int]{(*codec).count, strconv.Itoa}
	switches  = settingType[bool]{(*codec).bool, strconv.FormatBool}
	texts     = settingType[string]{(*codec).text, func(s string) string { return s }}
	times     = settingType[time.Time]{(*codec).time, func(t time.Time) string { return timeText(t, time.RFC3339Nano) }}
)

// row returns a row of settingsTable. change is nil if only the founding sets the value.
func (t settingType[T]) row(
	n protowire.Number, name, logName string, format int, value *T, change **T, byDefault T, check func(string, T) *Refusal,
) setting {
	at, isTime := any(value).(*time.Time) // the zero time can have any location
	return setting{
		number: n, name: name, format: format,
		isZero:      *value == *new(T) || isTime && at.IsZero(),
		hasChange:   change != nil && *change != nil,
		setDefault:  func() { *value = byDefault },
		applyChange: func() { *value = **change },
		check:       func() *Refusal { return check(name, *value) },
		text:        func() string { return t.show(*value) },
		code:        func(c *codec) { t.field(c, n, logName, value) },
		codeChange: func(c *codec) {
			if change != nil {
				optionalField(c, n, logName, change, t.field)
			}
		},
	}
}
