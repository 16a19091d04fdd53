package auditing

import (
	"context"
	"time"

	"github.com/keyquorum/keyquorum/internal/audit"
	"github.com/keyquorum/keyquorum/internal/pace"
)

// retainer is a Store that deletes old records, as auditfile.Store does.
type retainer interface {
	Expire(now time.Time)
	Forget(g audit.Gap) bool
}

// Clock tells the cluster's time, if it is known.
type Clock interface {
	Now() (now time.Time, known bool)
}

// Expire applies the store's retention limits every second until ctx ends, and returns nil. It uses the cluster's
// time, so that one wrong clock deletes nothing.
func (t *Trail) Expire(ctx context.Context, clock Clock) error {
	store, ok := t.cfg.Store.(retainer)
	if !ok {
		return nil
	}
	for pace.Sleep(ctx, time.Second) {
		if now, known := clock.Now(); known {
			store.Expire(now)
		}
	}
	return nil
}

// forget gives up a gap that is older than the records of all peers, and reports whether it did. Each node that joins
// a cluster with retention has such a gap.
func (t *Trail) forget(ctx context.Context, peers []string, g audit.Gap) bool {
	store, ok := t.cfg.Store.(retainer)
	if !ok || len(peers) == 0 {
		return false
	}
	for _, id := range peers {
		if _, oldest, err := t.request(ctx, id, 1); err != nil || len(oldest) > 0 && oldest[0].Sequence <= g.To {
			return false
		}
	}
	return store.Forget(g)
}
