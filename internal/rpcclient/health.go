package rpcclient

import (
	"math"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// A node is ejected after maxFailures failures in a row.
	maxFailures = 3
	// firstEjection is how long the first ejection lasts. Each one after it lasts twice as long, up to longestEjection.
	firstEjection   = time.Second
	longestEjection = 30 * time.Second
	// silentFor is how long a node that did not answer is asked last. While there is no leader, the client looks the
	// members up more often than that, and so finds out whether the node answers again.
	silentFor = 5 * time.Second
	// latencyMemory is the time in which the weight of a measured latency falls to about a third.
	latencyMemory = 10 * time.Second
)

// outcome is what an attempt says about the node.
type outcome int

const (
	// unclear says nothing about the node, as when the caller gave up.
	unclear outcome = iota
	healthy
	failed
	// unanswered means that nobody listened, or that no answer came in time.
	unanswered
	// otherCluster means that the node belongs to another cluster.
	otherCluster
)

// health is what the client has measured of a node. It is safe for concurrent use.
type health struct {
	// known is set once the node has returned the members. An answer of another server at its address does not count.
	known    atomic.Bool
	mu       sync.Mutex
	inFlight int
	// held counts the requests in flight that are long polls. They cost the node nothing.
	held atomic.Int32
	// latency is for comparing nodes, and includes attempts that timed out. usual has answers only.
	latency, usual [kindCount]latency
	// slowCalls counts the quick calls that were slow since the last prompt answer. Those that overlap count once, as
	// one pause delays them all; slowAt is when the last counted one ended.
	slowCalls int
	slowAt    time.Time
	// progressAt is when a quick call was last answered, or begin found the node without work.
	progressAt time.Time
	// failures and ejections are those since the last success.
	failures, ejections int
	// An ejected node is only asked if no other is left. After until, one request at a time is sent to it as a trial.
	ejected, onTrial bool
	until            time.Time
	// recovered means that the ejected node has answered a probe, but no caller's request yet.
	recovered bool
	// answeredAt is when the last answer came. silentSince is when a request was left without an answer; zero after any answer.
	answeredAt, silentSince time.Time
	// probed means that a goroutine probes the node.
	probed bool
}

// usable reports whether a request can be sent to the node.
func (h *health) usable(now time.Time) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.usableLocked(now)
}

func (h *health) usableLocked(now time.Time) bool {
	return !h.ejected || !h.onTrial && !now.Before(h.until)
}

// begin counts a request if the node is usable. The caller must call end after it.
func (h *health) begin(now time.Time) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.usableLocked(now) {
		return false
	}
	h.onTrial = h.ejected
	if h.working() == 0 {
		h.progressAt = now
	}
	h.inFlight++
	return true
}

// working returns the number of requests that the node is working on. The lock is held.
func (h *health) working() int { return max(0, h.inFlight-int(h.held.Load())) }

// beginAnyway counts a request to a node that may not be usable.
func (h *health) beginAnyway() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.inFlight++
}

// beginAlone counts a request if none is in flight.
func (h *health) beginAlone() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.inFlight > 0 {
		return false
	}
	h.inFlight++
	return true
}

// reached reports whether the node has ever returned the members.
func (h *health) reached() bool { return h.known.Load() }

// end records how a request ended. took is the latency, or a lower bound of it; zero if it says nothing. It returns true if the caller
// has to start probing the node.
func (h *health) end(k kind, o outcome, took time.Duration) (probe bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	now := time.Now()
	h.inFlight--
	if k == quick && took > 0 {
		h.recordQuickCall(o == healthy, took, now)
	}
	if took > 0 {
		h.latency[k].add(took, now)
		if o == healthy {
			h.usual[k].add(took, now)
		}
	}
	if o != unclear {
		h.silentSince = time.Time{}
	}
	switch o {
	case healthy:
		h.answeredAt = now
		h.succeed(k)
	case otherCluster:
		h.failures = max(h.failures, maxFailures-1)
		h.fail(now)
	case unanswered:
		h.silentSince = now
		h.fail(now)
	case failed:
		h.fail(now)
	case unclear:
	}
	h.onTrial = false
	probe = h.ejected && !h.recovered && !h.probed
	h.probed = h.probed || probe
	return probe
}

// fail ejects the node after maxFailures, and after each failed trial.
func (h *health) fail(now time.Time) {
	h.failures++
	if h.failures < maxFailures || h.ejected && now.Before(h.until) {
		return
	}
	h.ejected, h.recovered = true, false
	h.until = now.Add(jitter(min(firstEjection<<min(h.ejections, 10), longestEjection)))
	h.ejections++
}

// succeed ends an ejection. A node that has only answered a probe may still fail requests, so the next request is a trial.
func (h *health) succeed(k kind) {
	switch {
	case k != probing:
		h.failures, h.ejections, h.ejected = 0, 0, false
	case h.ejected:
		h.recovered, h.until = true, time.Time{}
	}
}

// silent reports whether the last request, a moment ago, had no answer.
func (h *health) silent(now time.Time) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return !h.silentSince.IsZero() && now.Sub(h.silentSince) < silentFor
}

// recentlyHealthy reports whether the node has answered recently, and has not failed since.
func (h *health) recentlyHealthy(now time.Time) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return !h.ejected && h.failures == 0 && !h.answeredAt.IsZero() && now.Sub(h.answeredAt) < healthyFor
}

// nextProbe returns when to probe the node. If it returns false, the caller must stop probing.
func (h *health) nextProbe() (at time.Time, ejected bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.probed = h.ejected && !h.recovered
	return h.until, h.probed
}

// stopProbing notes that no goroutine probes the node.
func (h *health) stopProbing() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.probed = false
}

// releasedAt returns the end of the last ejection.
func (h *health) releasedAt() time.Time {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.until
}

// cost estimates how long a request will take, from the latency and the number of requests in flight. It is zero for a node that was
// never asked, so that it is tried once.
func (h *health) cost(k kind, now time.Time) float64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	l, inFlight := &h.latency[k], h.working()
	if l.at.IsZero() {
		return float64(inFlight) * float64(time.Second)
	}
	return float64(inFlight+1) * float64(l.now(now)+time.Microsecond)
}

// A node keeps up unless it leaves its requests unanswered for promptAnswer, or has been that slow more than
// maxSlowCalls times in a row.
const promptAnswer, maxSlowCalls = 25 * time.Millisecond, 2

// recordQuickCall records a quick call that was answered or has timed out. The lock is held.
func (h *health) recordQuickCall(answered bool, took time.Duration, now time.Time) {
	if answered {
		h.progressAt = now
	}
	if answered && took < promptAnswer {
		h.slowCalls = 0
	} else if now.Sub(h.slowAt) >= took {
		h.slowCalls, h.slowAt = h.slowCalls+1, now
	}
}

// keepsUp reports whether the node is answering promptly, however many requests it has.
func (h *health) keepsUp(now time.Time) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.slowCalls <= maxSlowCalls && (h.working() == 0 || now.Sub(h.progressAt) < promptAnswer)
}

// usualLatency returns how long an answer usually takes.
func (h *health) usualLatency(k kind, now time.Time) time.Duration {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.usual[k].now(now)
}

// latency is an average that rises at once and falls slowly (a peak EWMA). It decays without new measurements, so that a node that was
// slow is tried again.
type latency struct {
	average float64 // nanoseconds
	at      time.Time
}

// now returns the average after its decay.
func (l *latency) now(now time.Time) time.Duration { return time.Duration(l.average * l.weight(now)) }

func (l *latency) weight(now time.Time) float64 {
	return math.Exp(-float64(now.Sub(l.at)) / float64(latencyMemory))
}

func (l *latency) add(took time.Duration, now time.Time) {
	sample := float64(took)
	if !l.at.IsZero() && sample < l.average {
		w := l.weight(now)
		sample = l.average*w + sample*(1-w)
	}
	l.average, l.at = sample, now
}

// jitter returns a random duration from half of d to d, so that many clients do not act at the same time.
func jitter(d time.Duration) time.Duration {
	return d/2 + rand.N(d/2+1) //nolint:gosec // G404: no secret depends on it
}
