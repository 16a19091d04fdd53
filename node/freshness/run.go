package freshness

import (
	"context"
	"errors"
	"time"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/internal/pace"
)

// Run runs the rounds, one at a time, until ctx ends. From then on, the state counts as stale. It returns nil, and may be called once.
func (f *Freshness) Run(ctx context.Context) error {
	defer f.end()
	if _, err := f.cfg.Wait(ctx, func(v *fsm.View) bool { return v.Founded() }); err != nil {
		return nil //nolint:nilerr // nothing is asked of a node that belongs to no cluster
	}
	timer := time.NewTimer(0)
	defer timer.Stop()
	var began time.Time
	for failed := false; ; {
		select {
		case <-ctx.Done():
			return nil
		case <-timer.C:
		case <-f.wanted:
			if !f.keepGap(ctx, began, failed) {
				return nil
			}
		}
		began = time.Now()
		failed = !f.runRound(ctx)
		timer.Reset(f.pause(failed))
	}
}

// pause returns the time to the next regular round.
func (f *Freshness) pause(failed bool) time.Duration {
	if failed {
		return retryAfter
	}
	return f.bound() / roundsPerBound
}

// keepGap waits until Gap has passed since began, and returns false if ctx ends first. An urgent round waits only if the one
// before failed.
func (f *Freshness) keepGap(ctx context.Context, began time.Time, failed bool) bool {
	timer := time.NewTimer(Gap - time.Since(began))
	defer timer.Stop()
	for failed || !f.urgent() {
		select {
		case <-ctx.Done():
			return false
		case <-timer.C:
			return true
		case <-f.wanted: // another request has joined, which may be urgent
		}
	}
	return true
}

// runRound runs one round. A regular round is cancelled as soon as a request needs a new one, since the leader delays
// its response to regular rounds.
func (f *Freshness) runRound(ctx context.Context) bool {
	bounded, cancel := context.WithTimeout(ctx, f.bound()/timeoutDivisor)
	defer cancel()
	begun := f.cfg.Mono()
	r := f.startRound()
	proved := make(chan error, 1)
	go func() { proved <- f.prove(bounded, r.waited) }()
	err := f.await(r, proved, cancel)
	r.finish(err)
	if errors.Is(err, errSuperseded) {
		return true
	}
	f.cfg.Observe(f.cfg.Mono()-begun, err)
	if err != nil {
		f.cfg.Logger.Debug("freshness: a round failed", "error", err)
	}
	return err == nil
}

// errSuperseded stops a regular round.
var errSuperseded = errors.New("a request needs a newer round")

func (f *Freshness) await(r *round, proved <-chan error, cancel context.CancelFunc) error {
	if r.waited || f.mustCatchUp() { // only the first tick after an outage reports its length
		return <-proved
	}
	select {
	case err := <-proved:
		return err
	case <-f.wanted:
		pace.Wake(f.wanted) // pass the signal on to Run
		cancel()
		if err := <-proved; err == nil { // it finished before the cancellation
			return nil
		}
		return errSuperseded
	}
}

// end makes the state count as stale, and fails the requests that wait, and those that come later.
func (f *Freshness) end() {
	f.proof.Store(nil)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.ended = true
	if f.next != nil {
		f.next.finish(fault.ErrShuttingDown)
		f.next = nil
	}
}
