package client

import (
	"cmp"
	"context"
	"math"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

const (
	// The pause after a failed request doubles from minRetry to maxRetry.
	minRetry, maxRetry = 20 * time.Millisecond, time.Second
	// If caching is impossible, polling is suspended for a time that doubles from minSuspension to maxSuspension.
	minSuspension, maxSuspension = time.Minute, time.Hour
	// maxFollow is the timeout of a request. A node holds one for less than a lease, which is at most 10 s.
	maxFollow = 10 * time.Second
	// After idleTimeout without verifications, a client without watches or grace returns its lease and stops polling.
	idleTimeout = 10 * time.Second
	// After more than maxUncacheable uncacheable verdicts in a row, the client follows another node.
	maxUncacheable = 8
	// A client that moves to another node drops up to maxDropAtOnce cached tokens at once. If it has more, it keeps
	// them for migrationGrace. After idLifetime it takes a new id, so that the node forgets what it cached long ago.
	maxDropAtOnce, migrationGrace, idLifetime = 1000, 10 * time.Minute, time.Hour
	// The client assumes a load balancer after maxMisrouted responses from the wrong node. The count starts over when
	// one node has granted steadyLeases leases in a row.
	maxMisrouted, steadyLeases = 3, 5
)

// Reasons for not caching.
const (
	becauseBalanced = "different nodes respond at one address: let the client reach the nodes directly, " +
		"or make the load balancer send each client's requests to one node"
	becauseElsewhere = "tokens keep being verified by nodes other than the one that grants the lease: " +
		"look for slow nodes, or a load balancer without session affinity"
	becauseRefused = "the node grants no lease: the cluster setting leases is false, " +
		"or processes with this credential have delayed logouts"
)

// poller long-polls one node at a time for ended keys and leases. One goroutine owns it.
type poller struct {
	*memory

	// current is the registration that the next request is for. abandoned is an earlier one whose node may still
	// expect acknowledgements; it gets a goodbye once its lease is no longer in use.
	current, abandoned registration
	// seen is the log position through which all ended keys have been dropped. Only reset lowers it.
	seen uint64
	// misrouted counts responses from the wrong node. moves counts the nodes that the client has left because it could
	// not cache their verdicts; a slow node can cause that too, so moves never turn caching off.
	misrouted, moves  int
	retry, suspension time.Duration
	// verifications is the number of hits and misses at lastActive.
	verifications uint64
	lastActive    time.Time
}

// runPoller runs a poller until Close.
func (m *memory) runPoller() {
	p := poller{memory: m, retry: minRetry, suspension: minSuspension}
	for m.life.Err() == nil {
		switch {
		case p.isIdle() && p.watches.release():
			p.leave(m.life)
			select {
			case <-m.life.Done():
			case <-m.wakeup:
			}
		case p.current.state != following:
		case p.uncacheable.Load() > maxUncacheable:
			if p.moves++; p.moves > maxMisrouted {
				p.log.notCaching(becauseElsewhere)
			}
			p.abandon()
		case since(p.current.begun, time.Now()) > idLifetime:
			p.move()
		}
		sleep(m.life, p.request())
	}
	m.forget()
	p.leave(context.Background()) //nolint:forbidigo // m.life is already cancelled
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
func (p *poller) isIdle() bool {
	if n := p.cache.Hits() + p.stats.misses.Load(); n != p.verifications && p.cache.Capacity() > 0 || len(p.wakeup) > 0 {
		select {
		case <-p.wakeup:
		default:
		}
		p.verifications, p.lastActive = n, time.Now()
	}
	return time.Since(p.lastActive) > idleTimeout && p.grace == nil // grace would revive the logouts that it missed
}

// request sends one request, and returns how long to wait before the next.
func (p *poller) request() (wait time.Duration) {
	if p.current.state == seeking {
		p.current = newRegistration()
		p.id.Store(p.current.id)
	} else if !p.current.cacheKnown {
		p.current.cacheKnown = p.dropOthers() && p.watches.notedFor(p.current.id)
	}
	ctx, cancel := context.WithTimeout(p.life, maxFollow)
	defer cancel()
	asked := time.Now()
	p.grace.polling(asked, p.seen, cancel)
	res, address, err := p.nodes.Follow(ctx, p.current.address, p.current.request(p.seen))
	switch {
	case p.life.Err() != nil: // this node still has to get the goodbye
		return 0
	case err != nil:
		p.grace.pollFailed(err)
		p.abandon()
		return p.backOff()
	case res.GetThrough() == 0:
		return p.suspend(cmp.Or(res.GetNoLeaseBecause(), becauseRefused))
	case p.cluster != "" && res.GetClusterId() != p.cluster: // it was founded again, so log positions start over
		p.reset()
		return 0
	}
	p.prepareLease(res)
	doubtful := p.watches.apply(res)
	p.apply(res, asked, p.seen)
	p.watches.resolve(doubtful)
	p.seen = max(p.seen, res.GetThrough())
	// apply has replaced the old lease. For watches, the old node must hold up revocations until the new one does.
	if old := p.abandoned; old.state != seeking && (res.GetLease() != nil || p.watches.isEmpty()) {
		p.abandoned = registration{}
		p.goroutines.Go(func() { old.goodbye(p.life, p.nodes) }) // its node may be slow to respond
	}
	return p.advance(res, address)
}

// prepareLease caches the interim verdicts before a response's lease ends them. If that fails, the node may have just
// failed or lost its leader, so it removes the lease from the response. A node whose log has moved on since is only slow
// or busy, and needs clients that use their caches. And once half of the grace is gone, renewing it matters more.
func (p *poller) prepareLease(res *v1.FollowResponse) {
	if res.GetLease().AsDuration() <= 0 {
		return
	}
	r, g := &p.current, p.grace
	stuck := r.declinedAt == 0 || r.declinedAt == res.GetThrough()
	if r.declinedAt = 0; !g.handOver() && stuck && g.left(g.basis.Load()) > g.length/2 {
		r.declinedAt, res.Lease = res.GetThrough(), durationpb.New(0)
	}
}

// advance changes the state after a response, and returns how long to wait before the next request.
func (p *poller) advance(res *v1.FollowResponse, address string) (wait time.Duration) {
	switch r := &p.current; {
	case r.state == seeking:
		r.state, r.node, r.address = greeted, res.GetNodeId(), address
	case res.GetNodeId() != r.node && address != r.address: // the client avoids the node, which has failed lately
		p.abandon()
	case res.GetNodeId() != r.node:
		if p.misrouted++; p.misrouted >= maxMisrouted {
			return p.suspend(becauseBalanced)
		}
		p.leave(p.life)
	case res.GetLease() == nil: // the node shuts down, or has forgotten the client
		p.grace.heardGoodbye()
		p.move()
		return p.backOff()
	default:
		p.renewed(res, address)
	}
	return 0
}

// renewed records a response with a lease.
func (p *poller) renewed(res *v1.FollowResponse, address string) {
	r := &p.current
	if r.state == greeted {
		p.uncacheable.Store(0) // nothing could be cached until now
	}
	r.state, r.address, p.retry = following, address, minRetry
	p.watches.setSeeking(false)
	if r.leases++; r.leases >= steadyLeases {
		p.misrouted, p.moves, p.suspension = 0, 0, minSuspension
	}
	if reason := res.GetNoLeaseBecause(); reason != "" {
		p.log.notCaching(reason)
	}
}

// dropOthers drops the cached tokens that the current node does not know of, and reports whether it did. If there are
// many, it waits some minutes: otherwise a node's failure would make all its clients verify everything again at once.
func (p *poller) dropOthers() bool {
	p.mu.Lock() // waits for a verdict that was being cached when the id changed
	defer p.mu.Unlock()
	id, limit := p.current.id, maxDropAtOnce
	if p.grace != nil { // the move may be the beginning of an outage
		limit = 0
	}
	if since(p.current.begun, time.Now()) > migrationGrace+migrationGrace*time.Duration(id[0])/256 { // with jitter
		limit = math.MaxInt
	}
	dropped := p.cache.DropOthers(*id, limit)
	if p.grace != nil {
		p.grace.migrating.Store(!dropped)
	}
	return dropped
}

func (p *poller) backOff() (wait time.Duration) {
	wait, p.retry = p.retry, min(2*p.retry, maxRetry)
	return wait
}

// suspend turns caching off, and returns for how long.
func (p *poller) suspend(reason string) (wait time.Duration) {
	if p.grace != nil && reason == becauseBalanced { // nodes that fail in turn look the same, so the verdicts stay
		p.leave(p.life)
		p.misrouted = 0
	} else {
		p.reset()
	}
	p.watches.setSeeking(false)
	p.log.notCaching(reason)
	wait, p.suspension = p.suspension, min(2*p.suspension, maxSuspension)
	return wait
}

// reset empties the cache and leaves the node.
func (p *poller) reset() {
	p.forget()
	p.leave(p.life)
	p.seen, p.misrouted = 0, 0
}

// move ends the registration in order to make a new one. With watches, the goodbye waits for the next lease.
func (p *poller) move() {
	if p.watches.release() {
		p.leave(p.life)
	} else {
		p.abandon()
	}
}

// abandon starts looking for another node. The lease stays in use meanwhile.
func (p *poller) abandon() {
	p.watches.setSeeking(true)
	if p.current.state != seeking {
		p.current, p.abandoned = registration{}, p.current
	}
}

// leave stops using the lease and then returns it, so that no revocation waits for it.
func (p *poller) leave(ctx context.Context) {
	p.abandon()
	p.lease.Store(nil)
	p.grace.rebase(nil)
	p.abandoned.goodbye(ctx, p.nodes)
	p.abandoned = registration{}
}
