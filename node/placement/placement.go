// Package placement decides which node should lead. It runs on every node, which first checks whether it is fit to lead itself:
// its clock is right, it can write its audit records, and a majority of the voters can reach its RPC port.
//
// A node that is not fit does not become a candidate, and refuses leadership. If it leads, it transfers the leadership to any
// voter that accepts. But any leader is better than none: if no voter accepts, it continues to lead, and if there is no leader
// for some time, it becomes a candidate. A leader that is fit, but cannot reach a majority itself, also transfers its
// leadership. As a follower it can become a candidate again, since others can reach it.
//
// A fit leader transfers its leadership to the region that the settings prefer, but not too often, and only to a voter that has
// been reliable for some time. Each transfer stops writes for a few round trips. If the new leader then fails, writes stop for
// a whole election.
package placement

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/pace"
	"github.com/keyquorum/keyquorum/node/peers"
)

const (
	// StableFor is how long this node must have led, and how long the other voter must have been reliable, before the
	// leadership is transferred to the preferred region.
	StableFor = 10 * time.Second
	// maxPause is the longest time between two transfers to the same voter. Each waits twice as long as the one before. After a
	// transfer that has lasted for twice this time, the wait starts again from the beginning.
	maxPause = 10 * time.Minute
	// interval is the time between two checks.
	interval = 500 * time.Millisecond
	// requestTimeout is how long a voter may take to answer.
	requestTimeout = time.Second
	// newLeaderGrace is how long a new leader leads before it can be found unfit. While there was no leader, it received no requests,
	// so it cannot know yet who can reach it.
	newLeaderGrace = 3 * time.Second
	// yieldAfter is how long a leader must have been unfit before it transfers its leadership. Nodes find out within a second of each
	// other that they are unfit, and one that does not know it yet would accept the leadership.
	yieldAfter = 1500 * time.Millisecond
	// maxUnfitPause is the longest time between two transfers by a leader that is not fit. Each waits twice as long as the one
	// before, since each stops writes for a moment.
	maxUnfitPause = 30 * time.Second
)

// Config configures a Placement. All fields are required.
type Config struct {
	// Self is the id of this node.
	Self string
	View func() *fsm.View
	// Voters returns the voters' ids.
	Voters func() []string
	// Unfit returns why this node should not lead; nil if it may.
	Unfit func() error
	// Limited returns why another fit voter would lead better than this node; nil if none would.
	Limited func() error
	// Leads reports whether this node leads, Led whether it knows a leader.
	Leads, Led func() bool
	// SetUnfit keeps this node from becoming a candidate, for the given reason; nil allows it.
	SetUnfit func(unfit error)
	// Leaderless is how long there must be no leader before an unfit node becomes a candidate.
	Leaderless time.Duration
	// Fit reports whether a member could lead as well as this node: it answers, is fit, and has caught up.
	Fit func(ctx context.Context, m fsm.Member) bool
	// HandOver transfers leadership to a voter, or to any voter that accepts if id is empty.
	HandOver func(ctx context.Context, id string) error
	Logger   *slog.Logger
}

// Placement runs on one node. It also remembers earlier transfers while the node does not lead.
type Placement struct {
	cfg      Config
	attempts map[string]attempt
	unfit    attempt // the last transfer because the node was unfit
}

// attempt is the last transfer to a voter, and how long the next one has to wait.
type attempt struct {
	at    time.Time
	pause time.Duration
}

// New creates a Placement.
func New(cfg Config) *Placement {
	return &Placement{cfg: cfg, attempts: make(map[string]attempt)}
}

// Run works until ctx ends, and returns nil. It must not run twice at the same time.
func (p *Placement) Run(ctx context.Context) error {
	since := make(map[string]time.Time) // since when each voter has been reliable
	began, led, fit := time.Now(), time.Now(), time.Now()
	for range pace.Every(ctx, interval) {
		unfit := p.cfg.Unfit()
		if p.cfg.Led() {
			led = time.Now()
		}
		if time.Since(led) < p.cfg.Leaderless {
			p.cfg.SetUnfit(unfit)
		} else {
			p.cfg.SetUnfit(nil)
		}
		reason := cmp.Or(unfit, p.cfg.Limited())
		if reason == nil {
			p.unfit, fit = attempt{}, time.Now()
		}
		switch {
		case !p.cfg.Leads():
			began = time.Now()
			clear(since)
		case reason != nil:
			if time.Since(began) >= newLeaderGrace && time.Since(fit) >= yieldAfter {
				p.yield(ctx, reason)
			}
		default:
			p.probePreferred(ctx, since)
			if time.Since(began) >= StableFor {
				p.moveToPreferred(ctx, since)
			}
		}
	}
	return nil
}

// yield transfers the leadership to any voter that accepts. Voters that are not fit refuse.
func (p *Placement) yield(ctx context.Context, reason error) {
	if time.Since(p.unfit.at) < p.unfit.pause {
		return
	}
	err := p.cfg.HandOver(ctx, "")
	switch {
	case err == nil:
		p.cfg.Logger.Warn("this node has handed leadership over, as it should not lead", "reason", reason)
	case p.unfit.pause == 0:
		p.cfg.Logger.Warn("this node should not lead, but continues, because no other voter accepts leadership", "reason", reason, "error", err)
	}
	p.unfit = attempt{at: time.Now(), pause: min(max(2*p.unfit.pause, interval), maxUnfitPause)}
}

// probePreferred records since when each preferred voter has been reliable.
func (p *Placement) probePreferred(ctx context.Context, since map[string]time.Time) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	answers := peers.All(ctx, p.preferredVoters(), func(ctx context.Context, m fsm.Member) (bool, error) { return p.cfg.Fit(ctx, m), nil })
	before := maps.Clone(since)
	clear(since)
	for m, fit := range answers {
		if fit {
			since[m.ID] = cmp.Or(before[m.ID], time.Now())
		}
	}
}

// preferredVoters returns the voters that should lead instead of this node; none if this node is in the preferred region.
func (p *Placement) preferredVoters() []fsm.Member {
	view := p.cfg.View()
	region := view.Settings().LeaderRegion
	self, _ := view.Member(p.cfg.Self)
	if region == "" || self.Region == region {
		return nil
	}
	voters := p.cfg.Voters()
	var wanted []fsm.Member
	for _, m := range view.Members() {
		if m.Region == region && slices.Contains(voters, m.ID) {
			wanted = append(wanted, m)
		}
	}
	return wanted
}

// moveToPreferred transfers the leadership to a preferred voter that has been reliable for long enough, unless it is too early for
// another transfer.
func (p *Placement) moveToPreferred(ctx context.Context, since map[string]time.Time) {
	for _, m := range p.preferredVoters() {
		reliableSince, ok := since[m.ID]
		if !ok || time.Since(reliableSince) < StableFor || !p.due(m.ID) {
			continue
		}
		p.cfg.Logger.Info("leadership is handed over to the preferred region", "region", m.Region, "to", m.Name)
		if err := p.cfg.HandOver(ctx, m.ID); err != nil {
			p.cfg.Logger.Warn("leadership could not be handed over to the preferred region", "region", m.Region, "to", m.Name, "error", err)
		}
		return
	}
}

// due reports whether another transfer to this voter may be tried now. If so, it counts the attempt.
func (p *Placement) due(id string) bool {
	last, tried := p.attempts[id]
	ago := time.Since(last.at)
	switch {
	case !tried || ago >= 2*maxPause:
		p.attempts[id] = attempt{at: time.Now(), pause: StableFor}
		return true
	case ago >= last.pause:
		p.attempts[id] = attempt{at: time.Now(), pause: min(2*last.pause, maxPause)}
		return true
	}
	return false
}
