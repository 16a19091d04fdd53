//go:build linux

package compose

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/keyquorum/keyquorum/internal/testkit"
)

// What is sent to the engine for a build has all sources, and none of the secrets that README and the documents have one make.
func TestTheBuildContextHasSourcesAndNoSecrets(t *testing.T) {
	testkit.Program(t, "docker")
	d := &deployment{T: t, env: os.Environ()}
	ignore, err := os.ReadFile(testkit.Root(".dockerignore"))
	if err != nil {
		t.Fatal(err)
	}
	context := t.TempDir()
	sources := strings.Fields(d.must("git", "-C", testkit.Root(), "ls-files", "*.go", "*.proto", "go.*", "Makefile"))
	for _, file := range append(sources, ".dockerignore", "token", "n1/raft.db") {
		if err := os.MkdirAll(filepath.Join(context, filepath.Dir(file)), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(context, file), ignore, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	d.must(testkit.Binary(t), "setup", filepath.Join(context, "cluster"))
	d.must(testkit.Binary(t), "keyring", "init", filepath.Join(context, "keyring"))
	const image = "keyquorum-test-context"
	if r := d.run(t.Context(), "FROM scratch\nCOPY . /\nCMD [\"x\"]\n", "docker", "build", "--quiet", "--tag", image, "--file", "-", context); r.code != 0 {
		t.Fatal(r.errors)
	}
	defer d.must("docker", "rmi", image)
	container := strings.TrimSpace(d.must("docker", "create", image))
	defer d.must("docker", "rm", container)
	tar := filepath.Join(t.TempDir(), "files")
	d.must("docker", "export", "--output", tar, container)
	sent := strings.Split(d.must("tar", "--list", "--file", tar), "\n")
	for _, file := range sources {
		if !slices.Contains(sent, file) {
			t.Errorf("%s is missing", file)
		}
	}
	for _, file := range sent {
		if secret := regexp.MustCompile(`(^|/)(token|raft\.db|keyring|[^/]*\.key)$`); secret.MatchString(file) {
			t.Errorf("%s is sent too", file)
		}
	}
}
