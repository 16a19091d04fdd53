package testkit

import (
	"os"
	"os/exec"
	"testing"
)

// Program returns the path of another program that the test needs, such as curl or nginx. The quick tests need only Go,
// so the test is skipped at that level. If the program is missing, the test is skipped too, except in CI.
func Program(t testing.TB, name string) string {
	t.Helper()
	Full(t)
	path, err := exec.LookPath(name)
	switch {
	case err != nil && os.Getenv("CI") != "":
		t.Fatalf("%s is not installed, and CI must run this test", name)
	case err != nil:
		t.Skipf("%s is not installed", name)
	}
	return path
}
