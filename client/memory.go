package client

import (
	"bytes"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/keyquorum/keyquorum/client/internal/verdicts"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
	"github.com/keyquorum/keyquorum/internal/secret"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

const (
	// defaultKept is the default of Config.MaxKept.
	defaultKept = 640_000
	// maxGone limits how many ended keys a client remembers in order to refuse verdicts that arrive late.
	maxGone = 1 << 14
)

// memory is the cache of verifications. It is used only while the client has a lease, which follower renews. A
// revocation returns only after the client has dropped the affected verdicts, or the lease has expired.
//
// The order matters: verdicts are dropped before a new lease counts, and a verification reads the lease before it
// looks for the verdict. docs/internals/protocol.md has the rules.
type memory struct {
	nodes *rpcclient.Client
	log   *failureLog
	start sync.Once
	life  context.Context //nolint:containedctx // it ends with Close
	end   context.CancelFunc
	ended sync.WaitGroup
	// lease is the current one, or nil. Only the follower changes it.
	lease atomic.Pointer[lease]
	// id identifies the client to the followed node; nil before the first request. Only the follower changes it.
	id atomic.Pointer[callerID]
	// kept has no verdict on a key in gone.
	kept    *verdicts.Table
	watches *watches
	stats   struct{ misses, dropped atomic.Uint64 }
	// missed wakes an idle follower after a cache miss, or for a new watch.
	missed chan struct{}
	// uncacheable counts consecutive verdicts that could not be cached, usually because another node was faster than
	// the followed one.
	uncacheable atomic.Uint32

	mu sync.Mutex
	// gone has the ids of all keys that ended early between the log position complete and the last response.
	gone     map[string]struct{}
	complete uint64
	// cluster is the id in the last response. While it is empty, nothing is cached.
	cluster string
}

// callerID is random, and new for each node that the client follows.
type callerID = verdicts.Caller

// lease lets verdicts be used for a time. It is never changed.
type lease struct {
	asked  time.Time // when it was asked for, which is when it began
	length time.Duration
	time   time.Time // the cluster's, no earlier than asked
}

func newMemory(nodes *rpcclient.Client, most int) *memory {
	m := &memory{nodes: nodes, kept: verdicts.New(most), gone: make(map[string]struct{}), missed: make(chan struct{}, 1)}
	m.log, m.watches = newFailureLog(nil), newWatches(m)
	m.life, m.end = context.WithCancel(context.Background()) //nolint:forbidigo // it outlives every call
	return m
}

// since returns how much time has passed. It takes the larger value of two clocks: one can stop while the machine is asleep, and the other
// can be set. It returns 0 if now was read first.
func since(begun, now time.Time) time.Duration {
	return max(0, now.Sub(begun), now.Round(0).Sub(begun.Round(0)))
}

// verified sets v to the kept verdict on a token, and returns false if there is none that can be used now.
func (m *memory) verified(token string, v *Verified) bool {
	now, l := time.Now(), m.lease.Load()
	if l == nil {
		return false
	}
	passed := since(l.asked, now)
	if passed >= l.length {
		return false
	}
	var k verdicts.Verdict
	if !m.kept.Get(token, l.time.Add(passed+passed/9), &k) { // the clock can be a tenth too slow
		return false
	}
	v.User, v.Session, v.IssuedAt, v.ExpiresAt = k.User, k.Session, k.IssuedAt, k.ExpiresAt
	v.token = secret.NewRef(token)
	return true
}

func (m *memory) figures() Stats {
	s := Stats{m.kept.Hits(), m.stats.misses.Load(), m.stats.dropped.Load(), -1}
	if l := m.lease.Load(); l != nil {
		if age := since(l.asked, time.Now()); age < l.length {
			s.LeaseAge = age
		}
	}
	return s
}

// leasedTime returns the latest that the cluster's time can be, and false if there is no lease.
func (m *memory) leasedTime() (time.Time, bool) {
	l := m.lease.Load()
	if l == nil {
		return time.Time{}, false
	}
	passed := since(l.asked, time.Now())
	return l.time.Add(passed + passed/9), passed < l.length
}

// holder returns the client's id while it has a lease, and nil otherwise.
func (m *memory) holder() *callerID {
	if _, leased := m.leasedTime(); !leased {
		return nil
	}
	return m.id.Load()
}

// wake starts the follower, or ends its idleness.
func (m *memory) wake() {
	m.start.Do(func() { m.ended.Go(m.follow) })
	select {
	case m.missed <- struct{}{}:
	default:
	}
}

// keep keeps a verdict, unless its key may have ended since.
func (m *memory) keep(v *Verified, keyID string, of *v1.Kept) {
	m.stats.misses.Add(1)
	if m.kept.Most() == 0 {
		return
	}
	m.wake()
	m.mu.Lock()
	defer m.mu.Unlock()
	id := m.id.Load()
	if of == nil {
		m.uncacheable.Add(1)
		return
	}
	m.uncacheable.Store(0)
	if id == nil || !bytes.Equal(of.GetCallerId(), id[:]) || of.GetClusterId() != m.cluster || of.GetPosition() < m.complete {
		return
	}
	if _, gone := m.gone[keyID]; !gone {
		k := verdicts.Verdict{User: v.User, Session: v.Session, IssuedAt: v.IssuedAt, ExpiresAt: v.ExpiresAt}
		m.kept.Put(v.token.Reveal(), &k, keyID, of.GetUntil().AsTime(), *id)
	}
}

// callerID returns the id for verifications whose verdict is to be kept; nil if there is none.
func (m *memory) callerID() []byte {
	if id := m.id.Load(); id != nil && m.kept.Most() > 0 {
		return id[:]
	}
	return nil
}

// apply drops the verdicts whose keys have ended by an answer, and then uses the answer's lease. seen is the position of the answer before.
func (m *memory) apply(res *v1.FollowResponse, asked time.Time, seen uint64) {
	next := &lease{asked: asked, length: res.GetLease().AsDuration(), time: res.GetTime().AsTime()}
	m.mu.Lock()
	m.cluster = res.GetClusterId()
	if res.GetEverything() {
		m.kept.Clear()
	}
	if res.GetEverything() || len(m.gone) > maxGone {
		clear(m.gone)
		m.complete = max(seen, res.GetThrough()) // a node that is behind does not move it back
	}
	for _, id := range res.GetEndedKeyIds() {
		m.gone[id] = struct{}{}
		m.stats.dropped.Add(m.kept.Drop(id))
	}
	m.mu.Unlock()
	m.lease.Store(next)
}

// forget ends the lease, drops all verdicts, and keeps none until there is another answer.
func (m *memory) forget() {
	m.lease.Store(nil)
	m.watches.forget()
	m.mu.Lock()
	defer m.mu.Unlock()
	m.kept.Clear()
	m.cluster = ""
}

func (m *memory) close() {
	m.watches.close() // before the goodbye
	m.end()
	m.start.Do(func() {}) // a verification that is under way starts nothing any more
	m.ended.Wait()
}
