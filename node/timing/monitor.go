package timing

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/pace"
)

const (
	// checkInterval is how often a Monitor compares the timing with what was measured, and repeatInterval how often it logs the
	// same problem.
	checkInterval  = 10 * time.Second
	repeatInterval = time.Hour
)

// Monitor logs a timing that does not suit the distance between the voters, or the cluster's max-staleness. All fields are
// required.
type Monitor struct {
	Timing Timing
	// Self is this node's id.
	Self string
	View func() *fsm.View
	// Voters returns the voters' ids, and RoundTrips the round trips to other voters, by id.
	Voters     func() []string
	RoundTrips func() map[string]time.Duration
	Logger     *slog.Logger
}

// problem is how a timing does not fit; its text is what to do.
type problem string

const (
	tooShort problem = "timing is lan, but a majority of the voters is too far away for that: set timing to wan"
	tooLong  problem = "timing is wan, but a majority of the voters is near: with lan, a lost leader is noticed sooner"
	// stalenessTooShort is a timing with which the loss of a leader can last longer than max-staleness.
	stalenessTooShort problem = "timing is wan, but the cluster's max-staleness is too short for that: losing the leader can interrupt verifications here; " +
		"if the voters are near, set timing to lan; otherwise found a new cluster with a longer max-staleness"
)

// Run checks until ctx ends, and returns nil.
func (m *Monitor) Run(ctx context.Context) error {
	logged := make(map[problem]time.Time)
	for range pace.Every(ctx, checkInterval) {
		for _, p := range m.problems() {
			if at, ever := logged[p]; !ever || time.Since(at) >= repeatInterval {
				logged[p] = time.Now()
				m.log(ctx, p)
			}
		}
	}
	return nil
}

// Advice returns what to change; empty if the timing fits.
func (m *Monitor) Advice() string {
	if all := m.problems(); len(all) > 0 {
		return string(all[len(all)-1])
	}
	return ""
}

func (m *Monitor) problems() (found []problem) {
	view := m.View()
	if !view.Founded() {
		return nil
	}
	if trip, measured := m.tripToMajority(); measured {
		if p := m.Timing.problem(trip); p != "" {
			found = append(found, p)
		}
	}
	if m.Timing.MinStaleness() > view.Settings().MaxStaleness {
		found = append(found, stalenessTooShort)
	}
	return found
}

// problem returns how the timing does not fit a round trip to the voter that completes a majority; empty if it does.
func (t Timing) problem(trip time.Duration) problem {
	switch {
	case t.Name() == "lan" && trip > t.MaxTrip():
		return tooShort
	case t.Name() == "wan" && trip < near:
		return tooLong
	}
	return ""
}

func (m *Monitor) log(ctx context.Context, p problem) {
	trip, _ := m.tripToMajority()
	level, attrs := slog.LevelWarn, []slog.Attr{slog.Duration("round_trip", trip.Round(100*time.Microsecond)), slog.Duration("heartbeat", m.Timing.Heartbeat)}
	switch p {
	case tooLong:
		level = slog.LevelInfo
	case stalenessTooShort:
		attrs = append(attrs, slog.Duration("max_staleness", m.View().Settings().MaxStaleness), slog.Duration("at_least", m.Timing.MinStaleness()))
	case tooShort:
	}
	m.Logger.LogAttrs(ctx, level, "the timing does not fit this cluster", append(attrs, slog.String("advice", string(p)))...)
}

// tripToMajority is TripToMajority of a node that votes.
func (m *Monitor) tripToMajority() (time.Duration, bool) {
	voters := m.Voters()
	if !slices.Contains(voters, m.Self) {
		return 0, false
	}
	return TripToMajority(m.Self, voters, m.RoundTrips())
}
