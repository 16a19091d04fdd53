package docs_test

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/keyquorum/keyquorum/internal/testkit"
)

// releasedLinks has the pages that the alerts, messages, help, chart and compose file of release 0.1.0 name, with the
// headings that they link to. Installed copies of that release keep naming them, so nothing may leave this list.
var releasedLinks = map[string][]string{
	"docs/ACCESS.md":     nil,
	"docs/AUDIT.md":      {"Retention"},
	"docs/BACKUP.md":     nil,
	"docs/GATEWAYS.md":   nil,
	"docs/HTTP.md":       nil,
	"docs/INSTALL.md":    nil,
	"docs/KUBERNETES.md": nil,
	"docs/MIGRATING.md":  nil,
	"docs/MONITORING.md": nil,
	"docs/OPERATIONS.md": {
		"What a node needs",
		"The keyring",
		"Rotating the master key",
		"Clients, gateways and leases",
		"Status",
		"No leader",
		"A node is gone",
		"A majority is gone",
		"A disk is full or gone",
		"A node is overloaded",
		"The clocks were wrong",
		"A certificate has expired",
		"A credential leaked",
		"Everybody has to log in again",
		"Log-outs are slow",
	},
	"docs/RULES.md":     nil,
	"docs/UPGRADING.md": nil,
}

// The test of all links checks that the targets exist.
func TestLinksOfEarlierReleasesLeadIntoTheManual(t *testing.T) {
	intoManual := regexp.MustCompile(`\]\((guides|operating|reference|runbooks)/`)
	for name, headings := range releasedLinks {
		page := testkit.ReadPage(t, name)
		for _, heading := range headings {
			if !slices.Contains(page.Headings, heading) {
				t.Errorf("%s has lost the heading %q", name, heading)
			}
		}
		for section := range strings.SplitSeq(page.Prose, "\n#") {
			if title, text, _ := strings.Cut(section, "\n"); !intoManual.MatchString(text) {
				t.Errorf("%s has no link into the manual under %q", name, strings.Trim(title, "# "))
			}
		}
	}
}
