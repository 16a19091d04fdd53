package server

import (
	"context"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/node/freshness"
)

// The clock runs C code on the stacks of goroutines, which can be small and are moved.
func TestTheClockAgreesWithTheSystemCall(t *testing.T) {
	clock := monotonic()
	var deep func(n int) time.Duration
	deep = func(n int) time.Duration {
		var frame [200]byte
		if n == 0 {
			return clock()
		}
		return deep(n-1) + time.Duration(frame[n])
	}
	var all sync.WaitGroup
	for i := range 2000 {
		all.Go(func() {
			before, err := bootTime()
			now := deep(i % 60)
			after, _ := bootTime()
			if err != nil || now < before || now > after {
				t.Errorf("%v is not between %v and %v (%v)", now, before, after, err)
			}
		})
		if i%500 == 0 {
			runtime.GC()
		}
	}
	all.Wait()
}

// BenchmarkClocks measures the clocks that a verification reads for the age of the state: both clocks of a node in production,
// one of them alone, the same by a system call, and Go's own monotonic clock.
func BenchmarkClocks(b *testing.B) {
	boot := monotonic()
	if boot == nil {
		b.Skip("this machine has no clock that also counts while it sleeps")
	}
	state := fsm.New(fsm.Config{}).State()
	f := proved(b, state, boot)
	start := time.Now()
	b.Run("age", func(b *testing.B) {
		for b.Loop() {
			if _, ok := f.Age(state); !ok {
				b.Fatal("the age of the state is unknown")
			}
		}
	})
	b.Run("boottime", func(b *testing.B) {
		for b.Loop() {
			boot()
		}
	})
	b.Run("boottime-syscall", func(b *testing.B) {
		for b.Loop() {
			_, _ = bootTime()
		}
	})
	b.Run("wall", func(b *testing.B) {
		for b.Loop() {
			time.Now()
		}
	})
	b.Run("go", func(b *testing.B) {
		for b.Loop() {
			_ = time.Since(start)
		}
	})
}

// proved returns a Freshness that knows the age of the state, until the benchmark ends.
func proved(b *testing.B, state *fsm.State, mono func() time.Duration) *freshness.Freshness {
	b.Helper()
	ctx, stop := context.WithCancel(context.WithoutCancel(b.Context()))
	ended, first := make(chan struct{}), make(chan struct{})
	b.Cleanup(func() { stop(); <-ended })
	answers := make(chan uint64, 1)
	answers <- 0
	f := freshness.New(freshness.Config{
		State: func() *fsm.State { return state },
		Wait:  func(context.Context, func(*fsm.View) bool) (*fsm.View, error) { return nil, nil }, //nolint:nilnil // not used
		Tick: func(ctx context.Context, _ bool) (uint64, error) {
			select {
			case position := <-answers:
				return position, nil
			case <-ctx.Done():
				return 0, ctx.Err()
			}
		},
		Mono: mono, Wall: time.Now,
		Observe: func(_ time.Duration, err error) {
			if err == nil {
				close(first)
			}
		},
	})
	go func() {
		defer close(ended)
		_ = f.Run(ctx)
	}()
	<-first
	return f
}
