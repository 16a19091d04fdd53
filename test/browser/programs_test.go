// Package browser uses the console, the example application, a site with subdomains and the report of a chaos run as their
// users do: with a real browser and real processes. It is a module of its own, so that only it depends on chromedp.
package browser

import (
	"encoding/json"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/keyquorum/keyquorum/internal/testkit"
	"github.com/keyquorum/keyquorum/test/internal/process"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// run starts a program, which must end in good order at the end of the test. It returns the program's standard output.
func run(t *testing.T, env []string, program string, args ...string) *testkit.Log {
	t.Helper()
	var out testkit.Log
	cmd := process.Command(program, args...)
	cmd.Env, cmd.Stdout = append(cmd.Env, env...), &out
	p := process.Start(t, cmd)
	t.Cleanup(func() {
		if code := p.Terminate(); code != 0 {
			t.Errorf("%s ended with exit code %d", cmd, code)
		}
	})
	return &out
}

// startDev runs "keyquorum dev", and returns the URLs of its node and its console.
func startDev(t *testing.T) (node, console string) {
	t.Helper()
	line := run(t, nil, testkit.Binary(t), "dev", "--listen", "127.0.0.1:0", "--json").Await(t, `^.*\n`)[0]
	var dev struct{ URL, Console string }
	must(t, json.Unmarshal([]byte(line), &dev))
	return dev.URL, dev.Console
}

func buildExample(t *testing.T) string {
	t.Helper()
	program := filepath.Join(t.TempDir(), "webapp")
	build := exec.CommandContext(t.Context(), "go", "build", "-C", testkit.Root(), "-ldflags=-w", "-o", program, "./docs/examples/webapp")
	build.Stderr = t.Output()
	must(t, build.Run())
	return program
}

// startExample runs an instance of the example application, and returns its URL and the passwords that it has made.
func startExample(t *testing.T, program string, env ...string) (url, adas, bobs string) {
	t.Helper()
	printed := run(t, env, program, "--listen", "127.0.0.1:0").Await(t, `^(\S+)\n.*as ada with the password (\w+).* as bob with (\w+)\.`)
	return printed[1], printed[2], printed[3]
}
