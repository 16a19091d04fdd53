package clock

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"
)

// Run measures until ctx ends, and returns nil once its goroutines are done. It may be called once.
// If this node is the only voter, the time is known as soon as Run has begun.
func (c *Clock) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	r := &rounds{
		Clock:   c,
		samples: make(map[string]Sample),
		asking:  make(map[string]bool),
		unheard: make(map[string]bool),
		took:    make(map[string][]time.Duration),

		carriedBy: make(map[string]time.Time),

		answers: make(chan answer),
		report:  newReport(c.cfg),
	}
	defer r.wg.Wait()
	defer cancel()
	ticker := time.NewTicker(c.cfg.Interval)
	defer ticker.Stop()
	for r.begin(ctx); ; {
		select {
		case <-ctx.Done():
			return nil
		case a := <-r.answers:
			r.handle(a)
		case <-ticker.C:
			r.begin(ctx)
		case <-c.measureNow:
			r.begin(ctx)
		}
	}
}

// rounds is the state of Run. Only Run's goroutine uses it.
type rounds struct {
	*Clock
	voters  []string
	samples map[string]Sample
	asking  map[string]bool            // voters with a measurement in progress
	unheard map[string]bool            // new voters, until their first measurement ends
	took    map[string][]time.Duration // the latest round trips of each voter

	carried   carried
	carriedBy map[string]time.Time // what each voter has carried on, at the zero of this node's monotonic clock

	answers chan answer
	report  *report
	wg      sync.WaitGroup
}

// answer is the result of one measurement.
type answer struct {
	voter   string
	sample  Sample
	carried time.Time
	err     error
}

// begin starts a round: it reads the node's own clock, and asks each other voter that has no request pending.
func (r *rounds) begin(ctx context.Context) {
	r.setVoters(r.cfg.Voters())
	r.hold(r.readSelf())
	for _, id := range r.voters {
		if id == r.cfg.Self || r.asking[id] {
			continue
		}
		r.asking[id] = true
		r.wg.Go(func() { r.measure(ctx, id) })
	}
	r.publish()
}

// setVoters sets the voters for a new round, and forgets all others.
func (r *rounds) setVoters(voters []string) {
	for _, id := range voters {
		if id != r.cfg.Self && !slices.Contains(r.voters, id) {
			r.unheard[id] = true
		}
	}
	gone := func(id string) bool { return id != r.cfg.Self && !slices.Contains(voters, id) }
	maps.DeleteFunc(r.samples, func(id string, _ Sample) bool { return gone(id) })
	maps.DeleteFunc(r.unheard, func(id string, _ bool) bool { return gone(id) })
	maps.DeleteFunc(r.took, func(id string, _ []time.Duration) bool { return gone(id) })
	maps.DeleteFunc(r.carriedBy, func(id string, _ time.Time) bool { return gone(id) })
	r.voters = slices.Clone(voters)
}

// readSelf measures this node's own clock like any other, in case the machine was paused between the two readings.
func (r *rounds) readSelf() Sample {
	start := r.cfg.Mono()
	wall := r.wall()
	return sampleOf(r.cfg.Self, wall, start, r.cfg.Mono())
}

// measure reads one voter's clock. It runs in a goroutine of its own.
func (r *rounds) measure(ctx context.Context, id string) {
	asked, cancel := context.WithTimeout(ctx, r.cfg.Timeout)
	defer cancel()
	start := r.cfg.Mono()
	wall, carried, err := r.cfg.Measure(asked, id)
	a := answer{voter: id, sample: sampleOf(id, wall.Round(0), start, r.cfg.Mono()), carried: carried, err: err}
	select {
	case r.answers <- a:
	case <-ctx.Done():
	}
}

// sampleOf assigns a reading to the middle of the measurement.
func sampleOf(voter string, wall time.Time, start, end time.Duration) Sample {
	half := (end - start + 1) / 2
	return Sample{Voter: voter, Wall: wall, Mono: start + half, Err: half, Seen: end}
}

// handle notes the result of one measurement.
func (r *rounds) handle(a answer) {
	delete(r.asking, a.voter)
	delete(r.unheard, a.voter)
	if a.err != nil {
		r.cfg.Logger.Debug("clock: could not read a voter's clock", "voter", a.voter, "error", a.err)
	} else if slices.Contains(r.voters, a.voter) {
		r.hold(a.sample)
		r.noteTrip(a.sample)
		if delete(r.carriedBy, a.voter); !a.carried.IsZero() {
			r.carriedBy[a.voter] = a.carried.Add(-a.sample.Mono)
		}
	}
	r.publish()
}

// hold keeps the better one of a new sample and the sample held so far.
func (r *rounds) hold(fresh Sample) {
	held, ok := r.samples[fresh.Voter]
	if !ok {
		held, ok = fresh, r.rules.usable(fresh)
	} else {
		held, ok = r.rules.prefer(held, fresh, fresh.Seen)
	}
	if !ok {
		delete(r.samples, fresh.Voter)
		return
	}
	r.samples[fresh.Voter] = held
}

// publish stores the result of the samples for readers. While a new voter has not answered, the last result stays, so that a growing
// cluster does not lose the time for one round trip.
func (r *rounds) publish() {
	now := r.cfg.Mono()
	samples := r.young(now)
	bases := make(map[string]time.Time, len(samples))
	for _, s := range samples {
		bases[s.Voter] = s.base()
	}
	est, ok := Agree(samples, r.voters, now, r.rules)
	last := r.known.Load()
	if ok {
		r.known.Store(r.next(last, est, bases, now))
		r.report.known(est, bases)
		return
	}
	if last != nil && len(r.unheard) > 0 {
		return
	}
	switch log := r.readLog(); { // once, so that no entry is noted without being checked
	case last == nil:
	case now > last.until && r.refuted(last, now, log):
		r.known.Store(nil)
	default:
		r.known.Store(&known{base: last.base, until: min(last.until, now-1), bases: bases, log: log, carried: last.carried})
	}
	r.report.unknown(now, len(samples), len(r.voters))
}

// next returns what is known after last, which can be nil, when a majority agrees.
func (r *rounds) next(last *known, est Estimate, bases map[string]time.Time, now time.Duration) *known {
	k := &known{base: est.Base, until: est.Until, bases: bases, log: r.readLog(), since: now}
	if last != nil && now <= last.until && est.Base.Sub(last.base).Abs() <= 2*r.cfg.Agreement {
		k.since = last.since
	}
	r.carried.count(est.Base, now, r.cfg.Plausible(est.Base.Add(now)))
	if k.carried = r.carried.base; !k.carried.IsZero() {
		r.carriedBy[r.cfg.Self] = k.carried
	}
	k.confirmed = r.confirmed(est.Base)
	return k
}

// young returns the samples that are not too old.
func (r *rounds) young(now time.Duration) []Sample {
	return slices.DeleteFunc(slices.Collect(maps.Values(r.samples)), func(s Sample) bool {
		return now-s.Seen > r.rules.MaxAge
	})
}
