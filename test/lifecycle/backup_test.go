//go:build unix

package lifecycle

import (
	"bytes"
	"fmt"
	"os/exec"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/internal/backup"
	"github.com/keyquorum/keyquorum/internal/datadir"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
	"github.com/keyquorum/keyquorum/internal/testkit"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/test/e2e"
	"github.com/keyquorum/keyquorum/test/internal/released"
)

// A follower is killed while users log out. Its backup must have every log-out before its time, which must be recent.
func TestBackupOfAKilledFollower(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	useOld := fmt.Sprintf(`shift; set -- %q "$@"`, released.Get(t, "0.0.2").Binary)
	for name, setup := range map[string]string{"0.0.2": useOld, "this build": ""} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := e2e.New(t, 3)
			for _, n := range c.Nodes {
				n.Setup = setup
				n.Flags = []string{"--snapshot-interval", "1s", "--snapshot-threshold", "20", "--trailing-logs", "64"}
			}
			c.Found()
			start, follower := time.Now(), c.Followers()[0]
			api := c.ClientOf([]string{c.Leader().Addr()}, rpcclient.InOrder(), rpcclient.WithTimeout(testkit.Timeout))
			confirmed := logOutAroundAKill(t, api, follower)
			b := backUpStopped(t, c, follower)
			if b.CompleteBefore.Before(start) || b.State.SessionCount() == 0 {
				t.Errorf("%d sessions, complete before %v; began at %v", b.State.SessionCount(), b.CompleteBefore, start)
			}
			for user, at := range confirmed {
				if _, ok := b.State.Session(user, ""); ok && at.Before(b.CompleteBefore) {
					t.Errorf("%s logged out at %v, and is in a backup complete before %v", user, at, b.CompleteBefore)
				}
			}
			dir, err := datadir.OpenReadOnly(follower.Dir)
			if err != nil {
				t.Fatal(err)
			}
			defer dir.Close()
			if saved, err := dir.CommitIndex(); err != nil || (saved == 0) != (setup == useOld) {
				t.Errorf("the saved commit index is %d: %v", saved, err)
			}
		})
	}
}

// logOutAroundAKill logs users in and then out, the last one after the kill. It returns when each was confirmed.
func logOutAroundAKill(t *testing.T, api *rpcclient.Client, victim *e2e.Node) map[string]time.Time {
	t.Helper()
	const users = 40
	for i := range users {
		if _, err := api.Issue(t.Context(), &v1.IssueRequest{User: fmt.Sprint(i)}); err != nil {
			t.Fatal(err)
		}
	}
	confirmed, pace := map[string]time.Time{}, time.Tick(100*time.Millisecond)
	for i := range users {
		if <-pace; i == users-1 {
			victim.Kill()
		}
		if _, err := api.Revoke(t.Context(), &v1.RevokeRequest{User: fmt.Sprint(i)}); err != nil {
			t.Fatal(err)
		}
		confirmed[fmt.Sprint(i)] = time.Now()
	}
	return confirmed
}

func backUpStopped(t *testing.T, c *e2e.Cluster, n *e2e.Node) *backup.Backup {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), testkit.Binary(t),
		"backup", "create", "--data-dir", n.Dir, "--keyring", c.Keyring(), "--with-sessions")
	cmd.Env, cmd.Stderr = []string{}, t.Output()
	file, err := cmd.Output()
	if err != nil {
		t.Fatal(err)
	}
	b, err := backup.Inspect(bytes.NewReader(file))
	if err != nil {
		t.Fatal(err)
	}
	return b
}
