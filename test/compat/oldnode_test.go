//go:build unix

package compat

import (
	"strings"
	"testing"
)

func TestAReleasedNodeCarriesOutNoPartOfANewRequest(t *testing.T) {
	old, now := release(t, "0.0.2"), current(t)
	at := " --addr " + old.serve(t, "dev")
	old.output(t, "issue ada --session phone"+at)
	old.output(t, "issue ada --session laptop"+at)
	state := func() string {
		return now.output(t, "sessions"+at) + now.output(t, "settings"+at) + now.output(t, "api-token"+at)
	}
	before := state()
	for _, line := range []string{
		"issue bob --refresh", "issue bob --label phone", "refresh kqr_x", "revoke ada --except laptop",
		"set-claims ada --claims {}", "settings default-ttl=5m max-session=7d", "settings adopt-until=7d",
		"init sessions-per-user=3", "api-token create --ttl 1d --role refresher",
		"api-token create --ttl 1d --role issuer --max-session 1d",
		"api-token create --ttl 1d --role issuer,refresher --max-session 1d",
	} {
		out, err := now.command(t, strings.Fields(line+at)...).CombinedOutput()
		if err == nil || !strings.Contains(string(out), `"keyquorum upgrade"`) {
			t.Errorf("%s: %v\n%s", line, err, out)
		}
	}
	if after := state(); after != before {
		t.Errorf("the node had\n%s\nand now has\n%s", before, after)
	}
}
