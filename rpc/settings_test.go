package rpc

import (
	"reflect"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/rpcspec"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// sampleSettings has a value of each type of setting.
var sampleSettings = map[reflect.Type]any{
	reflect.TypeFor[fsm.Mode](): fsm.Strict, reflect.TypeFor[string](): "x", reflect.TypeFor[int](): 7, reflect.TypeFor[bool](): true,
	reflect.TypeFor[time.Duration](): time.Minute, reflect.TypeFor[time.Time](): time.UnixMilli(1_800_000_000_123).UTC(),
}

func TestEachSettingIsInTheAPI(t *testing.T) {
	fields := new(v1.Settings).ProtoReflect().Descriptor().Fields()
	if n := reflect.TypeFor[fsm.Settings]().NumField(); n > fields.Len() {
		t.Errorf("fsm.Settings has %d settings, and the message Settings in cluster.proto %d: add the missing one", n, fields.Len())
	}
	for i := range fields.Len() {
		f := fields.Get(i)
		if !settingField(new(fsm.Settings), f).IsValid() {
			t.Fatalf("the setting %s of cluster.proto needs a field of the same name in fsm.Settings", f.Name())
		}
	}
	for i := range fields.Len() {
		t.Run(string(fields.Get(i).Name()), func(t *testing.T) { checkSettingInAPI(t, fields.Get(i)) })
	}
}

func checkSettingInAPI(t *testing.T, f protoreflect.FieldDescriptor) {
	if !f.HasPresence() && f.Enum() == nil {
		t.Error("mark it optional in cluster.proto, or it cannot be changed to zero")
	}
	var want fsm.Settings
	field := settingField(&want, f)
	field.Set(reflect.ValueOf(sampleSettings[field.Type()]))

	m, format := new(v1.Settings), settingFormat(f)
	m.ProtoReflect().Set(f, SettingsMessageFor(format, want).ProtoReflect().Get(f))
	if got := FoundingSettings(m, fsm.Settings{}); got != want {
		t.Errorf("Init turns %v into %+v", m, got)
	}
	if got := (fsm.Settings{}).With(SettingsChange(m)); got != want && f.Name() != "max_staleness" {
		t.Error("it cannot be changed: it needs a field in fsm.UpdateSettings and a row in fsm/settingstable.go")
	}
	if format > fsm.Format && SettingsMessageFor(format-1, want).ProtoReflect().Has(f) {
		t.Errorf("a cluster of format %d shows it", format-1)
	}
	for _, req := range []proto.Message{&v1.InitRequest{Settings: m}, &v1.UpdateSettingsRequest{Settings: m}} {
		if asJSON := rpcspec.Of(req).NeedsJSON(req); asJSON != (format > fsm.Format) {
			t.Errorf("fsm/settingstable.go gives it format %d, but sent as JSON is %v for %T", format, asJSON, req)
		}
	}
}
