package sim

import (
	"fmt"
	"time"

	"github.com/keyquorum/keyquorum/test/memnet"
)

// traffic changes the links, undoes the change, and returns proof of its effect.
func (w *World) traffic(s Step, change, undo func(), proof func(before, after memnet.Traffic) string) string {
	before := w.net.Traffic()
	change()
	w.sleep(s.For)
	undo()
	return proof(before, w.net.Traffic())
}

func dropped(before, after memnet.Traffic) string {
	if after.Dropped == before.Dropped {
		return ""
	}
	return fmt.Sprintf("%d bytes were dropped", after.Dropped-before.Dropped)
}

// mend undoes all cuts and holds between members.
func (w *World) mend() {
	for i, a := range w.members {
		w.net.Rejoin(a.address())
		for _, b := range w.members[:i] {
			w.net.HealLink(a.address(), b.address())
		}
	}
}

// parted calls f for each pair of a member in side and a member that is not in side.
func (w *World) parted(side []int, f func(in, out *member)) {
	in := make(map[int]bool)
	for _, i := range side {
		in[i] = true
	}
	for i, a := range w.members {
		for j, b := range w.members {
			if in[i] && !in[j] {
				f(a, b)
			}
		}
	}
}

func (w *World) halves(s Step) string {
	return w.traffic(s, func() {
		w.parted(s.Side, func(a, b *member) { w.net.Cut(a.address(), b.address()) })
	}, w.mend, dropped)
}

func (w *World) oneWay(s Step) string {
	m := w.member(s.Who)
	return w.traffic(s, func() {
		for _, i := range s.Side {
			if to := w.members[i]; to != m {
				w.net.CutOneWay(m.address(), to.address())
			}
		}
	}, w.mend, dropped)
}

func (w *World) bridge(s Step) string {
	m := w.member(s.Who)
	return w.traffic(s, func() {
		w.parted(s.Side, func(a, b *member) {
			if a != m && b != m {
				w.net.Cut(a.address(), b.address())
			}
		})
	}, w.mend, dropped)
}

func (w *World) lone(s Step) string {
	m := w.member(s.Who)
	undo := w.mend
	if m.replica { // do not undo faults of the voters
		undo = func() { w.join(m) }
	}
	return w.traffic(s, func() { w.cutOff(m) }, undo, dropped)
}

func (w *World) holding(s Step) string {
	a, b := w.member(s.Who), w.member(s.Other)
	if a == b {
		return ""
	}
	return w.traffic(s, func() { w.net.HoldOneWay(a.address(), b.address()) }, w.mend, func(before, after memnet.Traffic) string {
		if after.Held == before.Held {
			return ""
		}
		return fmt.Sprintf("%d bytes were held back", after.Held-before.Held)
	})
}

func (w *World) slow(s Step) string {
	set := func(d time.Duration) {
		w.slowed.Store(int64(d))
		for i, a := range w.members {
			for _, b := range w.members[:i] {
				w.net.Delay(a.address(), b.address(), d)
			}
		}
	}
	return w.traffic(s, func() { set(s.By) }, func() { set(0) }, func(before, after memnet.Traffic) string {
		if after.Slowed == before.Slowed {
			return ""
		}
		return fmt.Sprintf("%d writes were slow", after.Slowed-before.Slowed)
	})
}

func (w *World) resets(s Step) string {
	m := w.member(s.Who)
	return w.traffic(s, func() {
		for _, other := range w.members {
			w.net.Reset(m.address(), other.address())
		}
	}, func() {}, func(before, after memnet.Traffic) string {
		if after.Reset == before.Reset {
			return ""
		}
		return fmt.Sprintf("%d connections broke", after.Reset-before.Reset)
	})
}

func (w *World) messages(s Step) string {
	before := w.injector.hits.Load()
	w.injector.now.Store(&s.Messages)
	w.sleep(s.For)
	w.injector.now.Store(nil)
	if hits := w.injector.hits.Load() - before; hits > 0 {
		return fmt.Sprintf("%d messages were hit", hits)
	}
	return ""
}
