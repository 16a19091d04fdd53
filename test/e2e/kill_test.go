//go:build unix

package e2e_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/internal/rpcclient"
	"github.com/keyquorum/keyquorum/internal/testkit"
	"github.com/keyquorum/keyquorum/test/e2e"
)

// rounds is how often the leader is killed.
func rounds() int { return testkit.ByLevel(0, 5, 20) }

// These are the promised limits on how long writes stop when the leader's process is killed.
const (
	outageP95 = 3 * time.Second
	outageMax = 6 * time.Second
)

// Writers write all the time. After each round, every node is checked against what it has acknowledged.
func TestNothingIsLostWhenLeadersAreKilledUnderLoad(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	c := e2e.Start(t, 3)
	acknowledged := e2e.NewLedger()
	var outages []time.Duration
	for round := range rounds() {
		w := startWriters(t, c.Client(), acknowledged, round)
		w.awaitWrites()
		killed := c.Leader()
		at := time.Now()
		killed.Kill()
		w.awaitWrites()
		outages = append(outages, w.longestPause(at))
		killed.Start()
		killed.AwaitReady()
		w.awaitWrites()
		w.stop()
		acknowledged.Check(t, c.Nodes...)
	}
	t.Logf("writes stopped for %s", e2e.Spread(outages))
	if longest := slices.Max(outages); longest > outageMax {
		t.Errorf("writes stopped for %s, want %s at the most", longest, outageMax)
	}
	if p95 := e2e.Quantile(outages, 0.95); len(outages) >= 20 && p95 > outageP95 {
		t.Errorf("at p95 writes stopped for %s, want %s at the most", p95, outageP95)
	}
}

const (
	writerCount = 8
	// shortLife is the lifetime of tokens that expire during the rounds, so that keys are rotated.
	shortLife = 5 * time.Second
)

// writers issue and revoke tokens until they are stopped. Each has users of its own. A failed call does not fail the test: the
// ledger records its outcome as known or open. Only some writers revoke, because a revocation waits until the killed node's
// state cannot be fresh any more, and that is not an outage.
type writers struct {
	t    *testing.T
	api  *rpcclient.Client
	book *e2e.Ledger
	end  context.CancelFunc
	all  sync.WaitGroup
	done [writerCount]atomic.Int64 // successful writes of each writer

	mu   sync.Mutex
	acks []time.Time
}

func startWriters(t *testing.T, api *rpcclient.Client, book *e2e.Ledger, round int) *writers {
	ctx, end := context.WithCancel(t.Context())
	w := &writers{t: t, api: api, book: book, end: end}
	for i := range writerCount {
		w.all.Go(func() { w.run(ctx, i, round) })
	}
	t.Cleanup(w.stop)
	return w
}

func (w *writers) run(ctx context.Context, writer, round int) {
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for count := 0; ctx.Err() == nil; count++ {
		if w.write(fmt.Sprintf("user-%d-%d-%d", round, writer, count%20), count, revokes(writer)) == nil {
			w.mu.Lock()
			w.acks = append(w.acks, time.Now())
			w.mu.Unlock()
			w.done[writer].Add(1)
		}
		select {
		case <-ctx.Done():
		case <-tick.C:
		}
	}
}

// revokes reports whether this writer revokes.
func revokes(writer int) bool { return writer%4 == 3 }

func (w *writers) write(subject string, count int, revoking bool) error {
	ctx := context.WithoutCancel(w.t.Context())
	switch {
	case revoking && count%4 == 3:
		return w.book.Revoke(ctx, w.api, subject)
	case count%5 == 4:
		return w.book.Issue(ctx, w.api, subject, shortLife)
	}
	return w.book.Issue(ctx, w.api, subject, time.Hour)
}

// awaitWrites waits until each writer that does not revoke has written again.
func (w *writers) awaitWrites() {
	w.t.Helper()
	var before [writerCount]int64
	for i := range w.done {
		before[i] = w.done[i].Load()
	}
	testkit.Await(w.t, "each writer to write", func() bool {
		for i := range w.done {
			if !revokes(i) && w.done[i].Load() < before[i]+5 {
				return false
			}
		}
		return true
	})
}

// longestPause returns the longest time since then without an acknowledged write.
func (w *writers) longestPause(since time.Time) time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	var longest time.Duration
	last := since
	for _, at := range w.acks {
		if at.After(since) {
			longest, last = max(longest, at.Sub(last)), at
		}
	}
	return longest
}

func (w *writers) stop() {
	w.end()
	w.all.Wait()
}
