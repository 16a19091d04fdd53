package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/node"
	"github.com/keyquorum/keyquorum/node/consensus/raftnet"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/test/cluster"
)

// slowSnapshots is a transport that delivers no snapshot until through is closed.
type slowSnapshots struct {
	raftnet.Inner
	through <-chan struct{}
}

func (s slowSnapshots) InstallSnapshot(id raft.ServerID, at raft.ServerAddress, req *raft.InstallSnapshotRequest, res *raft.InstallSnapshotResponse, data io.Reader) error {
	<-s.through
	return s.Inner.InstallSnapshot(id, at, req, res, data)
}

// withOneBehind starts a cluster of n members, of which three vote. It returns a voter that is receiving a snapshot, which
// takes until through is closed.
func withOneBehind(t *testing.T, n int, through <-chan struct{}) (c *cluster.Cluster, behind *cluster.Member) {
	t.Helper()
	c = cluster.New(t, n, cluster.Options{Config: func(cfg *node.Config) {
		cfg.SnapshotThreshold, cfg.TrailingLogs, cfg.SnapshotInterval = 20, 5, time.Second
		cfg.WrapTransport = func(inner raftnet.Inner) raftnet.Inner { return slowSnapshots{inner, through} }
	}})
	behind = c.Followers()[slices.IndexFunc(c.Followers(), func(m *cluster.Member) bool { return role(t, c, m.UUID) == v1.Member_VOTER })]
	c.Kill(behind)
	for i := range 300 {
		c.Leader().MustIssue(t, fmt.Sprint("user ", i), time.Hour)
	}
	time.Sleep(5 * time.Second) // until a snapshot is taken
	c.Start(behind)
	time.Sleep(5 * time.Second)
	return c, behind
}

// writes fails if a token cannot be issued within a second.
func writes(t *testing.T, c *cluster.Cluster, when string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	if _, err := c.Leader().Issue(ctx, "ada", time.Hour); err != nil {
		t.Errorf("%s: %v", when, err)
	}
}

func TestLeadershipIsNotHandedToAVoterThatIsBeingSentASnapshot(t *testing.T) {
	in(t, func(t *testing.T) {
		through := make(chan struct{})
		c, behind := withOneBehind(t, 3, through)
		leader := c.Leader()
		transfer := func() error {
			_, err := leader.Node().Services.Cluster.TransferLeadership(cluster.As(t.Context()), &v1.TransferLeadershipRequest{Node: behind.Host})
			return err
		}
		for range 3 {
			if err := transfer(); !errors.Is(err, fault.ErrNotHandedOver) || !strings.Contains(err.Error(), behind.Host+" does not answer, or has not caught up") {
				t.Errorf("a transfer to it: %v", err)
			}
			writes(t, c, "after the transfer")
		}
		close(through)
		c.AwaitAgreed()
		c.Await("the voter to take over once it has caught up", func() bool { return transfer() == nil })
	})
}

// A leader that cannot write its audit records tries again and again to transfer its leadership.
func TestALeaderThatShouldNotLeadPassesOverAVoterThatIsBeingSentASnapshot(t *testing.T) {
	in(t, func(t *testing.T) {
		through := make(chan struct{})
		defer close(through)
		c, _ := withOneBehind(t, 3, through)
		token := c.Leader().MustIssue(t, "ada", time.Hour)
		for _, m := range c.Members() {
			m.Audit.Full.Store(true)
		}
		_, _ = c.Leader().Issue(t.Context(), "bob", time.Hour)
		for range 30 {
			time.Sleep(time.Second)
			if got := c.Leader().MustVerify(t, token); got != valid {
				t.Fatalf("a token at the leader: %v", got)
			}
		}
		for _, m := range c.Members() {
			m.Audit.Full.Store(false)
		}
		time.Sleep(5 * time.Second)
		writes(t, c, "after the audit files can be written again")
	})
}

// One voter is still catching up, and another is away for 20 s. If a standby replaced the voter that is away, every write would
// need the one that is catching up.
func TestNoVoterIsReplacedWhereEachWriteWouldNeedOneThatIsBehind(t *testing.T) {
	in(t, func(t *testing.T) {
		through := make(chan struct{})
		defer close(through)
		c, behind := withOneBehind(t, 4, through)
		away := c.Followers()[slices.IndexFunc(c.Followers(), func(m *cluster.Member) bool {
			return m != behind && role(t, c, m.UUID) == v1.Member_VOTER
		})]
		c.Kill(away)
		time.Sleep(20 * time.Second)
		c.Start(away)
		time.Sleep(5 * time.Second)
		writes(t, c, "with two of three voters that have caught up")
	})
}

// lostSuccessors is a transport on which a member that is told to take over does not answer, until over is closed.
type lostSuccessors struct {
	raftnet.Inner
	over <-chan struct{}
}

func (l lostSuccessors) TimeoutNow(raft.ServerID, raft.ServerAddress, *raft.TimeoutNowRequest, *raft.TimeoutNowResponse) error {
	<-l.over
	return errors.New("connection timed out")
}

func TestALeaderGoesOnWhereItsSuccessorIsLostDuringTheTransfer(t *testing.T) {
	in(t, func(t *testing.T) {
		over := make(chan struct{})
		defer close(over)
		c := cluster.New(t, 3, cluster.Options{Config: func(cfg *node.Config) {
			cfg.WrapTransport = func(inner raftnet.Inner) raftnet.Inner { return lostSuccessors{inner, over} }
		}})
		leader := c.Leader()
		for range 3 {
			_, err := leader.Node().Services.Cluster.TransferLeadership(cluster.As(t.Context()), &v1.TransferLeadershipRequest{Node: c.Follower().Host})
			if !errors.Is(err, fault.ErrNotHandedOver) {
				t.Errorf("the transfer: %v", err)
			}
			writes(t, c, "after the transfer")
		}
		if c.Leader() != leader {
			t.Error("another member leads")
		}
	})
}

// As the leader, it would close its port for requests, and the other nodes could not prove that they are fresh.
func TestANodeThatIsShuttingDownDoesNotBecomeTheLeader(t *testing.T) {
	in(t, func(t *testing.T) {
		c := cluster.New(t, 3, cluster.Options{})
		leader, leaving := c.Leader(), c.Follower()
		hungService(t, c, leaving) // the shutdown waits for its lease
		var stopping sync.WaitGroup
		defer stopping.Wait()
		stopping.Go(func() { c.Shutdown(leaving) })
		for _, after := range []time.Duration{time.Millisecond, time.Second} {
			time.Sleep(after)
			req := &v1.TransferLeadershipRequest{Node: leaving.Host}
			_, err := leader.Node().Services.Cluster.TransferLeadership(cluster.As(t.Context()), req)
			if err == nil || !strings.Contains(err.Error(), "shutting down") || !leader.Leading() {
				t.Fatalf("%v into the shutdown: %v, want a refusal that gives the reason", after, err)
			}
		}
	})
}
