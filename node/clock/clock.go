// Package clock keeps the cluster's time, so that a single wrong clock cannot date a token, expire one, or rotate a key early.
//
// Each node measures the wall clocks of all voters. It knows the time if a majority of the voters agree: the middle of their
// clocks, carried on by the node's own monotonic clock. A single wrong clock changes nothing. It is reported, and its node does
// not lead.
//
// The time can change by some milliseconds from one measurement to the next, also backwards. For an order, use the log's time,
// which only moves forward, unless it is set right (package logtime).
package clock

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/keyquorum/keyquorum/internal/pace"
)

// Defaults of Config.
const (
	DefaultInterval  = time.Second
	DefaultTimeout   = 2 * time.Second
	DefaultMaxAge    = 10 * time.Second
	DefaultAgreement = 500 * time.Millisecond
)

// Config configures a Clock. Self, Voters and Measure are required.
type Config struct {
	// Self is the id of this node.
	Self string
	// Wall reads this node's wall clock; time.Now if nil.
	Wall func() time.Time
	// Mono reads this node's monotonic clock; its zero can be any time. It should include the time during which the machine was
	// asleep (CLOCK_BOOTTIME on Linux). Go's own clock is used if Mono is nil, and does not include it on every system.
	Mono func() time.Duration
	// Voters returns the ids of the cluster's voters, and none while the node is in no cluster. It is called once for each
	// round of measurements.
	Voters func() []string
	// Measure asks the node with the given id for its wall clock, and for what its Carried returns. It is called for each voter
	// except Self, for several in parallel, but never twice at a time for the same voter. It must return soon after ctx ends.
	Measure func(ctx context.Context, id string) (wall, carried time.Time, err error)
	// Plausible reports whether t can be the time, as far as the log shows; nil if it always can. Other times are not carried on.
	Plausible func(t time.Time) bool
	// LogTime returns the log's time, which moves back only if it is set back; nil for none.
	LogTime func() time.Time
	// Dated returns the position of the last entry with a time; nil for none. LogTime alone does not show such an
	// entry if the log's time is still slightly ahead of the clocks, because it does not move then.
	Dated func() uint64

	// Interval is the time between two rounds of measurements; DefaultInterval if zero.
	Interval time.Duration
	// Timeout limits one measurement; DefaultTimeout if zero. One with a round trip longer than Agreement is not used; the rest
	// of the time is for opening a connection.
	Timeout time.Duration
	// MaxAge is how long a measurement counts; DefaultMaxAge if zero.
	MaxAge time.Duration
	// Agreement is how close together clocks must be to agree, and how far this node's own may be off;
	// DefaultAgreement if zero.
	Agreement time.Duration

	// Logger receives reports of clocks that are off, and of when the time becomes known or unknown; nil for no log.
	Logger *slog.Logger
}

func (c Config) withDefaults() Config {
	if c.Wall == nil {
		c.Wall = time.Now
	}
	if c.Mono == nil {
		start := time.Now()
		c.Mono = func() time.Duration { return time.Since(start) }
	}
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	if c.Plausible == nil {
		c.Plausible = func(time.Time) bool { return true }
	}
	if c.LogTime == nil {
		c.LogTime = func() time.Time { return time.Time{} }
	}
	if c.Dated == nil {
		c.Dated = func() uint64 { return 0 }
	}
	c.Interval = cmp.Or(c.Interval, DefaultInterval)
	c.Timeout = cmp.Or(c.Timeout, DefaultTimeout)
	c.MaxAge = cmp.Or(c.MaxAge, DefaultMaxAge)
	c.Agreement = cmp.Or(c.Agreement, DefaultAgreement)
	return c
}

// Clock is the cluster's time as one node knows it. Its methods are safe for concurrent use, take no lock, and are fast enough
// to be called for every request.
type Clock struct {
	cfg        Config
	rules      Rules
	measureNow chan struct{}
	known      atomic.Pointer[known]
	trips      atomic.Pointer[map[string]trip] // never changed once published
}

// known is the result of the last round. It is never changed once published.
type known struct {
	base  time.Time     // the cluster's time when the monotonic clock was zero
	until time.Duration // the monotonic clock at the moment when base expires
	bases map[string]time.Time
	log   logState // at that round

	since     time.Duration // the monotonic clock when the time became known, or last jumped
	carried   time.Time     // see Carried, at the zero of the monotonic clock
	confirmed bool          // see Confirmed
}

// logState is what Config.LogTime and Config.Dated have returned.
type logState struct {
	time  time.Time
	dated uint64
}

func (c *Clock) readLog() logState { return logState{dated: c.cfg.Dated(), time: c.cfg.LogTime()} }

// New returns a clock that does not know the time until Run is called.
func New(cfg Config) *Clock {
	cfg = cfg.withDefaults()
	if cfg.Voters == nil || cfg.Measure == nil {
		panic(errors.New("clock: Config.Voters and Config.Measure are required"))
	}
	return &Clock{
		cfg:        cfg,
		rules:      Rules{MaxAge: cfg.MaxAge, Agreement: cfg.Agreement},
		measureNow: make(chan struct{}, 1),
	}
}

// Now returns the cluster's time and whether it is known. If it is not, t is what Last returns.
func (c *Clock) Now() (t time.Time, known bool) {
	k := c.known.Load()
	if k == nil {
		return time.Time{}, false
	}
	mono := c.cfg.Mono()
	return k.base.Add(mono), mono <= k.until
}

// Last returns the time that the node last knew, carried on by its monotonic clock; false if it never knew, or if the log shows that
// the clocks were wrong then.
func (c *Clock) Last() (t time.Time, ever bool) {
	k := c.known.Load()
	if k == nil {
		return time.Time{}, false
	}
	mono := c.cfg.Mono() // once, as it can be a system call
	if mono > k.until && c.refuted(k, mono, c.readLog()) {
		return time.Time{}, false
	}
	return k.base.Add(mono), true
}

// refuted reports whether the log shows that the clocks were wrong when this node last measured them: its time was set back since, or a
// new entry is dated much earlier. now is the monotonic clock. It must be after k.until.
func (c *Clock) refuted(k *known, now time.Duration, log logState) bool {
	newEntry := log.time.After(k.log.time) || log.dated > k.log.dated
	return log.time.Before(k.log.time) || newEntry && k.base.Add(now).Sub(log.time) > c.cfg.MaxAge && c.cfg.Plausible(log.time)
}

// drift divides a measured duration to give its largest error: a clock that is 10% slow shows 9 of 10 seconds.
const drift = 9

// Uncertainty returns how much further than Config.Agreement Now and Last can be off. It is 0 while measurements come in, and else a
// ninth of the time since the last one, since a clock can run a tenth too slow or too fast.
func (c *Clock) Uncertainty() time.Duration {
	k := c.known.Load()
	if k == nil {
		return 0
	}
	age := c.cfg.Mono() - (k.until - c.cfg.MaxAge)
	if age <= 2*c.cfg.Interval {
		return 0
	}
	return age / drift
}

// Offset returns by how much this node's own wall clock is ahead of the cluster's time; false if that is
// not known.
func (c *Clock) Offset() (offset time.Duration, known bool) {
	now, known := c.Now()
	if !known {
		return 0, false
	}
	return c.wall().Sub(now), true
}

// Off reports whether this node's own wall clock is known to be off by more than Config.Agreement. The node must not lead then.
func (c *Clock) Off() bool {
	offset, known := c.Offset()
	return known && offset.Abs() > c.cfg.Agreement
}

// Offsets returns, for this node and each voter measured lately, by how much its wall clock is ahead of the time that the
// node last knew. It is empty if the node never knew the time.
func (c *Clock) Offsets() map[string]time.Duration {
	out := make(map[string]time.Duration)
	k := c.known.Load()
	if k == nil {
		return out
	}
	for voter, base := range k.bases {
		out[voter] = base.Sub(k.base)
	}
	return out
}

// MeasureNow makes Run measure at once, after the voters have changed. It never blocks.
func (c *Clock) MeasureNow() { pace.Wake(c.measureNow) }

// wall returns the node's wall clock without the monotonic reading, which Sub would prefer.
func (c *Clock) wall() time.Time { return c.cfg.Wall().Round(0) }
