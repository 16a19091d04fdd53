//go:build unix

package e2e

import (
	"context"
	"fmt"
	"math"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/internal/testkit"
)

// pace is the time between two calls of a caller. The nodes share the machine with their callers.
const pace = 20 * time.Millisecond

// shownFailures is how many failed calls a test reports at most.
const shownFailures = 5

// Load is a group of callers that make calls until Stop. Results are collected by phase.
type Load struct {
	t    testing.TB
	stop context.CancelFunc
	all  sync.WaitGroup

	mu       sync.Mutex
	phases   []*phase
	failures int
}

// phase has the results while the cluster was in one condition.
type phase struct {
	name   string
	took   []time.Duration
	failed int
	// calls counts, for each caller, the successful calls that began in this phase.
	calls []int
}

// StartLoad starts the given number of callers. A call that fails also fails the test.
func StartLoad(t testing.TB, callers int, call func(ctx context.Context, caller, count int) error) *Load {
	ctx, stop := context.WithCancel(context.WithoutCancel(t.Context()))
	l := &Load{t: t, stop: stop, phases: []*phase{{name: "all well", calls: make([]int, callers)}}}
	for caller := range callers {
		l.all.Go(func() { l.run(ctx, caller, call) })
	}
	t.Cleanup(l.end)
	return l
}

func (l *Load) run(ctx context.Context, caller int, call func(ctx context.Context, caller, count int) error) {
	tick := time.NewTicker(pace)
	defer tick.Stop()
	for count := 0; ctx.Err() == nil; count++ {
		begun := l.now()
		start := time.Now()
		err := call(context.WithoutCancel(ctx), caller, count)
		l.note(begun, caller, time.Since(start), err)
		select {
		case <-tick.C:
		case <-ctx.Done():
		}
	}
}

// now returns the current phase.
func (l *Load) now() *phase {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.phases[len(l.phases)-1]
}

func (l *Load) note(in *phase, caller int, took time.Duration, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	in.took = append(in.took, took)
	if err == nil {
		in.calls[caller]++
		return
	}
	in.failed++
	if l.failures++; l.failures <= shownFailures {
		l.t.Errorf("%s: a call failed after %s: %v", in.name, took.Round(time.Millisecond), err)
	}
}

// Phase begins a new phase. A call belongs to the phase in which it began.
func (l *Load) Phase(name string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.phases = append(l.phases, &phase{name: name, calls: make([]int, len(l.phases[0].calls))})
}

// Await waits until each caller has made the given number of calls in this phase.
func (l *Load) Await(calls int) {
	l.t.Helper()
	testkit.Await(l.t, fmt.Sprintf("%d calls of each caller", calls), func() bool {
		l.mu.Lock()
		defer l.mu.Unlock()
		return slices.Min(l.phases[len(l.phases)-1].calls) >= calls
	})
}

// Stop stops the callers, and prints the results of each phase.
func (l *Load) Stop() {
	l.t.Helper()
	l.end()
	for _, p := range l.phases {
		l.t.Logf("%-28s %s, %d failed", p.name, Spread(p.took), p.failed)
	}
}

func (l *Load) end() {
	l.stop()
	l.all.Wait()
}

// Spread returns a summary of the distribution of durations.
func Spread(took []time.Duration) string {
	if len(took) == 0 {
		return "nothing"
	}
	slices.Sort(took)
	at := func(q float64) time.Duration { return Quantile(took, q).Round(100 * time.Microsecond) }
	return fmt.Sprintf("%6d: p50 %s, p99 %s, max %s", len(took), at(0.5), at(0.99), at(1))
}

// Quantile returns the quantile q of sorted durations, by nearest rank.
func Quantile(sorted []time.Duration, q float64) time.Duration {
	return sorted[max(0, int(math.Ceil(q*float64(len(sorted))))-1)]
}
