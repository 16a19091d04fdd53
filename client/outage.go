package client

import (
	"context"
	"errors"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/keyquorum/keyquorum/client/internal/verdicts"
	"github.com/keyquorum/keyquorum/internal/pace"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
)

const (
	// Probes begin at least probePause apart. While they find the cluster and no request waits, the pause is calmPause.
	probePause, calmPause = 250 * time.Millisecond, time.Second
	// For restartWait after its node has said goodbye, requests without grace still wait for a node that restarts.
	restartWait = 5 * time.Second
)

// errOutage is the error of a call that does not wait for the cluster, since a probe has just found none.
var errOutage error = &Error{kind: ErrUnavailable, cause: errors.New(
	"no node can give a fresh verdict, and this request has no grace: try again later")}

// grace decides when the cache may be used without a lease. It is nil without Config.Grace, and the methods that the
// rest of the client calls then do nothing.
//
// Only the prober begins an outage, and no request has a part in its probes. So nobody can get grace by making requests
// fail. As with a lease, verdicts are dropped before the basis changes, and a lookup reads the basis first.
type grace struct {
	memory *memory
	length time.Duration
	basis  atomic.Pointer[basis] // only the poller changes it
	outage atomic.Pointer[outage]
	// poll is the poller's latest request. goodbye is when its node last ended the registration.
	poll    atomic.Pointer[poll]
	goodbye atomic.Pointer[time.Time]
	// migrating is set while the cache has verdicts that the followed node does not know, which will be dropped.
	migrating    atomic.Bool
	hits, misses atomic.Uint64
	bars         bars
	uncached     uncached
	// interim has the verdicts since the last lease; nil while the next is being taken. Only the poller replaces it.
	interim atomic.Pointer[verdicts.Table]
	// endedBefore has the keys that memory.endedKeys had before. memory.mu guards it.
	endedBefore map[string]struct{}
	// refreshed has the cookies for which an early refresh was just tried.
	refreshed refusals
	// prompted has the cookies of bound sessions that the browser was prompted to refresh.
	prompted refusals
	wakeup   chan struct{}

	mu sync.Mutex
	// answers counts the signs that there is a cluster.
	answers uint64
	// refused is set from a refusal of the client's credential until the next lease.
	refused atomic.Bool
	// announced is set between the log lines on the beginning and the end.
	announced bool
	// probed is closed when a probe that has not begun yet is over.
	probed chan struct{}
}

// basis is what grace rests on. It is immutable.
type basis struct {
	// last is the last lease of non-zero length, cut short if it was given up. latest is that of the latest response,
	// for the cluster's time. Both can be nil.
	last, latest *lease
}

// outage is the current outage, or the next one.
type outage struct {
	// begun ends when the outage begins, and hopeless when requests without grace stop waiting.
	begun, hopeless context.Context //nolint:containedctx // they are signals
	begin, giveUp   context.CancelFunc
}

type poll struct {
	asked  time.Time
	seen   uint64
	cancel context.CancelFunc
}

func newGrace(m *memory, length time.Duration) *grace {
	if length == 0 {
		return nil
	}
	g := &grace{memory: m, length: length, wakeup: make(chan struct{}, 1), probed: make(chan struct{})}
	g.uncached.wakeup = make(chan struct{}, 1)
	g.basis.Store(new(basis))
	g.outage.Store(newOutage())
	g.poll.Store(&poll{cancel: func() {}})
	g.goodbye.Store(new(time.Time))
	return g
}

//nolint:forbidigo // an outage outlives every call
func newOutage() *outage {
	o := new(outage)
	o.begun, o.begin = context.WithCancel(context.Background())
	o.hopeless, o.giveUp = context.WithCancel(context.Background())
	return o
}

func (g *grace) inOutage() bool { return g != nil && g.outage.Load().begun.Err() != nil }

// left returns for how much longer the basis allows grace.
func (g *grace) left(b *basis) time.Duration {
	if b.last == nil || g.refused.Load() {
		return 0
	}
	return max(0, b.last.length+g.length-since(b.last.asked, time.Now()))
}

// clusterTime returns the latest that the cluster's time can be.
func (b *basis) clusterTime() time.Time {
	if b.latest == nil {
		return time.Now()
	}
	passed := since(b.latest.asked, time.Now())
	return b.latest.time.Add(passed + passed/9)
}

// lookup sets v to the verdict that a token would get in an outage. It returns false if there is none.
func (g *grace) lookup(token string, audience verdicts.Audience, v *Verified) bool {
	b := g.basis.Load()
	if g.left(b) == 0 {
		return false
	}
	var k verdicts.Verdict
	if !g.bars.admit(token, &k, func() bool { return g.find(token, audience, b.clusterTime(), &k) }) {
		return false
	}
	v.setCached(token, &k)
	return true
}

// rebase notes that the client has replaced its lease by that of a response, or by nil.
func (g *grace) rebase(next *lease) {
	if g == nil {
		return
	}
	b := *g.basis.Load()
	switch {
	case next != nil && next.length > 0:
		b.last = next
		g.refused.Store(false)
	case b.last != nil: // logouts need not wait for it from now on
		b.last = &lease{asked: b.last.asked, length: min(b.last.length, since(b.last.asked, time.Now()))}
	}
	if next != nil {
		b.latest = next
	}
	g.basis.Store(&b)
	if g.interim.Load() == nil {
		g.interim.Store(verdicts.New(min(g.memory.cache.Capacity(), maxInterim)))
	}
	if next != nil {
		g.answered()
		g.bars.liftSettled(g.memory)
	}
	pace.Wake(g.uncached.wakeup)
	g.wakeProber()
}

// forget allows no grace until the next lease.
func (g *grace) forget() {
	if g != nil {
		g.basis.Store(new(basis))
		g.answered()
	}
}

// polling notes a request of the poller.
func (g *grace) polling(asked time.Time, seen uint64, cancel context.CancelFunc) {
	if g != nil {
		g.poll.Store(&poll{asked, seen, cancel})
	}
}

// pollFailed notes the error of the poller's request.
func (g *grace) pollFailed(err error) {
	if g != nil && rpcclient.IsRefusal(err) {
		g.refused.Store(true)
		g.answered()
	}
}

// heardGoodbye notes that the followed node is probably shutting down.
func (g *grace) heardGoodbye() {
	if g != nil {
		g.goodbye.Store(new(time.Now()))
	}
}

// answered notes that there is a cluster, which ends an outage.
func (g *grace) answered() {
	if g == nil {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.answers++; g.inOutage() {
		g.outage.Store(newOutage())
		pace.Wake(g.uncached.wakeup)
	}
	if g.announced {
		g.announced = false
		g.memory.log.logger.Info("keyquorum: grace has ended, and tokens are verified as usual")
	}
}

// unanswered begins an outage or goes on with it, unless there has been an answer since their count was as given.
func (g *grace) unanswered(answers uint64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if _, leased := g.memory.leasedTime(); leased || answers != g.answers {
		return
	}
	o, left := g.outage.Load(), g.left(g.basis.Load())
	switch log := g.memory.log.logger; {
	case left > 0 && !g.announced:
		log.Warn("keyquorum: grace begins: the cluster is unavailable, so reads with cached tokens pass without a lease",
			"left", left.Round(time.Second).String())
	case left == 0 && g.announced:
		log.Error("keyquorum: grace has run out, and the cluster is still unavailable")
	}
	g.announced = left > 0
	if o.begin(); time.Since(*g.goodbye.Load()) > restartWait {
		o.giveUp()
	}
}

func (g *grace) wakeProber() { pace.Wake(g.wakeup) }

// runProber looks for the cluster whenever the client has no lease and grace is possible, or an outage goes on.
func (g *grace) runProber() {
	life := g.memory.life
	for life.Err() == nil {
		g.mu.Lock()
		probed, answers := g.probed, g.answers
		g.probed = make(chan struct{})
		g.mu.Unlock()
		began, wait := time.Now(), time.Duration(math.MaxInt64)
		if l := g.memory.lease.Load(); l != nil && since(l.asked, began) < l.length {
			wait = l.length - since(l.asked, began)
			close(probed)
		} else if g.inOutage() || g.left(g.basis.Load()) > 0 {
			wait = g.probe(answers)
			close(probed)
			sleep(life, probePause-time.Since(began))
		} else {
			close(probed)
		}
		select {
		case <-life.Done():
		case <-g.wakeup:
		case <-time.After(wait):
		}
	}
	g.answered() // calls after Close go to the nodes
}

// probe looks for the cluster once, and returns how long the next probe can wait.
func (g *grace) probe(answers uint64) time.Duration {
	p := g.poll.Load()
	switch g.memory.nodes.FindCluster(p.seen) {
	case rpcclient.Absent:
		g.unanswered(answers)
		return 0
	case rpcclient.Refusing:
		g.refused.Store(true)
	case rpcclient.Present:
		// The poller may be waiting for a node that has gone silent. Meanwhile, the client would miss logouts.
		l := g.memory.lease.Load()
		if l != nil && l.length > 0 && min(since(l.asked, time.Now())-l.length, time.Since(p.asked)) >= calmPause {
			p.cancel()
		}
	}
	g.answered()
	return calmPause - probePause
}

// awaitProbe waits until o has begun, or a new probe has found the cluster.
func (g *grace) awaitProbe(ctx context.Context, o *outage) {
	g.mu.Lock()
	probed := g.probed
	g.mu.Unlock()
	g.wakeProber()
	select {
	case <-probed:
	case <-o.begun.Done():
	case <-ctx.Done():
	case <-g.memory.life.Done():
	}
}

// unlessOutage makes a call that a request waits for. In an outage, it fails at once.
func unlessOutage[T any](ctx context.Context, g *grace, call func(context.Context) (*T, error)) (*T, error) {
	if g == nil {
		return call(ctx)
	}
	return unless(ctx, g.outage.Load().hopeless, call)
}

// unless makes a call, but returns errOutage as soon as signal has ended.
func unless[T any](ctx, signal context.Context, call func(context.Context) (*T, error)) (*T, error) {
	if signal.Err() != nil {
		return nil, errOutage
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(signal, cancel)()
	res, err := call(ctx)
	if errors.Is(err, context.Canceled) && signal.Err() != nil {
		return nil, errOutage
	}
	return res, err
}

func (g *grace) addStats(s *Stats) {
	if g == nil {
		return
	}
	s.GraceHits, s.GraceMisses = g.hits.Load(), g.misses.Load()
	if left := g.left(g.basis.Load()); g.inOutage() && left > 0 {
		s.InGrace, s.GraceLeft = true, left
	}
}
