package cluster_test

import (
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/internal/audit"
	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/node"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/test/cluster"
)

// volume is a disk of 1000 MiB.
type volume struct{ usedMiB atomic.Uint64 }

func (v *volume) Space() (size, free uint64, err error) {
	return 1000 << 20, (1000 - v.usedMiB.Load()) << 20, nil
}

func (*volume) SnapshotSizes() []uint64 { return nil }

// onVolumes returns a cluster, and a function that sets the usage of some disks and waits for its effects.
func onVolumes(t *testing.T) (*cluster.Cluster, func(uint64, ...*cluster.Member)) {
	t.Helper()
	volumes := make(map[string]*volume)
	c := cluster.New(t, 3, cluster.Options{Config: func(cfg *node.Config) {
		snapshotting(cfg)
		volumes[cfg.Name] = new(volume)
		cfg.Disk = volumes[cfg.Name]
	}})
	return c, func(mib uint64, members ...*cluster.Member) {
		for _, m := range members {
			volumes[m.Name].usedMiB.Store(mib)
		}
		time.Sleep(5 * time.Second)
	}
}

// wantSpace checks whether the leader issues tokens, and that its status agrees.
func wantSpace(t *testing.T, c *cluster.Cluster, want error, warnings int) {
	t.Helper()
	if _, err := c.Leader().Issue(t.Context(), "ada", time.Hour); !errors.Is(err, want) {
		t.Fatalf("Issue: got %v, want %v", err, want)
	}
	s, err := c.Leader().Node().Services.Cluster.Status(t.Context(), &v1.StatusRequest{})
	if err != nil || (s.GetWritesRefusedBecause() == "") != (want == nil) || len(s.GetWarnings()) != warnings {
		t.Fatalf("status: %q, %q, %v", s.GetWritesRefusedBecause(), s.GetWarnings(), err)
	}
}

func TestDisksThatFillTogetherStopOnlyNewTokens(t *testing.T) {
	in(t, func(t *testing.T) {
		c, use := onVolumes(t)
		wantSpace(t, c, nil, 0)
		use(850, c.Members()...)
		wantSpace(t, c, nil, 1)
		use(950, c.Members()...)
		wantSpace(t, c, fault.ErrDiskSpace, 1)
		c.Kill(c.Leader())
		time.Sleep(5 * time.Second)
		if _, err := c.Follower().Revoke(t.Context(), "ada"); err != nil {
			t.Fatal(err)
		}
		use(934, c.Members()...) // barely above the reserve
		wantSpace(t, c, fault.ErrDiskSpace, 1)
		for _, m := range c.Running() {
			if all := m.Audit.Records(); all[len(all)-1].Kind != audit.Revoked {
				t.Errorf("%s did not record the logout", m.Name)
			}
		}
		use(0, c.Members()...)
		wantSpace(t, c, nil, 0)
	})
}

func TestDisksOfFollowersCountIfTheQuorumNeedsThem(t *testing.T) {
	in(t, func(t *testing.T) {
		c, use := onVolumes(t)
		followers := c.Followers()
		use(950, followers...)
		wantSpace(t, c, fault.ErrDiskSpace, 0)
		use(0, followers[0])
		wantSpace(t, c, nil, 0)
		c.Kill(followers[0])
		time.Sleep(2 * time.Second)
		wantSpace(t, c, fault.ErrDiskSpace, 0)
	})
}

func TestDiskOfOneNodeDoesNotStopTheOthers(t *testing.T) {
	in(t, func(t *testing.T) {
		c, use := onVolumes(t)
		short := c.Leader()
		use(950, short)
		stored := short.Audit.Head()
		busy(t, short, 50)
		time.Sleep(time.Minute)
		if short.Leading() || short.Audit.Head() != stored || short.Ready() != nil {
			t.Fatalf("leads: %v; last record %v, was %v; %v", short.Leading(), short.Audit.Head(), stored, short.Ready())
		}
		use(0, short)
		c.AwaitAudited()
	})
}

func TestDiskErrorsOfAuditFilesShowInStatus(t *testing.T) {
	in(t, func(t *testing.T) {
		c := cluster.New(t, 1, cluster.Options{})
		c.AwaitAudited()
		c.Leader().Audit.Full.Store(true)
		busy(t, c.Leader(), 1)
		time.Sleep(time.Second)
		wantSpace(t, c, fault.ErrAudit, 1)
	})
}
