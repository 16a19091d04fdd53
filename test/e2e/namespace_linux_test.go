package e2e_test

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/keyquorum/keyquorum/internal/testkit"
)

// unshared is set for the process that inOwnNetwork starts.
const unshared = "GO_TEST_OWN_NETWORK"

// inOwnNetwork reports whether the test is in a network namespace of its own, which it may change and capture. If it is not,
// inOwnNetwork runs the test again in such a namespace and takes over its result. The caller must then return.
func inOwnNetwork(t *testing.T) bool {
	t.Helper()
	ip, unshare := testkit.Program(t, "ip"), testkit.Program(t, "unshare")
	if os.Getenv(unshared) != "" {
		if links := strings.TrimSpace(run(t, ip, "-o", "link")); strings.Contains(links, "\n") || !strings.Contains(links, " lo:") {
			t.Fatalf("this network is not the test's own:\n%s", links)
		}
		run(t, ip, "link", "set", "lo", "up")
		return true
	}
	if os.Geteuid() != 0 {
		t.Skip("needs root: it creates a network namespace")
	}
	again := exec.CommandContext(t.Context(), unshare, "--net", os.Args[0], "-test.v", "-test.run", "^"+t.Name()+"$")
	again.Env = append(os.Environ(), unshared+"=1")
	out, err := again.CombinedOutput()
	t.Logf("\n%s", out)
	if err != nil || !strings.Contains(string(out), "--- PASS: "+t.Name()+" ") {
		t.Errorf("it did not pass in its own network: %v", err)
	}
	return false
}
