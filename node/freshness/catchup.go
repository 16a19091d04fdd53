package freshness

import (
	"context"
	"fmt"
	"math"
	"sync/atomic"
	"time"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/fault"
)

const (
	// closeBehind is the lag, besides a round trip, of a node that has caught up. An idle leader takes up to 100 ms to
	// tell its followers what is committed.
	closeBehind = 125 * time.Millisecond
	// steadyAfter is the number of measurements without a new lowest lag after which a node will get no closer.
	steadyAfter = 4
)

// Leader tells how far the cluster is. Service is one.
type Leader interface {
	// LeaderPosition returns the position of the leader's state. Unlike a request for a tick, this request does
	// not make revocations wait for the node.
	LeaderPosition(ctx context.Context) (uint64, error)
}

// catchUp is the progress of a stale node towards the leader. Only target is used outside the current round.
type catchUp struct {
	// target is the leader's position as last reported; 0 if it did not answer, or the node has caught up.
	target atomic.Uint64
	// lowest is the lowest lag so far, and steady the number of measurements since.
	lowest time.Duration
	steady int
	// done is when the node last caught up.
	done time.Time
}

// measured records how long the node took to reach the leader's position, and reports whether it has caught up. A node
// with a slow disk always lags, and has caught up when it gets no closer.
func (c *catchUp) measured(lag, roundTrip time.Duration) bool {
	if c.steady++; lag < c.lowest {
		c.lowest, c.steady = lag, 0
	}
	return lag <= closeBehind+roundTrip || c.steady >= steadyAfter
}

func (c *catchUp) reset() { c.lowest, c.steady = math.MaxInt64, 0 }

// mustCatchUp reports whether the node has to catch up before it asks for a tick.
func (f *Freshness) mustCatchUp() bool {
	if f.cfg.Leader == nil {
		return false
	}
	age, proved := f.Age(f.cfg.State())
	return !proved || age > f.bound()
}

// awaitCaughtUp keeps a stale node from asking for a tick that it cannot apply soon: every revocation would wait for
// it, although it verifies nothing. No promise depends on this.
func (f *Freshness) awaitCaughtUp(ctx context.Context) error {
	c := &f.catchUp
	// The result holds for the next round too, as this one may have no time left for its tick.
	for f.mustCatchUp() && time.Since(c.done) > f.bound()/timeoutDivisor {
		asked := time.Now()
		target, err := f.cfg.Leader.LeaderPosition(ctx)
		c.target.Store(target)
		if err != nil {
			return err
		}
		told := time.Now()
		if _, err := f.cfg.Wait(ctx, func(v *fsm.View) bool { return v.Position() >= target }); err != nil {
			return fmt.Errorf("%w: it is catching up with position %d of the leader's log (%w)", fault.ErrBehind, target, err)
		}
		if c.measured(time.Since(told), told.Sub(asked)) {
			c.done = time.Now()
			c.target.Store(0)
			c.reset()
		}
	}
	return nil
}

// Behind returns how many log entries a stale node is known to lack; 0 if it is fresh, or no leader answers.
func (f *Freshness) Behind() uint64 {
	target := f.catchUp.target.Load()
	return target - min(target, f.cfg.State().View().Position())
}
