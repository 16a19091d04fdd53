package released

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"testing"

	"github.com/keyquorum/keyquorum/internal/testkit"
)

func TestTheManualListsTheSameReleases(t *testing.T) {
	page, err := os.ReadFile(testkit.Root("docs", "reference", "releases.md"))
	if err != nil {
		t.Fatal(err)
	}
	var listed []Release
	for _, row := range regexp.MustCompile("(?m)^\\| (\\S+) \\| `(\\w+)` \\| (\\d+)").FindAllStringSubmatch(string(page), -1) {
		r := Release{Version: row[1], Commit: row[2]}
		fmt.Sscan(row[3], &r.Format)
		listed = append(listed, r)
	}
	if !slices.Equal(listed, All) {
		t.Errorf("the manual lists %v, and the tests use %v", listed, All)
	}
}
