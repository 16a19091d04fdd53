package arch

import (
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/keyquorum/keyquorum/internal/testkit"
)

// suiteRules keep the tests quick and steady. If the tests of a package match has, they must also match needs.
var suiteRules = []struct{ has, needs, advice string }{
	{
		`clienttest\.New|e2e\.(New|Start)\w*\(|testkit\.Binary\(|/internal/server"`, `(testkit\.RealTime|e2e\.Main)\(m\)`,
		"it has nodes in real time: call testkit.RealTime from TestMain",
	},
	{
		`/test/(sim|cluster|model/explore)"`, `(testkit\.(Search|RealTime)|e2e\.Main)\(m\)`,
		"it is bound by the processor: call testkit.Search from TestMain",
	},
	{`testing\.Short\(\)|Bool\("(full|long|deep)"`, `^$`, "it has a switch of its own: use testkit.Full or testkit.ByLevel"},
}

func TestSuitesTakeTurnsAndShareTheSwitch(t *testing.T) {
	sources := make(map[string]string)
	for _, p := range packages(t) {
		folder, _ := path(p.ImportPath)
		files, _ := filepath.Glob(testkit.Root(folder, "*_test.go"))
		for _, file := range files {
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			sources[folder] += string(text)
		}
	}
	delete(sources, "test/arch") // it has the patterns
	for _, folder := range slices.Sorted(maps.Keys(sources)) {
		for _, r := range suiteRules {
			if regexp.MustCompile(r.has).MatchString(sources[folder]) && !regexp.MustCompile(r.needs).MatchString(sources[folder]) {
				t.Errorf("%s: %s", folder, r.advice)
			}
		}
	}
}

func TestNothingThatShipsHasTheTestKit(t *testing.T) {
	for _, p := range packages(t) {
		if folder, _ := path(p.ImportPath); !strings.HasPrefix(folder, "test/") && slices.Contains(p.Deps, module+"/internal/testkit") {
			t.Errorf("%s depends on internal/testkit, which is only for tests", folder)
		}
	}
}
