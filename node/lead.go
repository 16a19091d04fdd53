package node

import (
	"context"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/keyquorum/keyquorum/node/clock"
	"github.com/keyquorum/keyquorum/node/keyring"
	"github.com/keyquorum/keyquorum/node/rotation"
)

// watchLeadership does the leader's work while, and only while, this node leads. LeaderCh holds only the
// latest change, so two changes in quick succession look like one: a second win without a loss restarts the work.
func (n *Node) watchLeadership(ctx context.Context) error {
	end := func() {}
	defer func() { end() }()
	for {
		select {
		case <-ctx.Done():
			return nil
		case won := <-n.raft.LeaderCh():
			end()
			end = func() {}
			if won {
				end = n.startLeading(ctx)
			}
		}
	}
}

// startLeading starts the leader's work, and returns a function that stops it and waits until it has ended.
func (n *Node) startLeading(ctx context.Context) (end func()) {
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)
		n.lead(ctx)
	}()
	return func() {
		cancel()
		<-done
	}
}

// lead does the leader's work until ctx ends. It waits until this node has applied all that earlier leaders committed. Then it rotates
// users' keys, and manages the members, the master keys and the log's time.
func (n *Node) lead(ctx context.Context) {
	term := n.raft.CurrentTerm()
	if !n.raft.AwaitLeadership(ctx) {
		return
	}
	n.ticks.BeginTerm(term)
	n.log.Info("this node leads", "term", n.raft.CurrentTerm())
	n.leading.Store(true)
	// The work can take a moment to end after the leadership is lost, but leading must be false immediately.
	defer context.AfterFunc(ctx, func() { n.leading.Store(false) })()
	defer n.leading.Store(false)
	rotator := rotation.New(rotation.Config{
		View: n.fsm.View, Now: n.logTime.Now, Propose: n.gate.Propose, NewKey: n.keyring.Keyring.NewKey,
		Origin: n.origin(), Observe: n.metrics.expired, Logger: n.log,
	})
	rewrapper := keyring.NewRewrapper(keyring.RewrapConfig{
		View: n.fsm.View, Keyring: n.cfg.Keyring, Holds: n.keyring.Held, Propose: n.gate.Propose, Origin: n.origin(),
		Check: func(id uint32) ([]byte, error) {
			return n.cfg.Keyring.ProveUnder(id, keyring.ProofCluster, n.fsm.View().ClusterID())
		},
		Rewrapped: n.metrics.rewrap, Logger: n.log,
	})
	var work errgroup.Group
	for _, run := range []func(context.Context) error{rotator.Run, n.members.Run, rewrapper.Run, n.logTime.Run} {
		work.Go(func() error { return run(ctx) })
	}
	_ = work.Wait() // it ends with ctx alone
}

// measureClock asks a voter for the time. This also shows whether the voter answers this node.
func (n *Node) measureClock(ctx context.Context, id string) (wall, carried time.Time, err error) {
	wall, carried, err = clock.Request(ctx, n.peers, n.cfg.ID, id)
	n.reach.Requested(id, err)
	return wall, carried, err
}
