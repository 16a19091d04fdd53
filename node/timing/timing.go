// Package timing says how long nodes wait for each other, and whether that goes with the distance between the voters.
package timing

import (
	"cmp"
	"slices"
	"time"
)

// Timing has the timeouts of a node. Zero fields take LAN's.
type Timing struct {
	// Heartbeat is how long a follower waits for its leader before it starts an election, and then for votes. It must leave
	// time for a follower's fsync, since heartbeats wait for it, and for ten round trips: the leader sends a heartbeat
	// a tenth to a fifth of it after the last was answered.
	Heartbeat time.Duration
	// Lease is how long a leader goes on without hearing from a majority; as Heartbeat. Nothing is committed without one in
	// any case, and a machine that is short of processor time should not depose its leader.
	Lease time.Duration
	// Stable is how long a new member must have kept up before it becomes a voter; 2 s.
	Stable time.Duration
	// Drain bounds how long Run finishes what is in flight at the end; 10 s.
	Drain time.Duration
}

// LAN is for clusters in which a majority of the voters is within 50 ms of each other. A lost leader is noticed after 0.5 to
// 1.5 s.
func LAN() Timing { return Timing{Heartbeat: 500 * time.Millisecond}.WithDefaults() }

// WAN is for voters further apart. With round trips of up to 250 ms, one lost packet causes no election. A lost leader is
// noticed after 2 to 6 s.
func WAN() Timing { return Timing{Heartbeat: 2 * time.Second}.WithDefaults() }

// WithDefaults returns t with the defaults of zero fields.
func (t Timing) WithDefaults() Timing {
	t.Heartbeat = cmp.Or(t.Heartbeat, 500*time.Millisecond)
	t.Lease = cmp.Or(t.Lease, t.Heartbeat)
	t.Stable = cmp.Or(t.Stable, 2*time.Second)
	t.Drain = cmp.Or(t.Drain, 10*time.Second)
	return t
}

// Name is the setting that the timing comes from, or is closest to: lan or wan.
func (t Timing) Name() string {
	if t.Heartbeat >= WAN().Heartbeat {
		return "wan"
	}
	return "lan"
}

const (
	// Heartbeats is how many of them fit at least into max-staleness, so that losing a leader interrupts no verification.
	Heartbeats = 10
	// tripsPerHeartbeat is how many round trips have to fit into a heartbeat.
	tripsPerHeartbeat = 10
	// near is a round trip for which WAN's heartbeat is needlessly long.
	near = 10 * time.Millisecond
)

// MinStaleness is the shortest max-staleness that goes with the timing.
func (t Timing) MinStaleness() time.Duration { return Heartbeats * t.Heartbeat }

// MaxTrip is the longest round trip to a majority of the voters that goes with the timing.
func (t Timing) MaxTrip() time.Duration { return t.Heartbeat / tripsPerHeartbeat }

// TripToMajority returns the round trip from this node to the voter that completes a majority with it. It returns false if the
// node votes alone, or too few of the others have been measured.
func TripToMajority(self string, voters []string, measured map[string]time.Duration) (time.Duration, bool) {
	var trips []time.Duration
	for _, id := range voters {
		if trip, ok := measured[id]; ok && id != self {
			trips = append(trips, trip)
		}
	}
	others := len(voters) / 2 // that a majority has besides this node
	if others == 0 || len(trips) < others {
		return 0, false
	}
	slices.Sort(trips)
	return trips[others-1], true
}
