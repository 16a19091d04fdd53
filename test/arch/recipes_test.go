package arch

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/keyquorum/keyquorum/internal/rpcspec"
	"github.com/keyquorum/keyquorum/internal/testkit"
)

// sources returns the text of all files whose paths pass the filter.
func sources(t *testing.T, wanted func(path string) bool) string {
	t.Helper()
	var all strings.Builder
	for _, path := range testkit.Files(t) {
		if wanted(path) {
			text, err := os.ReadFile(testkit.Root(path))
			if err != nil {
				t.Fatal(err)
			}
			all.Write(text)
		}
	}
	return all.String()
}

// A write that is not passed to the leader works in a cluster of one node, and fails at every follower.
func TestEachWriteIsPassedToTheLeader(t *testing.T) {
	code := sources(t, func(path string) bool {
		return strings.HasPrefix(path, "node/") && !strings.HasSuffix(path, "_test.go")
	})
	for _, row := range rpcspec.All {
		if !row.Class.Writes() || row.Founding {
			continue
		}
		method := regexp.MustCompile(`(?s)\) ` + string(row.Method.Name()) + `\([^)]*\*v1\.` + string(row.Method.Input().Name()) + `\b.*?\n}\n`)
		if !strings.Contains(strings.Join(method.FindAllString(code, -1), ""), "rpc.AtLeader(") {
			t.Errorf("%s is a write: its method in a package below node must call rpc.AtLeader", row.Path)
		}
	}
}

func TestTheRecipesNameTestsAndFilesThatExist(t *testing.T) {
	page := testkit.ReadPage(t, "docs/internals/recipes.md")
	tests := sources(t, func(path string) bool { return strings.HasSuffix(path, "_test.go") })
	for _, name := range regexp.MustCompile(`\bTest[A-Z]\w+`).FindAllString(page.Prose, -1) {
		if !strings.Contains(tests, "\nfunc "+name+"(") {
			t.Errorf("%s names %s, which does not exist", page.Path, name)
		}
	}
	for _, match := range regexp.MustCompile("`(\\w+(?:/[\\w.-]+)+)`").FindAllStringSubmatch(page.Prose, -1) {
		if _, err := os.Stat(testkit.Root(match[1])); err != nil {
			t.Errorf("%s names %s, which does not exist", page.Path, match[1])
		}
	}
}
