package leases

import (
	"maps"
	"time"
)

const (
	// A holder is late if revocations wait longer than lateAfter for one acknowledgement.
	lateAfter = time.Second
	// A source is unreliable while its holders were late maxLapses times within lapseWindow.
	maxLapses   = 3
	lapseWindow = 5 * time.Minute
	// probation is how long a new holder from an unreliable source polls without a lease, so that a process that keeps
	// crashing gets none. For a late holder, it triples each further time, up to maxProbation.
	probation, maxProbation = 10 * time.Second, time.Minute
	// maxStep is the most that a stopwatch advances between two readings.
	maxStep = 250 * time.Millisecond
)

// standing decides whether a holder gets leases. It affects only how long logouts take, never whether they are final.
type standing uint8

const (
	// unproven holders are new, or were just late. The next response makes them trusted or puts them onProbation.
	unproven standing = iota
	// onProbation holders get leases of length zero, until probationEnds or until their source is reliable again.
	onProbation
	// trusted holders get leases, whatever others from their source do. Being late makes them unproven.
	trusted
)

// conduct is a holder's record of acknowledging in time.
type conduct struct {
	standing standing
	// probationEnds has no meaning while the holder is trusted.
	probationEnds time.Duration
	// penalty is the length of the probation after the holder was last late; zero if it never was.
	penalty time.Duration
}

// lapses has the last maxLapses times at which a source's holders were late, oldest first.
type lapses map[source][]time.Duration

func (l lapses) unreliable(s source, now time.Duration) bool {
	return len(l[s]) == maxLapses && now-l[s][0] < lapseWindow
}

// admit updates a holder's standing, and reports whether it gets a lease. The lock is held.
func (b *Book) admit(h *holder, now time.Duration) bool {
	if h.standing != trusted && now < h.probationEnds && b.lapses.unreliable(h.source, now) {
		h.standing = onProbation
		return false
	}
	h.standing = trusted
	return true
}

// demote records that a holder is late. Lapses within one lease count once for the source, since they probably have
// one cause. Without access control, they do not count. The lock is held.
func (b *Book) demote(h *holder, now time.Duration) {
	if h.standing != trusted {
		return
	}
	h.penalty = min(max(probation, 3*h.penalty), maxProbation)
	h.standing, h.probationEnds = unproven, now+h.penalty
	times := b.lapses[h.source]
	if h.credential == "" || len(times) > 0 && now-times[len(times)-1] < withDrift(maxLease(b.cfg.State().View())) {
		return
	}
	maps.DeleteFunc(b.lapses, func(_ source, at []time.Duration) bool { return now-at[len(at)-1] >= lapseWindow })
	times = append(times, now)
	b.lapses[h.source] = times[max(0, len(times)-maxLapses):]
	if b.lapses.unreliable(h.source, now) {
		b.cfg.Logger.Warn("lease holders keep delaying logouts, so new and late ones must wait for a lease: "+
			"look for a process that hangs, crashes or exits without Close", "caller", h.credential, "address", h.address)
	}
}

// stopwatch measures how long revocations wait for holders. It skips long gaps between readings, in which either
// nobody waited or the node itself was paused: neither is a holder's fault.
type stopwatch struct{ elapsed, lastRead time.Duration }

func (s *stopwatch) read(now time.Duration) time.Duration {
	s.elapsed += min(now-s.lastRead, maxStep)
	s.lastRead = now
	return s.elapsed
}
