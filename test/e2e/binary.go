//go:build unix

// Package e2e runs clusters of the real binary. Each node is a process with its own data directory and sockets. Tests use the
// package to kill the leader, pause a node, empty its directory, or move it to other ports.
//
// The tests run in real time. They wait for conditions, with a timeout, and never sleep for a fixed time.
package e2e

import (
	"flag"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"
)

// root is the path of the module, relative to the tests.
const root = "../.."

// binary is the path of the keyquorum binary that Main has built.
var binary string

// atATime is how many tests run in parallel, however few cores there are: most of the time they wait.
const atATime = "6"

// Main builds the binary, runs the tests, and returns their exit code. Call it from TestMain.
func Main(m *testing.M) int {
	if clients := os.Getenv(servicesKey); clients != "" {
		return serve(clients)
	}
	dir, err := os.MkdirTemp("", "keyquorum-e2e")
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	defer os.RemoveAll(dir)
	binary = filepath.Join(dir, "keyquorum")
	build := exec.Command("go", "build", "-o", binary, "./cmd/keyquorum") //nolint:noctx // it ends with the build
	build.Dir = root
	build.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		fmt.Fprintf(os.Stderr, "build the binary: %v\n%s", err, out)
		return 1
	}
	flag.Parse()
	if err := flag.Set("test.parallel", atATime); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return m.Run()
}

// Binary returns the path of the keyquorum binary.
func Binary(t testing.TB) string {
	t.Helper()
	if err := noteSources(); err != nil {
		t.Fatal(err)
	}
	return binary
}

// noteSources reads the folders of the binary's source code. go test reuses a cached result if the files that the tests opened
// have not changed, and it does not see what go build opens.
var noteSources = sync.OnceValue(func() error {
	return filepath.WalkDir(root, func(_ string, entry fs.DirEntry, err error) error {
		if err == nil && entry.IsDir() && (entry.Name() == ".git" || entry.Name() == "bin") {
			return filepath.SkipDir
		}
		return err
	})
})
