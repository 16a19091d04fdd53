package server

import (
	"context"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/node/freshness"
)

func TestTheClockAgreesWithTheSystemCall(t *testing.T) {
	before, err := bootTime()
	now := monotonic()()
	after, _ := bootTime()
	if err != nil || now < before || now > after {
		t.Errorf("%v is not between %v and %v (%v)", now, before, after, err)
	}
}

// BenchmarkClocks measures the clocks that a verification reads for the age of the state: both clocks of a node in production,
// one of them alone, and Go's own monotonic clock.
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
