package client

import (
	"cmp"
	"context"
	"math"
	"time"

	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

const (
	// The pause after a failed request doubles from firstRetry to lastRetry.
	firstRetry, lastRetry = 20 * time.Millisecond, time.Second
	// The pause after finding that caching is impossible doubles from firstOff to lastOff.
	firstOff, lastOff = time.Minute, time.Hour
	// maxFollow is the timeout of a request. A node holds one for less than a lease, which is at most 10 s.
	maxFollow = 10 * time.Second
	// idle is the time without verifications after which a client without watches returns its lease and stops polling.
	idle = 10 * time.Second
	// After more than maxUncacheable uncacheable verdicts in a row, the client follows another node.
	maxUncacheable = 8
	// A client that moves to another node drops up to few verdicts at once, and more only after adoption. After renewal
	// it takes a new id, so that the node forgets old verdicts.
	few, adoption, renewal = 1000, 10 * time.Minute, time.Hour
	// A client assumes a load balancer after maxMisrouted responses from the wrong node, unless one node has granted
	// steady leases in a row in between.
	maxMisrouted, steady = 3, 5
)

// Reasons for not caching.
const (
	becauseBalanced = "different nodes respond at one address: let the client reach the nodes directly, " +
		"or make the load balancer send each client's requests to one node"
	becauseElsewhere = "tokens keep being verified by other nodes than the one that grants the lease: " +
		"look for slow nodes, or a load balancer without session affinity"
	becauseRefused = "the node grants no lease: the cluster setting leases is false, " +
		"or processes with this credential have delayed logouts"
)

// follower polls one node at a time for ended keys and leases. One goroutine owns it.
type follower struct {
	*memory

	// current is the registration that the next request is for. abandoned is an earlier one whose node may still
	// expect acknowledgements; it gets a goodbye once its lease is no longer in use.
	current, abandoned registration
	// seen is the log position through which all ended keys have been dropped. Only reset lowers it.
	seen uint64
	// misrouted counts responses from the wrong node, and moves the nodes left because of uncacheable verdicts, since
	// the last steady registration. Slow nodes also cause moves, so those never turn caching off.
	misrouted, moves int
	retry, off       time.Duration
	// verifications is the number of hits and misses at lastActive.
	verifications uint64
	lastActive    time.Time
}

// follow runs a follower until Close.
func (m *memory) follow() {
	f := follower{memory: m, retry: firstRetry, off: firstOff}
	for m.life.Err() == nil {
		switch {
		case f.isIdle() && f.watches.release():
			f.leave(m.life)
			select {
			case <-m.life.Done():
			case <-m.missed:
			}
		case f.current.state != following:
		case f.uncacheable.Load() > maxUncacheable:
			if f.moves++; f.moves > maxMisrouted {
				f.log.notCaching(becauseElsewhere)
			}
			f.abandon()
		case since(f.current.begun, time.Now()) > renewal:
			f.move()
		}
		sleep(m.life, f.request())
	}
	m.forget()
	f.leave(context.Background()) //nolint:forbidigo // after the end of life
}

func sleep(ctx context.Context, d time.Duration) {
	if d > 0 {
		select {
		case <-ctx.Done():
		case <-time.After(d):
		}
	}
}

// isIdle reports whether there has been no use for the cache for a while.
func (f *follower) isIdle() bool {
	if n := f.kept.Hits() + f.stats.misses.Load(); n != f.verifications && f.kept.Most() > 0 || len(f.missed) > 0 {
		select {
		case <-f.missed:
		default:
		}
		f.verifications, f.lastActive = n, time.Now()
	}
	return time.Since(f.lastActive) > idle
}

// request sends one request, and returns how long to wait before the next.
func (f *follower) request() (wait time.Duration) {
	if f.current.state == seeking {
		f.current = newRegistration()
		f.id.Store(f.current.id)
	} else if !f.current.cacheKnown {
		f.current.cacheKnown = f.dropOthers() && f.watches.notedFor(f.current.id)
	}
	ctx, cancel := context.WithTimeout(f.life, maxFollow)
	defer cancel()
	asked := time.Now()
	res, address, err := f.nodes.Follow(ctx, f.current.address, f.current.request(f.seen))
	switch {
	case f.life.Err() != nil: // this node still has to get the goodbye
		return 0
	case err != nil:
		f.abandon()
		return f.backOff()
	case res.GetThrough() == 0:
		return f.suspend(cmp.Or(res.GetNoLeaseBecause(), becauseRefused))
	case f.cluster != "" && res.GetClusterId() != f.cluster: // it was founded again, so log positions start over
		f.reset()
		return 0
	}
	doubtful := f.watches.apply(res)
	f.apply(res, asked, f.seen)
	f.watches.settle(doubtful)
	f.seen = max(f.seen, res.GetThrough())
	// apply has replaced the old lease. For watches, the old node must hold up revocations until the new one does.
	if old := f.abandoned; old.state != seeking && (res.GetLease() != nil || f.watches.isEmpty()) {
		f.abandoned = registration{}
		f.ended.Go(func() { old.goodbye(f.life, f.nodes) }) // its node may be slow to respond
	}
	return f.advance(res, address)
}

// advance changes the state after a response, and returns how long to wait before the next request.
func (f *follower) advance(res *v1.FollowResponse, address string) (wait time.Duration) {
	switch r := &f.current; {
	case r.state == seeking:
		r.state, r.node, r.address = greeted, res.GetNodeId(), address
	case res.GetNodeId() != r.node && address != r.address: // the client avoids the node, which has failed lately
		f.abandon()
	case res.GetNodeId() != r.node:
		if f.misrouted++; f.misrouted >= maxMisrouted {
			return f.suspend(becauseBalanced)
		}
		f.leave(f.life)
	case res.GetLease() == nil: // the node shuts down, or has forgotten the client
		f.move()
		return f.backOff()
	default:
		f.renewed(res, address)
	}
	return 0
}

// renewed records a response with a lease.
func (f *follower) renewed(res *v1.FollowResponse, address string) {
	r := &f.current
	if r.state == greeted {
		f.uncacheable.Store(0) // nothing could be cached until now
	}
	r.state, r.address, f.retry = following, address, firstRetry
	f.watches.setSeeking(false)
	if r.leases++; r.leases >= steady {
		f.misrouted, f.moves, f.off = 0, 0, firstOff
	}
	if reason := res.GetNoLeaseBecause(); reason != "" {
		f.log.notCaching(reason)
	}
}

// dropOthers drops the verdicts that the node does not know of, and reports whether it did. Many such verdicts are
// used for some minutes first, or a node's failure would make all its clients verify all their tokens again at once.
func (f *follower) dropOthers() bool {
	f.mu.Lock() // for a verdict that was about to be cached when the id changed
	defer f.mu.Unlock()
	id, most := f.current.id, few
	if since(f.current.begun, time.Now()) > adoption+adoption*time.Duration(id[0])/256 { // with jitter
		most = math.MaxInt
	}
	return f.kept.DropOthers(*id, most)
}

func (f *follower) backOff() (wait time.Duration) {
	wait, f.retry = f.retry, min(2*f.retry, lastRetry)
	return wait
}

// suspend turns caching off, and returns for how long.
func (f *follower) suspend(reason string) (wait time.Duration) {
	f.reset()
	f.watches.setSeeking(false)
	f.log.notCaching(reason)
	wait, f.off = f.off, min(2*f.off, lastOff)
	return wait
}

// reset empties the cache and leaves the node.
func (f *follower) reset() {
	f.forget()
	f.leave(f.life)
	f.seen, f.misrouted = 0, 0
}

// move ends the registration in order to make a new one. With watches, the goodbye waits for the next lease.
func (f *follower) move() {
	if f.watches.release() {
		f.leave(f.life)
	} else {
		f.abandon()
	}
}

// abandon starts looking for another node. The lease stays in use meanwhile.
func (f *follower) abandon() {
	f.watches.setSeeking(true)
	if f.current.state != seeking {
		f.current, f.abandoned = registration{}, f.current
	}
}

// leave stops using the lease and then returns it, so that no revocation waits for it.
func (f *follower) leave(ctx context.Context) {
	f.abandon()
	f.lease.Store(nil)
	f.abandoned.goodbye(ctx, f.nodes)
	f.abandoned = registration{}
}
