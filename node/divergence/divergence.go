// Package divergence finds nodes whose state differs from that of the others, whatever the cause: lost log entries, damaged
// memory, or a faulty build. Nodes compare the digests of their states at the same position of the log. If two differ, each asks
// all voters, and a node that a majority contradicts ends.
package divergence

import (
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/internal/pace"
	"github.com/keyquorum/keyquorum/node/peers"
)

const (
	// timeout is how long the voters may take to answer.
	timeout = 2 * time.Second
	// Pause is the time between two polls while states differ.
	Pause = 2 * time.Second
)

// Config is what a Monitor works with. All fields are required.
type Config struct {
	// Self is this node's id.
	Self string
	// Digest returns the digest of this node's state at a position of the log; 0 if it is not known.
	Digest func(position uint64) uint64
	// Voters returns the ids of all voters.
	Voters func() []string
	// Request asks a voter for its digest at a position, which is 0 if the voter does not know it. It sends this node's digest, so
	// that the voter compares them too.
	Request func(ctx context.Context, voter string, position, digest uint64) (uint64, error)
	// Halt ends this node.
	Halt   func(error)
	Logger *slog.Logger
}

// Monitor compares this node's state with that of others. Its methods are safe for concurrent use.
type Monitor struct {
	cfg Config
	// position is the newest one at which another node's digest differed from this node's.
	position atomic.Uint64
	differs  chan struct{}
	// disputed is when a poll last found no majority; nil if none has.
	disputed atomic.Pointer[time.Time]
}

// New makes a Monitor. Run must follow.
func New(cfg Config) *Monitor { return &Monitor{cfg: cfg, differs: make(chan struct{}, 1)} }

// Same reports whether another node's digest at a position equals this node's, or one of the two is not known. If they differ,
// Run finds out which node is wrong; Same does not wait for that.
func (m *Monitor) Same(position, theirs uint64) bool {
	mine := m.cfg.Digest(position)
	if mine == 0 || theirs == 0 || mine == theirs {
		return true
	}
	m.position.Store(position)
	pace.Wake(m.differs)
	return false
}

// Run polls the voters whenever Same has found a difference, until ctx ends. It returns nil.
func (m *Monitor) Run(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-m.differs:
			m.poll(ctx, m.position.Load())
		}
		if !pace.Sleep(ctx, Pause) {
			return nil
		}
	}
}

const dispute = "the states of the members differ, and no majority of the voters agrees: until one does, only nodes that agree with the leader " +
	"verify tokens. If this goes on, remove each member that is not ready, empty its data directory, and let it join again"

// Dispute says what to do while states differ and no majority decides which is right. Otherwise it returns "".
func (m *Monitor) Dispute() string {
	if at := m.disputed.Load(); at != nil && time.Since(*at) < 2*(Pause+timeout) { // polls repeat as long as states differ
		return dispute
	}
	return ""
}

// poll asks all voters for their digest at a position, and ends this node if a majority has another one.
func (m *Monitor) poll(ctx context.Context, position uint64) {
	mine := m.cfg.Digest(position)
	if mine == 0 {
		return
	}
	voters := m.cfg.Voters()
	votes := m.count(ctx, voters, position, mine)
	log := m.cfg.Logger.With("position", position, "voters", len(voters), "as_this_node", votes[mine], "unknown", votes[0])
	delete(votes, 0)
	most := mine
	for digest := range votes {
		if votes[digest] > votes[most] {
			most = digest
		}
	}
	switch majority := len(voters)/2 + 1; {
	case votes[most] < majority:
		m.disputed.Store(new(time.Now()))
		log.Error(dispute)
	case most == mine:
		log.Warn("another node's state differs from that of the majority: that node should exit by itself")
	default:
		m.cfg.Halt(fmt.Errorf("%w: %d of %d voters have a different state at position %d of the log. Restart this node. "+
			"If this happens again, empty its data directory, and let it join as a new member", fault.ErrDiverged, votes[most], len(voters), position))
	}
}

// count returns how many voters have each digest; under 0, how many did not answer or do not know it.
func (m *Monitor) count(ctx context.Context, voters []string, position, mine uint64) map[uint64]int {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	digests := peers.All(ctx, voters, func(ctx context.Context, voter string) (uint64, error) {
		if voter == m.cfg.Self {
			return mine, nil
		}
		return m.cfg.Request(ctx, voter, position, mine)
	})
	votes := make(map[uint64]int)
	for _, voter := range voters {
		votes[digests[voter]]++
	}
	return votes
}
