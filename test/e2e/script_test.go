//go:build unix

package e2e_test

import (
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/keyquorum/keyquorum/internal/testkit"
	"github.com/keyquorum/keyquorum/test/e2e"
)

// The scripts in testdata/script call the command line as people and their scripts do. They use a cluster of three nodes at
// $N1, $N2 and $N3, whose data directories are $D1, $D2 and $D3.
func TestScripts(t *testing.T) {
	testkit.Full(t)
	runScripts(t, e2e.Start(t, 3), "script")
}

// This is the one test of the real binary at the level quick. Its node has TLS, and a data directory.
func TestFromLoginToLogout(t *testing.T) { runScripts(t, e2e.Start(t, 1), "login") }

func runScripts(t *testing.T, c *e2e.Cluster, folder string) {
	t.Helper()
	testscript.Run(t, testscript.Params{
		Dir: filepath.Join("testdata", folder),
		Setup: func(env *testscript.Env) error {
			env.Setenv("PATH", filepath.Dir(testkit.Binary(t))+":"+env.Getenv("PATH"))
			for i, n := range c.Nodes {
				env.Setenv(fmt.Sprintf("N%d", i+1), n.Addr())
				env.Setenv(fmt.Sprintf("D%d", i+1), n.Dir)
			}
			for name, value := range c.Env() {
				env.Setenv(name, value)
			}
			env.Setenv("NOBODY", e2e.FreeAddress("127.0.0.1"))
			return nil
		},
		Cmds: map[string]func(*testscript.TestScript, bool, []string){"exits": exits, "eventually": eventually},
	})
}

// exits runs a command, and checks its exit code: "exits CODE COMMAND ARGUMENT...".
func exits(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 2 {
		ts.Fatalf("usage: exits CODE COMMAND ARGUMENT...")
	}
	want, err := strconv.Atoi(args[0])
	ts.Check(err)
	got := 0
	if err := ts.Exec(args[1], args[2:]...); err != nil {
		failed, ok := errors.AsType[*exec.ExitError](err)
		if !ok {
			ts.Fatalf("%v", err)
		}
		got = failed.ExitCode()
	}
	if got != want {
		ts.Fatalf("exit code %d, want %d", got, want)
	}
}

// eventually repeats a command until it prints the text: "eventually TEXT COMMAND ARGUMENT...". Use it after a change at one
// node that another node may not have yet.
func eventually(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 2 {
		ts.Fatalf("usage: eventually TEXT COMMAND ARGUMENT...")
	}
	said := func() bool {
		_ = ts.Exec(args[1], args[2:]...) // only the output matters
		return strings.Contains(ts.ReadFile("stdout"), args[0])
	}
	if !testkit.Within(testkit.Timeout, said) {
		ts.Fatalf("it never printed %q", args[0])
	}
}
