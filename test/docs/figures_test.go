package docs_test

import (
	"regexp"
	"strings"
	"testing"

	"github.com/keyquorum/keyquorum/internal/testkit"
)

// "make compare" writes new figures to the performance page, but not to the README.
func TestTheReadmeHasTheMeasuredFigures(t *testing.T) {
	measured := testkit.ReadPage(t, "docs/reference/performance.md").Prose
	figures := regexp.MustCompile(`\| ([\d,]+) \|`).FindAllStringSubmatch(testkit.ReadPage(t, "README.md").Prose, -1)
	if len(figures) == 0 {
		t.Fatal("the README has no figures")
	}
	for _, figure := range figures {
		if !strings.Contains(measured, "| "+figure[1]+"/s") {
			t.Errorf("the README says %s per second, which is not in docs/reference/performance.md", figure[1])
		}
	}
}
