package testkit

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
)

// Root returns the absolute path of a file or folder of the repository, or without a name that of the repository.
func Root(name ...string) string { return filepath.Join(root, filepath.Join(name...)) }

// root is found before any test can change the working directory.
var root = func() string {
	dir, _ := os.Getwd()
	for ; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, "cmd", "keyquorum", "main.go")); err == nil {
			break
		}
	}
	return dir
}()

// Binary returns the path of the keyquorum binary. All test processes share one file in Go's build cache: the first
// links it, and the others find it up to date.
func Binary(t testing.TB) string {
	t.Helper()
	path, err := binary()
	if err != nil {
		t.Fatalf("build the binary: %v", err)
	}
	return path
}

var binary = sync.OnceValues(func() (string, error) {
	building, err := lock("binary", exclusive)
	if err != nil {
		return "", err
	}
	defer building.Close()
	// The quick tests link the packages that go test has compiled already. The others use a static build, as users do.
	path := filepath.Join(filepath.Dir(building.Name()), ByLevel("quick", "static", "static"), "keyquorum")
	static := []string{"CGO_ENABLED=0", "GOFLAGS=-trimpath -buildvcs=false"}
	_, err = goCommand(ByLevel(nil, static, static), "build", "-ldflags=-w", "-o", path, "./cmd/keyquorum")
	return path, errors.Join(err, noteSources())
})

// sharedDir is the folder that the test processes of this checkout share.
var sharedDir = sync.OnceValues(func() (string, error) {
	cache, err := goCommand(nil, "env", "GOCACHE")
	if err != nil {
		return "", err
	}
	dir := filepath.Join(strings.TrimSpace(cache), "keyquorum", fmt.Sprintf("%.8x", sha256.Sum256([]byte(root))))
	return dir, os.MkdirAll(dir, 0o750)
})

func goCommand(env []string, args ...string) (string, error) {
	cmd := exec.Command("go", args...) //nolint:noctx,gosec // it ends with the build; the arguments are ours
	cmd.Dir, cmd.Env = root, append(os.Environ(), env...)
	out, err := cmd.Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		err = fmt.Errorf("%w\n%s", err, exit.Stderr)
	}
	return string(out), err
}

// noteSources reads the folders of the binary's source code. go test reuses a cached result if the files that the tests
// opened have not changed, and it does not see what go build opens.
func noteSources() error {
	return filepath.WalkDir(root, func(_ string, entry fs.DirEntry, err error) error {
		if err == nil && entry.IsDir() && (entry.Name() == ".git" || entry.Name() == "bin") {
			return filepath.SkipDir
		}
		return err
	})
}
