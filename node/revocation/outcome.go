package revocation

import (
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

const (
	// An Outcome names each node or lease holder that delayed it by slow or more.
	slow = 500 * time.Millisecond
	// maxNamed limits the lease holders that an Outcome names for each node.
	maxNamed = 5
)

// Finality says why no node accepts what was revoked any more.
type Finality struct {
	// Applied counts the nodes that confirmed the change. Expired counts those that were waited for until they were
	// stale: members that did not confirm in time, and former members.
	Applied, Expired int
}

// Outcome says how a revocation became final.
type Outcome struct {
	Finality

	// SlowNodes and SlowHolders describe the nodes and lease holders that delayed it by 500 ms or more.
	SlowNodes, SlowHolders []string
}

// WaitedFor lists all that delayed the revocation. It is empty if the revocation was quick.
func (o *Outcome) WaitedFor() string {
	return strings.Join(slices.Concat(o.SlowNodes, o.SlowHolders), ", ")
}

// add records a finished wait.
func (o *Outcome) add(w *wait) {
	if w.confirmed {
		o.Applied++
	} else {
		o.Expired++
	}
	if w.took < slow {
		return
	}
	if len(w.holders) == 0 {
		o.SlowNodes = append(o.SlowNodes, "node "+w.member.Name)
	}
	for _, h := range w.holders {
		o.SlowHolders = append(o.SlowHolders, h+" (lease from "+w.member.Name+")")
	}
}

func (o *Outcome) message() *v1.Finality {
	m := &v1.Finality{AppliedNodes: uint32(o.Applied), ExpiredNodes: uint32(o.Expired)}
	if whom := o.WaitedFor(); whom != "" {
		m.WaitedFor = &whom
	}
	return m
}

// record adds a revocation to the metrics, and logs it if it was slow. It is not final if its caller has given up.
func (r *Revocation) record(o Outcome, took time.Duration, final bool) {
	if len(o.SlowNodes) > 0 {
		r.metrics.slowNode.Inc()
	}
	if len(o.SlowHolders) > 0 {
		r.metrics.slowClient.Inc()
	}
	if whom := o.WaitedFor(); whom != "" {
		r.cfg.Logger.Info("a revocation was slow", "waited_for", whom, "took", took)
	}
	switch {
	case final && o.Expired > 0:
		r.metrics.expired.Observe(took.Seconds())
	case final:
		r.metrics.applied.Observe(took.Seconds())
	}
}

// metrics has all its series from the start, so that alerts see the first event.
type metrics struct {
	applied, expired     prometheus.Observer
	slowNode, slowClient prometheus.Counter
}

func newMetrics(registry prometheus.Registerer) metrics {
	factory := promauto.With(registry)
	outcome := factory.NewHistogramVec(prometheus.HistogramOpts{
		Name:    "keyquorum_revocation_seconds",
		Help:    "Time until a revocation was final: all nodes applied it, or the state of an unresponsive node expired.",
		Buckets: []float64{.001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10, 30},
	}, []string{"outcome"}).WithLabelValues
	waitedFor := factory.NewCounterVec(prometheus.CounterOpts{
		Name: "keyquorum_slow_revocations_total",
		Help: "Revocations for which this node, as the leader, waited 500 ms or more for a node or a client.",
	}, []string{"waited_for"}).WithLabelValues
	return metrics{outcome("applied"), outcome("expired"), waitedFor("node"), waitedFor("client")}
}
