package clock_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/keyquorum/keyquorum/internal/testkit"
)

// shift puts the clocks of all voters off, and the log's time with them if they are ahead.
func (w *world) shift(off time.Duration) {
	w.set(func() {
		for _, v := range w.voters {
			w.offset[v] = off
		}
		if t := time.Now().Add(off); t.After(w.logTime) {
			w.logTime = t
		}
	})
}

// wantCarried checks what the node has carried on, and whether a majority has carried on what the clocks show.
func wantCarried(t *testing.T, what string, off time.Duration, carried time.Time, want, confirmed bool) {
	t.Helper()
	if got := time.Until(carried); (got - off).Abs() > time.Second {
		t.Errorf("%s: what was carried on is off by %v, not by %v", what, got, off)
	}
	if confirmed != want {
		t.Errorf("%s: confirmed is %v", what, confirmed)
	}
}

// After the clocks were ahead for seconds, the nodes know that they are right now.
func TestTheTimeFromBeforeAJumpIsCarriedOn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld("a", "a", "b", "c")
		c := w.run(t)
		pass(20 * time.Second)
		wantCarried(t, "before", 0, c.Carried(), true, c.Confirmed())
		w.shift(24 * time.Hour)
		pass(8 * time.Second)
		wantCarried(t, "while the clocks are a day ahead", 0, c.Carried(), false, c.Confirmed())
		w.shift(0)
		pass(3 * time.Second)
		wantCarried(t, "afterwards", 0, c.Carried(), true, c.Confirmed())
		pass(time.Hour)
		wantCarried(t, "an hour later", 0, c.Carried(), true, c.Confirmed())
		w.set(func() { w.carried = time.Hour }) // the others were started meanwhile
		pass(2 * time.Second)
		wantCarried(t, "if the others have carried on another time", 0, c.Carried(), false, c.Confirmed())
	})
}

// A time before the log's is not carried on, however long the clocks show it: they may have fallen behind.
func TestClocksThatFellBehindAreNotConfirmed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld("a", "a", "b", "c")
		w.shift(0)
		c := w.run(t)
		pass(20 * time.Second)
		w.set(func() { w.logTime = time.Now() })
		w.shift(-24 * time.Hour)
		pass(time.Hour)
		wantCarried(t, "an hour after they fell behind", 0, c.Carried(), false, c.Confirmed())
	})
}

// Clocks that were wrong for days and have been right for a day may show the old time again: it does not count then.
func TestATimeFromLongAgoIsNotConfirmed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld("a", "a", "b", "c")
		w.interval = time.Minute
		w.set(func() {
			w.offset = map[string]time.Duration{"a": -time.Hour, "b": -time.Hour, "c": -time.Hour}
			w.carried = -time.Hour
		})
		c := w.run(t)
		pass(testkit.ByLevel[time.Duration](3, 30, 30) * 24 * time.Hour)
		wantCarried(t, "while the clocks are behind", -time.Hour, c.Carried(), true, c.Confirmed())
		w.set(func() { w.carried = 0 })
		w.shift(0)
		pass(25 * time.Hour)
		wantCarried(t, "a day after they were set right", 0, c.Carried(), true, c.Confirmed())
		w.shift(-time.Hour)
		pass(10 * time.Minute)
		wantCarried(t, "when they are behind again", 0, c.Carried(), false, c.Confirmed())
	})
}

func TestTheTimeIsSteadyUntilItJumps(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld("a", "a", "b", "c")
		c := w.run(t)
		steady := func(what string, want time.Duration) {
			t.Helper()
			if got := c.Steady(); (got - want).Abs() > 2*time.Second {
				t.Errorf("%s, the time has been steady for %v, want %v", what, got, want)
			}
		}
		pass(time.Minute)
		steady("a minute after the start", time.Minute)
		w.shift(time.Hour)
		pass(10 * time.Second)
		steady("10 s after a jump", 10*time.Second)
		w.set(func() { w.offset["a"], w.offset["b"] = 0, 2*time.Hour })
		pass(10 * time.Second)
		steady("while the clocks do not agree", 0)
		w.shift(time.Hour)
		pass(10 * time.Second)
		steady("10 s after they agree again", 10*time.Second)
	})
}
