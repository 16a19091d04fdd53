package fsm

import (
	"bytes"
	"fmt"
	"math"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/keyquorum/keyquorum/internal/audit"
)

// releasedSettings has the settings of each released format. Nodes of that format know no others, so a list never changes.
var releasedSettings = map[int][]string{
	1: {
		"mode", "forgetAfter", "issuer", "minTtl", "defaultTtl", "maxTtl", "wantedVoters", "leaderRegion", "maxStaleness",
		"auditIssued", "leases",
	},
	2: {"maxSession", "sessionsPerUser", "adoptUntil"},
}

// settingSample has two values of a type: one that can be stored, also as text for protobuf, and one that no setting accepts.
type settingSample struct {
	value   any
	inProto string
	absurd  any
}

var settingSamples = map[reflect.Type]settingSample{
	reflect.TypeFor[Mode]():          {Strict, "MODE_STRICT", Mode(9)},
	reflect.TypeFor[string]():        {"x", `"x"`, strings.Repeat("x", 1<<20)},
	reflect.TypeFor[int]():           {7, "7", math.MaxInt32},
	reflect.TypeFor[bool]():          {true, "true", nil},
	reflect.TypeFor[time.Duration](): {7 * time.Second, "7000", time.Duration(maxMillis) * time.Millisecond},
	reflect.TypeFor[time.Time]():     {at(7), "1800000007000", time.UnixMilli(maxTime + 1)},
}

// settingUnderTest is a field of Settings with its row.
type settingUnderTest struct {
	setting
	settingSample

	field string
}

// settings returns the defaults, except that this setting has the value v.
func (s settingUnderTest) settings(v any) Settings {
	all := DefaultSettings()
	reflect.ValueOf(&all).Elem().FieldByName(s.field).Set(reflect.ValueOf(v))
	return all
}

// change returns the operation that sets this setting to v; false if there is none.
func (s settingUnderTest) change(v any) (op UpdateSettings, ok bool) {
	field := reflect.ValueOf(&op).Elem().FieldByName(s.field)
	if field.IsValid() {
		field.Set(reflect.New(field.Type().Elem()))
		field.Elem().Set(reflect.ValueOf(v))
	}
	return op, field.IsValid()
}

func TestEachSettingIsComplete(t *testing.T) {
	rows := settingsTable
	for _, row := range rows {
		if _, found := fieldNamed[Settings, any](row.name); !found {
			t.Fatalf("the setting %s needs a field in the struct Settings", row.name)
		}
	}
	for _, message := range []protoreflect.Name{"Settings", "UpdateSettings"} {
		fields := schema().Messages().ByName(message).Fields()
		for i := range fields.Len() {
			if !slices.ContainsFunc(rows, func(row setting) bool { return row.number == fields.Get(i).Number() }) {
				t.Errorf("%s of log.proto needs a row in fsm/settingstable.go", fields.Get(i).FullName())
			}
		}
	}
	for field := range reflect.TypeFor[Settings]().Fields() {
		i := slices.IndexFunc(rows, func(row setting) bool { return strings.EqualFold(row.name, field.Name) })
		if i < 0 {
			t.Errorf("Settings.%s needs a row with that name in fsm/settingstable.go", field.Name)
			continue
		}
		s := settingUnderTest{rows[i], settingSamples[field.Type], field.Name}
		t.Run(s.name, func(t *testing.T) {
			s.checkFormat(t)
			s.checkLimits(t)
			s.checkAudit(t)
			s.checkEncoding(t)
		})
	}
}

func (s settingUnderTest) checkFormat(t *testing.T) {
	if names, released := releasedSettings[s.format]; released && !slices.Contains(names, s.name) {
		t.Errorf("nodes of format %d do not know it: give its row an unreleased format", s.format)
	}
	if s.format > NewestFormat {
		t.Errorf("its row has format %d: add that format first, with fsm.NewestFormat", s.format)
	}
	if got := RequiredFormat(Found{Settings: s.settings(s.value)}); got != s.format {
		t.Errorf("founding with it needs format %d, but its row says %d", got, s.format)
	}
	if op, ok := s.change(s.value); ok && RequiredFormat(op) != s.format {
		t.Errorf("changing it needs format %d, but its row says %d", RequiredFormat(op), s.format)
	}
}

func (s settingUnderTest) checkLimits(t *testing.T) {
	if s.absurd != nil {
		all := s.settings(s.absurd)
		if r := all.check(); r == nil || r.Field != s.name {
			t.Errorf("the check in its row must refuse an absurd value, and name the setting: got %v", r)
		}
	}
	zero := reflect.Zero(reflect.TypeOf(s.value)).Interface()
	meaning := reflect.ValueOf(s.settings(zero).Effective()).FieldByName(s.field)
	if op, ok := s.change(zero); ok && !meaning.IsZero() && op.check() == nil {
		t.Error("zero stands for its default, so the check in its row must refuse zero")
	}
}

func (s settingUnderTest) checkAudit(t *testing.T) {
	before, after := s.settings(reflect.Zero(reflect.TypeOf(s.value)).Interface()), s.settings(s.value)
	if op, ok := s.change(s.value); ok && before.With(op) != after {
		t.Error("its fields in Settings and UpdateSettings do not belong together")
	}
	named := func(c audit.Change) bool { return c.Name == s.name }
	if changes := settingsChanges(&before, &after); len(changes) != 1 || !named(changes[0]) {
		t.Errorf("the audit record of a change has %v", changes)
	}
	if changes := settingsChanges(nil, &after); !slices.ContainsFunc(changes, named) {
		t.Errorf("the audit record of the founding has %v", changes)
	}
}

// checkEncoding compares the codec with protobuf's own encoder.
func (s settingUnderTest) checkEncoding(t *testing.T) {
	alone := Settings{Mode: Strict} // the mode is required
	reflect.ValueOf(&alone).Elem().FieldByName(s.field).Set(reflect.ValueOf(s.value))
	messages := map[protoreflect.Name]message{"Settings": &alone}
	if op, ok := s.change(s.value); ok {
		op.Mode = new(Strict)
		messages["UpdateSettings"] = &op
	}
	for name, m := range messages {
		f := schema().Messages().ByName(name).Fields().ByNumber(s.number)
		if f == nil || strings.TrimSuffix(f.JSONName(), "Ms") != s.name {
			t.Errorf(`the message %s in log.proto needs it as field %d; then run "make generate"`, name, s.number)
			continue
		}
		text := fmt.Sprintf("%s: %s", f.Name(), s.inProto)
		if s.name != "mode" {
			text += " mode: MODE_STRICT"
		}
		if got, err := encode(nil, m); err != nil || !bytes.Equal(got, textproto(name, text)) {
			t.Errorf("%s{%s} is encoded to %x, %v", name, text, got, err)
		}
	}
}
