// Package released builds earlier releases from the git history, for the checks that compare this tree with them.
package released

import (
	"archive/zip"
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"

	"github.com/keyquorum/keyquorum/internal/filelock"
	"github.com/keyquorum/keyquorum/internal/testkit"
)

// Release is a row of the table in docs/reference/releases.md.
type Release struct {
	Version, Commit string
	// Format is the newest data format that the release reads.
	Format int
}

// All has the releases, oldest first.
var All = []Release{
	{"0.0.1", "1cfdf08", 1},
	{"0.0.2", "69070c3", 1},
	{"0.1.0", "e58046d", 2},
}

// Latest returns the version of the newest release.
func Latest() string { return All[len(All)-1].Version }

// Checkout is the source of a release, and the binary that was built from it.
type Checkout struct {
	Release
	Dir, Binary string
}

// Get is Build for a test. The quick tests need neither git nor its history, so it skips the test at that level.
func Get(t testing.TB, version string) Checkout {
	t.Helper()
	testkit.Full(t)
	c, err := Build(version)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// Build returns the checkout of a release in bin/_released. If there is none yet, one caller makes it, and the others
// wait, also those in other processes.
func Build(version string) (Checkout, error) {
	i := slices.IndexFunc(All, func(r Release) bool { return r.Version == version })
	if i < 0 {
		return Checkout{}, fmt.Errorf("there is no release %q: docs/reference/releases.md lists the versions", version)
	}
	dir := testkit.Root("bin", "_released", version)
	c := Checkout{All[i], dir, filepath.Join(dir, "bin", "keyquorum")}
	if err := c.buildOnce(); err != nil {
		return Checkout{}, fmt.Errorf("build release %s from commit %s of the git history: %w", version, c.Commit, err)
	}
	return c, nil
}

func (c Checkout) buildOnce() error {
	if err := os.MkdirAll(filepath.Dir(c.Dir), 0o755); err != nil {
		return err
	}
	lock, err := os.Create(c.Dir + ".lock")
	if err != nil {
		return err
	}
	defer lock.Close()
	testkit.Within(10*testkit.Timeout, func() bool {
		err = filelock.Lock(lock)
		return !errors.Is(err, filelock.ErrInUse)
	})
	if err != nil {
		return err
	}
	if _, err := os.Stat(c.Binary); err == nil {
		return nil
	}
	if err := c.extract(); err != nil {
		return err
	}
	// The binary gets its name last, so that an interrupted build is repeated.
	_, err = run(c.Dir, "go", "build", "-trimpath", "-ldflags", "-s -w -X main.version="+c.Version,
		"-o", c.Binary+".partial", "./cmd/keyquorum")
	if err != nil {
		return err
	}
	return os.Rename(c.Binary+".partial", c.Binary)
}

func (c Checkout) extract() error {
	archive, err := run(testkit.Root(), "git", "archive", "--format=zip", "-0", c.Commit)
	if err != nil {
		return err
	}
	files, err := zip.NewReader(bytes.NewReader(archive), int64(len(archive)))
	if err != nil {
		return err
	}
	if err := os.RemoveAll(c.Dir); err != nil {
		return err
	}
	return os.CopyFS(c.Dir, files)
}

// run returns the output of a program. Go builds as `make build` does, whatever the flags of the tests are.
func run(dir, program string, args ...string) ([]byte, error) {
	cmd := exec.Command(program, args...) //nolint:noctx // it ends with the build
	cmd.Dir, cmd.Env = dir, append(os.Environ(), "CGO_ENABLED=0", "GOFLAGS=-buildvcs=false", "GOWORK=off")
	out, err := cmd.Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		err = fmt.Errorf("%s: %w\n%s", program, err, exit.Stderr)
	}
	return out, err
}
