package pace_test

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/keyquorum/keyquorum/internal/pace"
)

func TestWhenTheBodyOfALoopRuns(t *testing.T) {
	for name, c := range map[string]struct {
		loop        func(context.Context, time.Duration) func(func() bool)
		body, limit time.Duration
		want        []time.Duration
	}{
		"after each interval":              {pace.Every, 3, 35, []time.Duration{10, 20, 30}},
		"also at once":                     {pace.NowAndEvery, 3, 25, []time.Duration{0, 10, 20}},
		"without making up for a slow one": {pace.Every, 25, 65, []time.Duration{10, 35, 60}},
		"never after the end":              {pace.Every, 0, 0, nil},
		"once although it has ended":       {pace.NowAndEvery, 0, 0, []time.Duration{0}},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), c.limit)
			defer cancel()
			var got []time.Duration
			start := time.Now()
			for range c.loop(ctx, 10) {
				got = append(got, time.Since(start))
				time.Sleep(c.body)
			}
			if !slices.Equal(got, c.want) {
				t.Errorf("%s: it ran at %v, want %v", name, got, c.want)
			}
		})
	}
}

func TestSleepEndsWithItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		start := time.Now()
		first, second := pace.Sleep(ctx, 2*time.Second), pace.Sleep(ctx, 2*time.Second)
		if took := time.Since(start); !first || second || took != 3*time.Second {
			t.Errorf("got %t and %t after %v", first, second, took)
		}
	})
}
