// Package image builds the container image for the tests that need docker.
package image

import (
	"os/exec"
	"testing"

	"github.com/keyquorum/keyquorum/internal/testkit"
)

// Build runs "make image", and returns the name. It skips the test at the level quick, and without docker.
func Build(t testing.TB, name string) string {
	t.Helper()
	testkit.Program(t, "docker")
	build := exec.CommandContext(t.Context(), "make", "-C", testkit.Root(), "image", "IMAGE="+name)
	testkit.Alone(t, "image", func() { // each build lays out bin/image anew
		if out, err := build.CombinedOutput(); err != nil {
			t.Fatalf("build the image: %v\n%s", err, out)
		}
	})
	return name
}
