package client

import (
	"bytes"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/keyquorum/keyquorum/client/internal/verdicts"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

const (
	// defaultMaxKept is the default of Config.MaxKept.
	defaultMaxKept = 640_000
	// maxEndedKeys limits how many ended keys a client remembers in order to refuse verdicts that arrive late.
	maxEndedKeys = 1 << 14
)

// memory is the cache of valid tokens, and the lease under which it may be used. The poller renews the lease. A
// revocation returns only after the client has dropped the affected tokens, or the lease has expired.
//
// The order matters: verdicts are dropped before a new lease counts, and a verification reads the lease before it
// looks for the verdict. docs/internals/protocol.md has the rules.
type memory struct {
	nodes      *rpcclient.Client
	log        *failureLog
	start      sync.Once
	life       context.Context //nolint:containedctx // it ends with Close
	end        context.CancelFunc
	goroutines sync.WaitGroup
	// lease is the current lease, or nil. Only the poller changes it.
	lease atomic.Pointer[lease]
	// id identifies the client to the node that it polls; nil before the first request. Only the poller changes it.
	id atomic.Pointer[callerID]
	// cache never holds a token whose key is in endedKeys.
	cache   *verdicts.Table
	watches *watches
	grace   *grace // nil without Config.Grace
	stats   struct{ misses, dropped atomic.Uint64 }
	// wakeup wakes an idle poller after a cache miss, or for a new watch.
	wakeup chan struct{}
	// uncacheable counts consecutive verdicts that could not be cached, usually because another node responded sooner
	// than the one that the client polls.
	uncacheable atomic.Uint32

	mu sync.Mutex
	// endedKeys has the ids of all keys that ended early between the log position endedSince and the last response.
	endedKeys  map[string]struct{}
	endedSince uint64
	// cluster is the cluster's id in the last response. While it is empty, nothing is cached.
	cluster string
}

// callerID is random. The client takes a new one for each node that it polls.
type callerID = verdicts.Caller

// lease is a node's permission to use the cache for some time. It is immutable.
type lease struct {
	asked  time.Time // when the request was sent; the lease counts from then
	length time.Duration
	time   time.Time // the cluster's time, read no earlier than asked
}

func newMemory(nodes *rpcclient.Client, limit int) *memory {
	m := &memory{nodes: nodes, cache: verdicts.New(limit), endedKeys: make(map[string]struct{}), wakeup: make(chan struct{}, 1)}
	m.log, m.watches = newFailureLog(nil), newWatches(m)
	m.life, m.end = context.WithCancel(context.Background()) //nolint:forbidigo // it outlives every call
	return m
}

// since returns how much time has passed, or 0 if now was read first. It takes the larger value of two clocks: the
// monotonic clock can stop while the machine is asleep, and the wall clock can be set back.
func since(begun, now time.Time) time.Duration {
	return max(0, now.Sub(begun), now.Round(0).Sub(begun.Round(0)))
}

// lookup sets v to the cached verdict on a token. It returns false if the audience has none, or the lease has expired.
func (m *memory) lookup(token string, audience verdicts.Audience, v *Verified) bool {
	now, l := time.Now(), m.lease.Load()
	if l == nil {
		return false
	}
	passed := since(l.asked, now)
	if passed >= l.length {
		return false
	}
	var k verdicts.Verdict
	if !m.cache.Get(token, audience, l.time.Add(passed+passed/9), &k) { // the local clock may run 10% slow
		return false
	}
	v.setCached(token, &k)
	return true
}

func (m *memory) readStats() Stats {
	s := Stats{Hits: m.cache.Hits(), Misses: m.stats.misses.Load(), Dropped: m.stats.dropped.Load(), LeaseAge: -1}
	if l := m.lease.Load(); l != nil {
		if age := since(l.asked, time.Now()); age < l.length {
			s.LeaseAge = age
		}
	}
	m.grace.addStats(&s)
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

// now estimates the cluster's time from the last response, even if its lease is over. It can be ahead by as long
// as the node held that request. Without a response, it is the local time.
func (m *memory) now() time.Time {
	now := time.Now()
	if l := m.lease.Load(); l != nil {
		return l.time.Add(since(l.asked, now))
	}
	return now
}

// holder returns the client's id while it has a lease, and nil otherwise.
func (m *memory) holder() *callerID {
	if _, leased := m.leasedTime(); !leased {
		return nil
	}
	return m.id.Load()
}

// wake starts the poller, or ends its idleness.
func (m *memory) wake() {
	m.start.Do(func() {
		if m.goroutines.Go(m.runPoller); m.grace != nil {
			m.goroutines.Go(m.grace.runProber)
			m.goroutines.Go(m.grace.runCacher)
		}
	})
	select {
	case m.wakeup <- struct{}{}:
	default:
	}
}

// store caches a verdict, unless its key may have ended in the meantime.
func (m *memory) store(v *Verified, audience verdicts.Audience, keyID string, of *v1.Kept) {
	m.stats.misses.Add(1)
	if m.cache.Capacity() == 0 {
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
	if id == nil || !bytes.Equal(of.GetCallerId(), id[:]) || of.GetClusterId() != m.cluster || of.GetPosition() < m.endedSince {
		return
	}
	if _, ended := m.endedKeys[keyID]; !ended {
		k := v.verdict()
		m.cache.Put(v.token.Reveal(), audience, &k, keyID, of.GetUntil().AsTime(), *id)
	}
}

// callerID returns the id to send with a verification so that its verdict can be cached; nil if there is none.
func (m *memory) callerID() []byte {
	if id := m.id.Load(); id != nil && m.cache.Capacity() > 0 {
		return id[:]
	}
	return nil
}

// apply drops the tokens of a response's ended keys, and then takes its lease. seen is the previous response's position.
func (m *memory) apply(res *v1.FollowResponse, asked time.Time, seen uint64) {
	next := &lease{asked: asked, length: res.GetLease().AsDuration(), time: res.GetTime().AsTime()}
	m.mu.Lock()
	m.cluster = res.GetClusterId()
	if res.GetEverything() {
		m.cache.Clear()
	}
	m.grace.dropInterim(res)
	if res.GetEverything() || len(m.endedKeys) > maxEndedKeys {
		m.grace.rememberEnded(m.endedKeys)
		clear(m.endedKeys)
		m.endedSince = max(seen, res.GetThrough()) // a node that is behind does not move it back
	}
	for _, id := range res.GetEndedKeyIds() {
		m.endedKeys[id] = struct{}{}
		m.stats.dropped.Add(m.cache.Drop(id))
	}
	m.mu.Unlock()
	m.lease.Store(next)
	m.grace.rebase(next)
}

// forget ends the lease and empties the cache. Nothing is cached until the next response.
func (m *memory) forget() {
	m.lease.Store(nil)
	m.grace.forget()
	m.watches.forget()
	m.mu.Lock()
	defer m.mu.Unlock()
	m.cache.Clear()
	m.cluster = ""
}

func (m *memory) close() {
	m.watches.close() // before the goodbye
	m.end()
	m.start.Do(func() {}) // so that a verification in progress cannot start the poller
	m.goroutines.Wait()
}
