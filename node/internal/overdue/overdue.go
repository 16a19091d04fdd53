// Package overdue deletes sessions that are past their idle or absolute limit, and closes adoption after its deadline.
//
// Neither can be undone, and clocks that jump a month ahead make everything look overdue. So the leader acts only on
// what has been overdue for an hour of its boot-time clock, which nobody sets.
package overdue

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"time"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/internal/pace"
)

const (
	// grace is for how long something is overdue before it is deleted.
	grace = time.Hour
	// interval is the time between two readings of the clocks, and the limit of one sweep.
	interval = 10 * time.Second
	// batch limits the sessions in one log entry.
	batch = 256
)

// Node is the node that Run works for.
type Node interface {
	View() *fsm.View
	Leading() bool
	// Now returns the cluster's time, and Mono reads the boot-time clock.
	Now() (time.Time, error)
	Mono() time.Duration
	// Commit puts an operation through the log.
	Commit(ctx context.Context, op fsm.Op) (fsm.Result, error)
}

// Run works until ctx ends. It also reads the clocks while the node follows, so an election does not restart the hour.
func Run(ctx context.Context, n Node, log *slog.Logger) error {
	var seen readings
	for range pace.Every(ctx, interval) {
		now, err := n.Now()
		if err != nil {
			continue
		}
		if before, ok := seen.add(reading{n.Mono(), now}); ok && n.Leading() {
			sweep(ctx, n, before, log)
		}
	}
	return nil
}

func sweep(ctx context.Context, n Node, before time.Time, log *slog.Logger) {
	ctx, cancel := context.WithTimeout(ctx, interval)
	defer cancel()
	for {
		op, ok := n.View().Overdue(before, batch)
		if !ok {
			return
		}
		res, err := n.Commit(ctx, op)
		if err != nil && ctx.Err() == nil && !errors.Is(err, fault.ErrNotLeader) && !errors.Is(err, fault.ErrAudit) {
			log.Warn("sessions past their limit could not be deleted, will retry", "error", err)
		}
		if res.Ended == 0 {
			return
		}
	}
}

// reading is the cluster's time at a moment of the boot-time clock.
type reading struct {
	mono time.Duration
	time time.Time
}

// readings are those of the last hour and the one before them, oldest first.
type readings []reading

// add returns the earliest time that the cluster had in the last hour; false if the readings do not cover an hour.
func (r *readings) add(now reading) (earliest time.Time, ok bool) {
	*r = append(*r, now)
	recent := slices.IndexFunc(*r, func(one reading) bool { return now.mono-one.mono < grace })
	if recent == 0 {
		return time.Time{}, false
	}
	*r = (*r)[recent-1:]
	return slices.MinFunc(*r, func(a, b reading) int { return a.time.Compare(b.time) }).time, true
}
