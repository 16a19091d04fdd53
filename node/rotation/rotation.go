// Package rotation rotates keys when their tokens expire, and ends sessions that have no tokens left. It runs on the leader: it
// finds the keys that are due, makes new ones, and commits both in batches. Whether a key is due is decided when the entry is
// applied, so two leaders that overlap do no harm.
package rotation

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/internal/pace"
)

const (
	// interval is the longest time between two checks. A rotation starts at most that late.
	interval = 100 * time.Millisecond
	// batch limits the sessions in one entry.
	batch = 256
	// timeout limits one commit.
	timeout = 10 * time.Second
)

// Config is what a Rotator works with. Fields without a stated default are required.
type Config struct {
	// View returns the node's state.
	View func() *fsm.View
	// Now returns the cluster's time. Nothing is due while it returns an error.
	Now func() (time.Time, error)
	// Propose commits a command.
	Propose func(context.Context, fsm.Command) (fsm.Result, error)
	// NewKey makes and seals a key for a user.
	NewKey func(user string) (random uint64, sealed []byte, err error)
	// Origin is recorded with each rotation.
	Origin fsm.Origin
	// Observe is called with the result of each entry; nil for no call.
	Observe func(fsm.Expired)
	Logger  *slog.Logger
}

// Rotator rotates keys while it runs.
type Rotator struct{ cfg Config }

// New makes a Rotator.
func New(cfg Config) *Rotator {
	if cfg.Observe == nil {
		cfg.Observe = func(fsm.Expired) {}
	}
	return &Rotator{cfg: cfg}
}

// Run rotates what is due until ctx ends, when this node no longer leads. What fails is tried again at the next check.
func (r *Rotator) Run(ctx context.Context) error {
	for wait := time.Duration(0); pace.Sleep(ctx, wait); {
		wait = r.round(ctx)
	}
	return nil
}

// round rotates one batch and returns the time until the next check.
func (r *Rotator) round(ctx context.Context) time.Duration {
	now, err := r.cfg.Now()
	if err != nil {
		return interval
	}
	due := r.cfg.View().Due(now, batch)
	if len(due) == 0 {
		return r.untilNext(now)
	}
	done, err := r.expire(ctx, due)
	if err != nil {
		r.report(ctx, err)
		return interval
	}
	r.cfg.Observe(done)
	if done.Rotated+done.Deleted+done.Ended == 0 {
		return interval // never spin on what Apply finds not due
	}
	return 0
}

func (r *Rotator) untilNext(now time.Time) time.Duration {
	next, ok := r.cfg.View().NextDue()
	if !ok {
		return interval
	}
	return max(time.Millisecond, min(next.Sub(now), interval))
}

func (r *Rotator) expire(ctx context.Context, due []fsm.Due) (fsm.Expired, error) {
	items := make([]fsm.ExpireItem, len(due))
	for i, d := range due {
		items[i] = fsm.ExpireItem{User: d.User, Session: d.Session}
		if !d.NeedsKey {
			continue
		}
		random, sealed, err := r.cfg.NewKey(d.User)
		if err != nil {
			return fsm.Expired{}, fmt.Errorf("make a key: %w", err)
		}
		items[i].Candidate = &fsm.Candidate{Random: random, Sealed: sealed}
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	res, err := r.cfg.Propose(ctx, fsm.Command{Origin: r.cfg.Origin, Op: fsm.Expire{Items: items}})
	return res.Expired, err
}

// report logs an error, unless it is an effect of a new leader or a new master key, or logged elsewhere.
func (r *Rotator) report(ctx context.Context, err error) {
	if ctx.Err() != nil || errors.Is(err, fault.ErrNotLeader) || errors.Is(err, fault.ErrAudit) ||
		errors.Is(err, &fsm.Refusal{Code: fsm.CodeMasterKeyRetired}) {
		return
	}
	r.cfg.Logger.Warn("key rotation failed, will retry", "error", err)
}
