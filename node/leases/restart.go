package leases

import (
	"context"
	"fmt"
	"time"
)

// markKey is set in Config.Stable from before the first lease until after the last one. It tells a restarted node that
// holders it has forgotten may still have leases.
var markKey = []byte("KeyquorumLeases")

func (b *Book) mark() error {
	if b.marked.Load() {
		return nil
	}
	if err := b.cfg.Stable.SetUint64(markKey, 1); err != nil {
		return fmt.Errorf("record on disk that leases are in use: %w", err)
	}
	b.marked.Store(true)
	return nil
}

// LimitEarlierRun records that all leases of the node's earlier runs expire within left, which may be negative. It
// never extends the wait for them.
func (b *Book) LimitEarlierRun(left time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if until := b.cfg.Mono() + left; until < b.inheritedUntil {
		b.inheritedUntil = until
		b.signalAcknowledged()
	}
}

// inheritedFor returns how much longer leases of the node's previous run may be in use. The lock is held.
func (b *Book) inheritedFor(now time.Duration) time.Duration {
	until := min(b.inheritedUntil, b.started+withDrift(maxLease(b.cfg.State().View())))
	if left := until - now; b.inherited && left >= 0 {
		return left + time.Microsecond
	}
	return 0
}

// Drain stops granting leases, and waits until none is in use. Then no revocation waits for this node's holders, not
// even after its next start.
func (b *Book) Drain(ctx context.Context) {
	b.mu.Lock()
	b.draining = true
	for _, h := range b.holders {
		h.release()
	}
	b.mu.Unlock()
	for b.marked.Load() && ctx.Err() == nil {
		left, inherited, acknowledged := b.outstanding()
		switch {
		case inherited: // that is too long to wait for
			return
		case left == 0:
			if err := b.cfg.Stable.SetUint64(markKey, 0); err != nil {
				b.cfg.Logger.Warn("the end of all leases could not be recorded, so revocations may take a few seconds after this node's next start", "error", err)
			}
			return
		}
		select {
		case <-acknowledged:
		case <-time.After(left):
		case <-ctx.Done():
		}
	}
}

func (b *Book) isDraining() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.draining
}

// InUse reports whether leases of this run or of an earlier one may be in use.
func (b *Book) InUse() bool {
	left, inherited, _ := b.outstanding()
	return left > 0 || inherited
}

// outstanding returns how much longer leases of this run may be in use, whether those of an earlier one may be, and a
// channel that is closed at the next acknowledgement.
func (b *Book) outstanding() (left time.Duration, inherited bool, acknowledged <-chan struct{}) {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := b.cfg.Mono()
	for _, h := range b.holders {
		for _, l := range h.leases {
			left = max(left, l.until-now+time.Microsecond)
		}
	}
	return left, b.inheritedFor(now) > 0, b.acknowledged
}
