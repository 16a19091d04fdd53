package rpc

import (
	"errors"
	"reflect"
	"strings"
	"time"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/keyquorum/keyquorum/fsm"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// SettingsMessage returns the message for the settings of format 1, all of which are present.
func SettingsMessage(s fsm.Settings) *v1.Settings { return SettingsMessageFor(fsm.Format, s) }

// SettingsMessageFor returns the message for all settings that a cluster of the format has.
func SettingsMessageFor(format int, s fsm.Settings) *v1.Settings {
	m := new(v1.Settings)
	s, fields := s.Effective(), m.ProtoReflect().Descriptor().Fields()
	for i := range fields.Len() {
		f := fields.Get(i)
		if v := settingToWire(settingField(&s, f).Interface()); v.IsValid() && settingFormat(f) <= max(format, fsm.Format) {
			m.ProtoReflect().Set(f, v)
		}
	}
	return m
}

// FoundingSettings returns the settings of a new cluster: the defaults, except for the fields that are present.
func FoundingSettings(m *v1.Settings, defaults fsm.Settings) fsm.Settings {
	copySettings(&defaults, m)
	return defaults
}

// SettingsChange returns the change to the fields that are present. It leaves out those that cannot change.
func SettingsChange(m *v1.Settings) (op fsm.UpdateSettings) {
	copySettings(&op, m)
	return op
}

// settingField returns the field with the same name as f in a *fsm.Settings or a *fsm.UpdateSettings. The result is not
// valid if there is none.
func settingField(in any, f protoreflect.FieldDescriptor) reflect.Value {
	return reflect.ValueOf(in).Elem().FieldByNameFunc(func(name string) bool { return strings.EqualFold(name, f.JSONName()) })
}

// settingFormat returns the format that a cluster needs for a setting.
func settingFormat(f protoreflect.FieldDescriptor) int {
	var op fsm.UpdateSettings
	if change := settingField(&op, f); change.IsValid() {
		change.Set(reflect.New(change.Type().Elem()))
	}
	return fsm.RequiredFormat(op)
}

// copySettings copies the fields that are present in m to a *fsm.Settings or a *fsm.UpdateSettings.
func copySettings(to any, m *v1.Settings) {
	m.ProtoReflect().Range(func(f protoreflect.FieldDescriptor, wire protoreflect.Value) bool {
		if field, v := settingField(to, f), settingFromWire(wire); field.IsValid() && v != nil {
			if field.Kind() == reflect.Pointer {
				field.Set(reflect.New(field.Type().Elem()))
			}
			reflect.Indirect(field).Set(reflect.ValueOf(v))
		}
		return true
	})
}

// settingToWire converts the value of a setting. The result is not valid for a time that is not set.
func settingToWire(v any) protoreflect.Value {
	switch v := v.(type) {
	case fsm.Mode:
		if v == fsm.Strict {
			return protoreflect.ValueOfEnum(v1.Settings_STRICT.Number())
		}
		return protoreflect.ValueOfEnum(v1.Settings_OVERLAP.Number())
	case int:
		return protoreflect.ValueOfUint32(uint32(v))
	case time.Duration:
		return protoreflect.ValueOfMessage(durationpb.New(v).ProtoReflect())
	case time.Time:
		if v.IsZero() {
			return protoreflect.Value{}
		}
		return protoreflect.ValueOfMessage(timestamppb.New(v).ProtoReflect())
	}
	return protoreflect.ValueOf(v)
}

// settingFromWire is the reverse of settingToWire. It returns nil for an unknown mode.
func settingFromWire(wire protoreflect.Value) any {
	switch v := wire.Interface().(type) {
	case protoreflect.EnumNumber:
		return map[v1.Settings_Mode]any{v1.Settings_OVERLAP: fsm.Overlap, v1.Settings_STRICT: fsm.Strict}[v1.Settings_Mode(v)]
	case uint32:
		return int(v)
	case protoreflect.Message:
		switch m := v.Interface().(type) {
		case *durationpb.Duration:
			return m.AsDuration()
		case *timestamppb.Timestamp:
			return m.AsTime().Truncate(time.Millisecond)
		}
	}
	return wire.Interface()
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
