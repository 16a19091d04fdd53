package clock

import "time"

// sameTime is how close two times are that count as the same here. Clocks that only carry the time on can drift apart by that much.
const sameTime = 30 * time.Second

// maxHeld limits carried.held. So a time that the clocks show for a day replaces any earlier one.
const maxHeld = 24 * time.Hour

// carried is the time that the voters' clocks showed for most of the time since this node started, or of the last days, carried on by
// the node's monotonic clock. It stays right while the clocks are wrong for a while, so it shows later whether they were.
type carried struct {
	// base is the time at the zero of the monotonic clock.
	base time.Time
	// held is how much longer the clocks showed this time than any other, up to memory.
	held time.Duration
	// at is the monotonic clock at the last call of count.
	at time.Duration
}

// count adds what the voters' clocks show at now, the monotonic clock. Another time than the present one counts only if it is
// plausible.
func (c *carried) count(base time.Time, now time.Duration, plausible bool) {
	passed := now - c.at
	c.at = now
	switch {
	case base.Sub(c.base).Abs() < sameTime:
		c.base, c.held = base, min(c.held+passed, maxHeld)
	case !plausible:
	case passed < c.held:
		c.held -= passed
	default:
		c.base, c.held = base, 0
	}
}

// Carried returns the time that the voters' clocks showed for most of the time since this node started, carried on by the node's
// monotonic clock; the zero time if the node does not know it.
func (c *Clock) Carried() time.Time {
	k := c.known.Load()
	if k == nil || k.carried.IsZero() {
		return time.Time{}
	}
	return k.carried.Add(c.cfg.Mono())
}

// Steady returns for how long the time has been known, without a jump; 0 if it is unknown.
func (c *Clock) Steady() time.Duration {
	k, now := c.known.Load(), c.cfg.Mono()
	if k == nil || now > k.until {
		return 0
	}
	return now - k.since
}

// Confirmed reports whether a majority of the voters has carried on the same time as their clocks show now. So the clocks are
// right, if they were right for most of the time since those nodes started.
func (c *Clock) Confirmed() bool {
	k := c.known.Load()
	return k != nil && k.confirmed
}

// confirmed reports whether a majority of the voters has carried on the time with this base.
func (r *rounds) confirmed(base time.Time) bool {
	same := 0
	for _, voter := range r.voters {
		if theirs, ok := r.carriedBy[voter]; ok && theirs.Sub(base).Abs() < sameTime {
			same++
		}
	}
	return same > len(r.voters)/2
}
