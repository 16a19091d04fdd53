// Package freshness knows how old a node's state can be.
//
// Several times within max-staleness, and whenever a request needs it, a node runs a round: it reads its own clocks, and then
// asks the leader for a tick. The leader commits a tick that it proposes after the request came in, and answers with the tick's
// position in the log. Once the node has applied that position, its state has everything that was acknowledged anywhere before it
// read its clocks. A deposed leader cannot commit, so it cannot answer.
//
// What hashicorp/raft offers instead is not enough: VerifyLeader counts answers to requests from before the call, AppliedIndex is
// ahead of the state machine, LastContact is set by heartbeats, which have no commit index, and the lease only makes a leader
// step down. docs/internals/protocol.md has the rules, and test/model what goes wrong without each.
package freshness

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/internal/pace"
)

const (
	// roundsPerBound is how many rounds there are within max-staleness, so that the state stays fresh if a round is lost, or a leader
	// is elected.
	roundsPerBound = 5
	// Rounds, and requests that wait for one, time out after max-staleness/timeoutDivisor. That leaves time for a second round.
	timeoutDivisor = 2
	// Gap is the shortest time from the start of one round to that of the next, unless it is urgent: forged tokens that look
	// newer than the state cause one round in that time, however many there are.
	Gap = 20 * time.Millisecond
	// retryAfter is the time from a failed round to the next.
	retryAfter = 50 * time.Millisecond
)

// Config is what a Freshness works with. Fields without a stated default are required.
type Config struct {
	// State returns the node's state.
	State func() *fsm.State
	// Wait returns the newest view once ok accepts it.
	Wait func(ctx context.Context, ok func(*fsm.View) bool) (*fsm.View, error)
	// Tick asks the leader for a tick, and returns its position. If waited is set, a request waits for it: the leader commits the
	// tick at once, and tells its followers at once that it is committed.
	Tick func(ctx context.Context, waited bool) (position uint64, err error)
	// Leader lets a stale node catch up before it asks for a tick; if nil, it asks at once.
	Leader Leader
	// Mono reads a clock that only runs forward and counts the time that the machine was asleep; Wall reads the wall clock. The
	// age of the state is by the clock that has moved further.
	Mono func() time.Duration
	Wall func() time.Time
	// Observe is called with the duration and the error of each round; nil for no call.
	Observe func(took time.Duration, err error)
	// Logger gets the errors of rounds; nil for no log.
	Logger *slog.Logger
}

// Freshness knows how old one node's state can be. Its methods are safe for concurrent use.
type Freshness struct {
	cfg   Config
	proof atomic.Pointer[proof]
	// wanted holds a signal while a request waits for the next round.
	wanted  chan struct{}
	catchUp catchUp

	mu sync.Mutex
	// next is the round that has not asked the leader yet; nil until a request waits for it.
	next  *round
	ended bool
}

// proof says that a state has all writes that were acknowledged before a time, by both clocks. It is never changed once published.
type proof struct {
	state *fsm.State
	mono  time.Duration
	wall  time.Time
}

// round is one request to the leader, and those who wait for its result.
type round struct {
	// waited is set if a request waits for the round, urgent if it ignores Gap.
	waited, urgent bool
	done           chan struct{}
	err            error // to be read once done is closed
}

// New makes a Freshness that knows nothing yet. Run must follow.
func New(cfg Config) *Freshness {
	if cfg.Observe == nil {
		cfg.Observe = func(time.Duration, error) {}
	}
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	f := &Freshness{cfg: cfg, wanted: make(chan struct{}, 1)}
	f.catchUp.reset()
	return f
}

// Age returns an upper bound on the age of state, and false if no round has completed for it yet. Read the state's view after
// calling Age, not before: an earlier view may be older than Age says.
func (f *Freshness) Age(state *fsm.State) (age time.Duration, proved bool) {
	p := f.proof.Load()
	if p == nil || p.state != state {
		return 0, false
	}
	return max(f.cfg.Mono()-p.mono, f.cfg.Wall().Sub(p.wall)), true
}

// Round blocks until a freshness round that started after this call has completed. The state then has every write that was
// acknowledged before the call. It returns fault.ErrBehind if this takes longer than half of max-staleness, or ctx ends. Urgent
// rounds ignore Gap.
func (f *Freshness) Round(ctx context.Context, urgent bool) error {
	ctx, cancel := context.WithTimeout(ctx, f.bound()/timeoutDivisor)
	defer cancel()
	var last error
	for {
		r := f.join(urgent)
		select {
		case <-r.done:
			if r.err == nil {
				return nil
			}
			if last = r.err; errors.Is(last, fault.ErrShuttingDown) {
				return last
			}
		case <-ctx.Done():
			if last == nil {
				last = ctx.Err()
			}
			return fmt.Errorf("%w: it could not confirm with the leader in time that its state is current (%w)", fault.ErrBehind, last)
		}
	}
}

// join returns the next round that will ask the leader.
func (f *Freshness) join(urgent bool) *round {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.next == nil {
		f.next = &round{waited: true, done: make(chan struct{})}
	}
	if f.ended {
		r := f.next
		f.next = nil
		r.finish(fault.ErrShuttingDown)
		return r
	}
	f.next.urgent = f.next.urgent || urgent
	pace.Wake(f.wanted)
	return f.next
}

func (r *round) finish(err error) {
	r.err = err
	close(r.done)
}

// startRound returns the round that asks the leader now. Later requests wait for the one after.
func (f *Freshness) startRound() *round {
	f.mu.Lock()
	defer f.mu.Unlock()
	r := f.next
	if r == nil {
		r = &round{done: make(chan struct{})}
	}
	f.next = nil
	select {
	case <-f.wanted:
	default:
	}
	return r
}

func (f *Freshness) urgent() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.next != nil && f.next.urgent
}

// bound returns max-staleness.
func (f *Freshness) bound() time.Duration { return f.cfg.State().View().Settings().MaxStaleness }

// errRestored is for a round during which the state was replaced.
var errRestored = errors.New("the state was replaced by an older one")

// prove asks the leader for a tick, waits until the state has it, and publishes the proof.
func (f *Freshness) prove(ctx context.Context, waited bool) error {
	if err := f.awaitCaughtUp(ctx); err != nil {
		return err
	}
	state := f.cfg.State()
	p := &proof{state: state, mono: f.cfg.Mono(), wall: f.cfg.Wall().Round(0)}
	position, err := f.cfg.Tick(ctx, waited)
	if err != nil {
		return err
	}
	gone := func() bool { return f.cfg.State() != state }
	_, err = f.cfg.Wait(ctx, func(*fsm.View) bool { return gone() || state.View().Position() >= position })
	if err != nil {
		return fmt.Errorf("%w: it has not applied position %d of the log (%w)", fault.ErrBehind, position, err)
	}
	if gone() {
		return errRestored
	}
	f.proof.Store(p)
	return nil
}
