// Package testkit has what the tests of several packages share: the switch for long tests, the built binary, waiting,
// and logs. Only tests and their harnesses import it. It is not below test/internal, because the tests of cmd, client
// and node could not import it from there.
package testkit

import (
	"fmt"
	"os"
	"testing"
)

// Switch is the environment variable that selects how much is tested: quick (the default), full or deep.
// docs/internals/testing.md says what runs at each level. Its name lacks the prefix KEYQUORUM_, because the binary
// reads such variables as its settings.
const Switch = "KQ_TESTS"

// ByLevel returns the value for the selected level, such as a number of rounds or seeds.
func ByLevel[T any](quick, full, deep T) T {
	switch level := os.Getenv(Switch); level {
	case "", "quick":
		return quick
	case "full":
		return full
	case "deep":
		return deep
	default:
		panic(fmt.Sprintf("%s is %q: set it to quick, full or deep", Switch, level))
	}
}

// Quick reports whether only the quick tests run.
func Quick() bool { return ByLevel(true, false, false) }

// Full skips the test at the level quick.
func Full(t testing.TB) {
	t.Helper()
	if Quick() {
		t.Skipf("a long test: set %s=full to run it", Switch)
	}
}
