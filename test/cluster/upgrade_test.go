package cluster_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/audit"
	"github.com/keyquorum/keyquorum/node"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/test/cluster"
)

// mixedCluster is a cluster whose nodes report different formats. test/lifecycle runs real older builds.
type mixedCluster struct {
	*cluster.Cluster
	t *testing.T
	// reads has the newest format of each node by name; fsm.NewestFormat if absent.
	reads map[string]int
}

// newMixedCluster founds a cluster of three nodes. The named ones read only format 1.
func newMixedCluster(t *testing.T, old ...string) *mixedCluster {
	t.Helper()
	reads := make(map[string]int)
	for _, name := range old {
		reads[name] = 1
	}
	opts := cluster.Options{Config: func(c *node.Config) { c.MaxFormat = reads[c.Name] }}
	return &mixedCluster{cluster.New(t, 3, opts), t, reads}
}

// install restarts members one at a time with a version that reads the format.
func (c *mixedCluster) install(format int, members ...*cluster.Member) {
	for _, m := range members {
		c.reads[m.Name] = format
		c.Shutdown(m)
		c.Start(m)
		c.AwaitSettled()
	}
}

// delay sets the one-way delay of all links.
func (c *mixedCluster) delay(d time.Duration) {
	for i, a := range c.Members() {
		for _, b := range c.Members()[:i] {
			c.Net.Delay(a.Host, b.Host, d)
		}
	}
}

func (c *mixedCluster) upgrade(at *cluster.Member) (*v1.UpgradeResponse, error) {
	ctx, cancel := context.WithTimeout(c.t.Context(), 10*time.Second)
	defer cancel()
	return at.Node().Services.Upgrade.Upgrade(cluster.As(ctx), &v1.UpgradeRequest{})
}

// wantRefusal checks that each running member refuses the upgrade with the text.
func (c *mixedCluster) wantRefusal(text string) {
	c.t.Helper()
	for _, m := range c.Running() {
		if _, err := c.upgrade(m); err == nil || !strings.Contains(err.Error(), text) {
			c.t.Fatalf("at %s: got %v, want %q", m.Name, err, text)
		}
	}
}

// wantFormat checks the format of all snapshots and member records, and the number of upgrades in the audit chain.
func (c *mixedCluster) wantFormat(format, upgrades int) {
	c.t.Helper()
	c.AwaitAgreed()
	for _, m := range c.Running() {
		var b bytes.Buffer
		if err := m.View().WriteSnapshot(&b); err != nil || int(b.Bytes()[11]) != format {
			c.t.Errorf("%s: the snapshot begins with %.12q (%v), want format %d", m.Name, b.Bytes(), err, format)
		}
		if record, _ := m.View().Member(m.UUID); record.Format != format {
			c.t.Errorf("%s is recorded with format %d, want %d", m.Name, record.Format, format)
		}
	}
	got := 0
	for _, e := range c.AwaitAudited() {
		if e.Kind == audit.ClusterUpgraded {
			got++
		}
	}
	if got != upgrades {
		c.t.Errorf("%d upgrades are recorded, want %d", got, upgrades)
	}
}

func TestANewClusterHasTheNewestFormatOfAllFounders(t *testing.T) {
	in(t, func(t *testing.T) { newMixedCluster(t).wantFormat(fsm.NewestFormat, 0) })
	in(t, func(t *testing.T) { newMixedCluster(t, "n3").wantFormat(1, 0) })
}

func TestUpgradeWaitsForAllMembersAndTheOperator(t *testing.T) {
	in(t, func(t *testing.T) {
		c := newMixedCluster(t, "n1", "n2", "n3")
		token := c.Leader().MustIssue(t, "ada", time.Hour)
		head, last := c.Leader().View().AuditHead(), c.Leader()
		c.install(fsm.NewestFormat, c.Followers()...)
		c.wantRefusal(last.Name + " cannot read it")
		c.install(fsm.NewestFormat, last)
		c.wantFormat(1, 0)
		c.install(1, last)
		c.wantRefusal(last.Name + " cannot read it")
		c.install(fsm.NewestFormat, last)
		if c.Leader().View().AuditHead() != head {
			t.Error("the restarts changed the state")
		}

		down := c.Follower()
		c.Kill(down)
		c.wantRefusal(down.Name + " does not respond")
		c.Start(down)
		c.AwaitSettled()
		res, err := c.upgrade(down)
		if err != nil || res.GetPreviousFormat() != 1 || res.GetFormat() != fsm.NewestFormat {
			t.Fatalf("got %v, %v", res, err)
		}
		c.Kill(down)
		if res, err := c.upgrade(c.Leader()); err != nil || res.GetPreviousFormat() != fsm.NewestFormat {
			t.Errorf("again, with a member down: %v, %v", res, err)
		}
		c.Start(down)
		c.AwaitSettled()
		c.wantFormat(fsm.NewestFormat, 1)
		if res, err := down.Verify(t.Context(), token); err != nil || !res.GetValid() {
			t.Errorf("the token from before: %v, %v", res, err)
		}
	})
}

func TestAnInterruptedUpgradeIsFinishedByRepeatingIt(t *testing.T) {
	for _, after := range []time.Duration{5, 25, 35, 45} { // before, during and after the replication of the entry
		in(t, func(t *testing.T) {
			c := newMixedCluster(t, "n3")
			c.install(fsm.NewestFormat, c.Members()[2])
			c.delay(10 * time.Millisecond)
			leader := c.Leader()
			var first sync.WaitGroup
			first.Go(func() { _, _ = c.upgrade(leader) }) // any outcome is possible
			time.Sleep(after * time.Millisecond)
			c.Kill(leader)
			first.Wait()
			c.Start(leader)
			c.AwaitSettled()
			if _, err := c.upgrade(c.Follower()); err != nil {
				t.Fatalf("killed after %d ms: %v", after, err)
			}
			c.wantFormat(fsm.NewestFormat, 1)
		})
	}
}

func TestUpgradeIsRefusedIfAMemberJoinsMeanwhile(t *testing.T) {
	in(t, func(t *testing.T) {
		c := newMixedCluster(t, "n3")
		c.install(fsm.NewestFormat, c.Members()[2])
		c.delay(10 * time.Millisecond)
		result := make(chan error, 1)
		go func() { _, err := c.upgrade(c.Leader()); result <- err }()
		time.Sleep(time.Millisecond) // the leader is waiting for the members' responses
		late := fsm.Member{ID: "late", Name: "late", RPCAddress: "n4:7400", RaftAddress: "n4:7401", Format: 1}
		if _, err := c.Leader().Node().Services.Membership.Join(t.Context(), joinRequest(t, c.Cluster, late)); err != nil {
			t.Fatal(err)
		}
		if err := <-result; !errors.Is(err, &fsm.Refusal{Code: fsm.CodeFormat}) || !strings.Contains(err.Error(), "late") {
			t.Errorf("got %v", err)
		}
		c.wantFormat(1, 0)
	})
}

func TestWhoCannotReadTheLogIsNotTakenIn(t *testing.T) {
	in(t, func(t *testing.T) {
		c := newMixedCluster(t, "n4")
		older, _ := c.Leader().View().Member(c.Follower().UUID)
		older.Format = 1
		_, err := c.Leader().Node().Services.Membership.Join(t.Context(), joinRequest(t, c.Cluster, older))
		if !isInvalid(err, "member.format") {
			t.Errorf("a member that went back to format 1: %v", err)
		}
		newcomer := c.Add()
		time.Sleep(10 * time.Second)
		if newcomer.View().Founded() || role(t, c.Cluster, newcomer.UUID) != v1.Member_ABSENT {
			t.Error("the newcomer was taken in")
		}
		if why := fmt.Sprint(newcomer.Ready()); !strings.Contains(why, "run a newer version") {
			t.Errorf("the newcomer says: %s", why)
		}
		c.install(fsm.NewestFormat, newcomer)
		c.wantFormat(fsm.NewestFormat, 0)
	})
}
