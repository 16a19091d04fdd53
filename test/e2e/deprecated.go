package e2e

import (
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/internal/testkit"
)

// Timeout is how long Await waits for a condition.
//
// Deprecated: The tests of this repository use testkit.Timeout.
const Timeout = testkit.Timeout

// Await waits until ok returns true. It fails the test after Timeout.
//
// Deprecated: The tests of this repository use testkit.Await.
func Await(t testing.TB, what string, ok func() bool) {
	t.Helper()
	testkit.Await(t, what, ok)
}

// Within waits until ok returns true, and reports whether that happened within the limit.
//
// Deprecated: The tests of this repository use testkit.Within.
func Within(limit time.Duration, ok func() bool) bool { return testkit.Within(limit, ok) }

// Binary returns the path of the keyquorum binary.
//
// Deprecated: The tests of this repository use testkit.Binary.
func Binary(t testing.TB) string {
	t.Helper()
	return testkit.Binary(t)
}

// Program returns the path of another program that the test needs. It skips the test at the level quick, and if the program
// is missing, except in CI.
//
// Deprecated: The tests of this repository use testkit.Program.
func Program(t testing.TB, name string) string {
	t.Helper()
	return testkit.Program(t, name)
}
