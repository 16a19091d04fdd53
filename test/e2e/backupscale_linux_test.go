package e2e_test

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/test/e2e"
)

// TestBackupAtScale measures a backup and a recovery of two sessions per user. Memory is compared with that of the node
// that served them. The results are in docs/PERFORMANCE.md.
func TestBackupAtScale(t *testing.T) {
	if *users == 0 {
		t.Skip("takes minutes: set -users 500000")
	}
	c := e2e.Start(t, 1)
	n, file := c.Nodes[0], filepath.Join(t.TempDir(), "last.backup")
	sessions := len(issueToAll(t, c.Client()))
	serving := memory(t, n, "VmRSS")
	t.Logf("a node with %d sessions: %d MiB resident", sessions, serving>>20)
	n.Kill()
	report := func(what string, took time.Duration, peak int64) {
		t.Logf("%s: %.1f s, peak %d MiB, %.2f times the node's", what, took.Seconds(), peak>>20,
			float64(peak)/float64(serving))
	}

	out, took, peak := runMeasured(t, c, "backup", "create", "--data-dir", n.Dir, "--keyring", c.Keyring(),
		"--with-sessions", "--output", file, "--json")
	report(fmt.Sprintf("backup create (%d MiB)", size(t, file)>>20), took, peak)
	var created struct {
		Sessions       int    `json:"sessions"`
		CompleteBefore string `json:"completeBefore"`
	}
	if err := json.Unmarshal([]byte(out), &created); err != nil || created.Sessions != sessions {
		t.Fatalf("want %d sessions in %s: %v", sessions, out, err)
	}
	_, took, peak = runMeasured(t, c, "backup", "show", file, "--keyring", c.Keyring())
	report("backup show", took, peak)

	n.Empty()
	n.Start()
	start := time.Now()
	_, took, peak = runMeasured(t, c, "init", "--addr", n.Addr(), "--from", file, "--old-cluster-is-off",
		"--keep-sessions", "--accept-loss-after", created.CompleteBefore)
	report("init --from", took, peak)
	n.AwaitReady()
	report("the recovering node, until ready", time.Since(start), memory(t, n, "VmHWM"))
	last, err := n.API().Sessions(t.Context(), &v1.SessionsRequest{User: fmt.Sprintf("user-%08d", *users-1)})
	if len(last.GetSessions()) != 2 {
		t.Errorf("the last user has %d sessions, want 2: %v", len(last.GetSessions()), err)
	}
}

// runMeasured runs keyquorum. It polls for the peak memory, because a child's rusage includes its parent's.
func runMeasured(t *testing.T, c *e2e.Cluster, args ...string) (out string, took time.Duration, peak int64) {
	t.Helper()
	var stdout strings.Builder
	cmd := exec.CommandContext(t.Context(), e2e.Binary(t), args...)
	cmd.Stdout, cmd.Stderr = &stdout, t.Output()
	for name, value := range c.Env() {
		cmd.Env = append(cmd.Env, name+"="+value)
	}
	start := time.Now()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	for range time.Tick(5 * time.Millisecond) {
		status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", cmd.Process.Pid))
		_, rest, _ := strings.Cut(string(status), "VmHWM:")
		if _, err := fmt.Sscan(rest, &peak); err != nil {
			break // it has exited
		}
	}
	if err := cmd.Wait(); err != nil {
		t.Fatalf("%v: %v", args, err)
	}
	return stdout.String(), time.Since(start), peak << 10
}
