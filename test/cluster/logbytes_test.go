package cluster_test

import (
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/keyquorum/keyquorum/node"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/test/cluster"
)

// logBytes returns the size of a member's log entries up to its snapshot and after it, and the snapshot.
func logBytes(t *testing.T, m *cluster.Member) (before, after int, snapshot raft.SnapshotMeta) {
	t.Helper()
	time.Sleep(time.Second) // a snapshot waits for its audit records
	if all, _ := m.Snapshots.List(); len(all) > 0 {
		snapshot = *all[0]
	}
	var entry raft.Log
	for i, _ := m.Logs.LastIndex(); m.Logs.GetLog(i, &entry) == nil; i-- {
		if i > snapshot.Index {
			after += len(entry.Data)
		} else {
			before += len(entry.Data)
		}
	}
	return before, after, snapshot
}

// Far fewer entries are written than SnapshotThreshold and TrailingLogs, and within SnapshotInterval.
func TestTheLogIsLimitedInBytes(t *testing.T) {
	const sessions, claims, calls = 20, 2000, 25
	const entry = sessions * (claims + 200)
	for name, setting := range map[string]int{"by the setting": 200_000, "by a snapshot that is larger": 1000} {
		t.Run(name, func(t *testing.T) {
			in(t, func(t *testing.T) {
				c := cluster.New(t, 3, cluster.Options{Config: func(cfg *node.Config) { cfg.SnapshotBytes = uint64(setting) }})
				// Raft refuses a snapshot that falls due while a member is being added. The node tries again after 5 s.
				time.Sleep(5 * time.Second)
				leader, away := c.Leader(), c.Follower()
				for range sessions {
					newHandset(t, leader, &v1.LoginRequest{User: "ada", Claims: roleClaim(strings.Repeat("x", claims))})
				}
				c.Shutdown(away)
				taken := map[uint64]bool{}
				limit := setting
				for range calls {
					if _, err := setRole(cluster.As(t.Context()), leader, "", strings.Repeat("y", claims)); err != nil {
						t.Fatal(err)
					}
					for _, m := range c.Running() {
						before, after, snapshot := logBytes(t, m)
						limit = max(limit, int(snapshot.Size))
						if after >= limit || before > 2*limit {
							t.Fatalf("%s has %d bytes of log up to its snapshot and %d after it, and the limit is %d", m.Name, before, after, limit)
						}
						if m == leader {
							taken[snapshot.Index] = true
						}
					}
				}
				if most := calls*entry/limit + 1; len(taken) > most {
					t.Errorf("the leader took %d snapshots, want up to %d", len(taken), most)
				}
				if before, _, _ := logBytes(t, leader); before+entry < 2*limit {
					t.Errorf("only %d bytes of log are kept for followers, and the limit is %d", before, 2*limit)
				}
				c.Start(away)
				c.Kill(leader)
				c.Restart(leader)
				c.AwaitSettled()
				c.AwaitAgreed()
				c.AwaitAudited()
			})
		})
	}
}
