package leases

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/keyquorum/keyquorum/internal/pace"
	peerv1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/peer/v1"
)

const (
	// reportAfter is how long Report waits for acknowledgements. The leader sends one request at a time, so a slow
	// holder delays logouts of other users by twice that at most.
	reportAfter = 10 * time.Millisecond
	// ackBatch is the pause between an acknowledgement and the next check of all holders, as more are likely to arrive.
	ackBatch = 2 * time.Millisecond
	// A report names up to maxNamed holders for each user, of those that have been waited for longer than overdue.
	maxNamed = 3
	overdue  = maxStep
)

// Confirm waits until no holder accepts a key that ended through the position, which this node must have applied. It
// returns the position for which that is true. If ctx ends first, that is a lower one.
func (b *Book) Confirm(ctx context.Context, position uint64) uint64 {
	b.scan(position)
	for {
		done, next, acknowledged := b.check()
		if done >= position || ctx.Err() != nil {
			return done
		}
		select {
		case <-acknowledged:
			pace.Sleep(ctx, ackBatch)
		case <-time.After(next):
		case <-ctx.Done():
			return done
		}
	}
}

// Settle is Confirm.
//
// Deprecated: Use Confirm.
func (b *Book) Settle(ctx context.Context, position uint64) uint64 { return b.Confirm(ctx, position) }

// check demotes late holders. It returns the position through which no holder accepts an ended key, the time until the
// next check, and a channel that is closed at the next acknowledgement.
func (b *Book) check() (done uint64, next time.Duration, acknowledged <-chan struct{}) {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := b.cfg.Mono()
	if left := b.inheritedFor(now); left > 0 {
		return 0, left, b.acknowledged
	}
	b.expire(now)
	elapsed := b.watch.read(now)
	done, next = b.complete(), maxStep
	for _, h := range b.holders {
		if len(h.pending) == 0 {
			continue
		}
		done = min(done, max(h.pending[0].first-1, h.safeThrough()))
		for _, l := range h.leases {
			next = min(next, l.until-now+time.Microsecond)
		}
		if elapsed-h.pending[0].since > lateAfter {
			b.demote(h, now)
		}
	}
	return done, next, b.acknowledged
}

// complete returns the position through which the log is both applied and scanned. The lock is held.
func (b *Book) complete() uint64 { return min(b.cfg.State().View().Position(), b.scanned) }

// Report is Confirm with a short wait. If done is below the position, pending has every user with a key that ended
// through the position through, and that a holder may still accept. The empty user stands for all users.
func (b *Book) Report(ctx context.Context, position uint64) (done, through uint64, pending []*peerv1.PendingUser) {
	ctx, cancel := context.WithTimeout(ctx, reportAfter)
	defer cancel()
	if done = b.Confirm(ctx, position); done >= position {
		return done, 0, nil
	}
	b.scan(b.cfg.State().View().Position()) // later revocations share the response
	b.mu.Lock()
	defer b.mu.Unlock()
	now := b.cfg.Mono()
	if b.inheritedFor(now) > 0 {
		return done, 0, []*peerv1.PendingUser{{User: anyUser, Holders: []string{"clients from before a node restart"}}}
	}
	users, elapsed := make(report), b.watch.read(now)
	for _, h := range b.holders {
		for _, p := range h.pending {
			if u := users.add(p); elapsed-p.since > overdue && len(u.GetHolders()) < maxNamed {
				u.Holders = slices.Compact(append(u.Holders, h.String()))
			}
		}
	}
	return done, b.complete(), slices.Collect(maps.Values(users))
}

// report has the earliest pending position of each user.
type report map[string]*peerv1.PendingUser

func (r report) add(p pendingAck) *peerv1.PendingUser {
	if r[p.user] == nil && len(r) >= maxPending {
		p.user = anyUser
	}
	u := r[p.user]
	if u == nil {
		u = &peerv1.PendingUser{User: p.user, Position: p.first}
		r[p.user] = u
	}
	u.Position = min(u.GetPosition(), p.first)
	return u
}
