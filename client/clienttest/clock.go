package clienttest

import (
	"sync/atomic"
	"time"
)

// Advance lets time pass for the nodes, so that tokens expire and refresh tokens rotate. It takes up to about a second.
// Clients' caches notice only some seconds later: set Settings.NoLeases if a verified token has to expire at once.
func (c *Cluster) Advance(d time.Duration) {
	c.t.Helper()
	if d < 0 {
		c.t.Fatalf("clienttest: Advance by %v: it must not be negative", d)
	}
	c.clock.ahead.Add(int64(d))
	c.await("all nodes to be ready", c.ready)
}

// clock is the time of all nodes. Both readings advance together, as when a machine wakes from sleep.
type clock struct {
	start time.Time
	ahead atomic.Int64
}

func (c *clock) wall() time.Time     { return time.Now().Add(time.Duration(c.ahead.Load())) }
func (c *clock) mono() time.Duration { return c.wall().Sub(c.start) }
