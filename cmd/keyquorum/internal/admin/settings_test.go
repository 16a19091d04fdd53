package admin

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/rpc"
)

// The reference of the settings is generated from this help.
func TestEachClusterSettingHasHelpAndCanBeTyped(t *testing.T) {
	help := "\n" + new(Settings).Help()
	defaults := rpc.SettingsMessageFor(fsm.NewestFormat, fsm.DefaultSettings())
	var typed Settings
	for _, setting := range SettingsOf(defaults) {
		line := setting[0] + "=" + setting[1]
		if !strings.Contains(help, "\n"+line+": ") {
			t.Errorf("Help in cmd/keyquorum/internal/admin/settings.go needs a line that begins with %q", line+": ")
		}
		if err := typed.set(line); err != nil && setting[1] != "" { // a time that is not set cannot be typed
			t.Errorf("%s: %v", line, err)
		}
	}
	if !proto.Equal(&typed.Given, defaults) {
		t.Errorf("typing the defaults gives %v, want %v", &typed.Given, defaults)
	}
}
