package keys

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/keyquorum/keyquorum/fsm"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// metrics are about sessions that can refresh. All series exist from the start, so that alerts see the first event.
type metrics struct {
	logins, adoptions, claims prometheus.Counter

	// The outcomes of refreshes.
	offered, repeated, accessOnly, reused, ended, invalid prometheus.Counter
	proven, noProof, staleProof, wrongProof               prometheus.Counter

	registered, bound prometheus.Counter

	overBudget *prometheus.CounterVec
}

func newMetrics(registry prometheus.Registerer) metrics {
	factory := promauto.With(registry)
	kind := factory.NewCounterVec(prometheus.CounterOpts{
		Name: "keyquorum_logins_total", Help: "Logins with a refresh token that this node handled as the leader.",
	}, []string{"kind"}).WithLabelValues
	outcome := factory.NewCounterVec(prometheus.CounterOpts{
		Name: "keyquorum_refreshes_total", Help: "Refresh tokens that this node checked, by outcome.",
	}, []string{"outcome"}).WithLabelValues
	overBudget := factory.NewCounterVec(prometheus.CounterOpts{
		Name: "keyquorum_refreshes_over_budget_total",
		Help: "Refreshes and adoptions that this node refused as the leader because of refreshes-per-minute. " +
			"Up to ten users are named; the empty name counts the others.",
	}, []string{"user"})
	overBudget.WithLabelValues("")
	device := factory.NewCounterVec(prometheus.CounterOpts{
		Name: "keyquorum_device_bindings_total", Help: "Sessions that registered a key, and that became bound, at this node as the leader.",
	}, []string{"step"}).WithLabelValues
	return metrics{
		registered: device("registered"), bound: device("bound"),
		overBudget: overBudget,
		logins:     kind("login"), adoptions: kind("adoption"),
		claims: factory.NewCounter(prometheus.CounterOpts{
			Name: "keyquorum_claims_changed_total", Help: "Sessions whose claims this node replaced as the leader.",
		}),
		offered: outcome("offered"), repeated: outcome("repeated"), accessOnly: outcome("access_only"),
		reused: outcome("reused"), ended: outcome("ended"), invalid: outcome("invalid"),
		proven: outcome("proven"), noProof: outcome("no_proof"), staleProof: outcome("stale_proof"), wrongProof: outcome("wrong_proof"),
	}
}

// countScreened counts a refresh that is refused without a write.
func (m *metrics) countScreened(found finding) {
	switch found {
	case v1.ScreenResponse_FORGED:
		m.invalid.Inc()
	case v1.ScreenResponse_NEVER_ISSUED, v1.ScreenResponse_ENDED, v1.ScreenResponse_ENDING:
		m.ended.Inc()
	case v1.ScreenResponse_MISSING_PROOF:
		m.noProof.Inc()
	case v1.ScreenResponse_STALE_PROOF:
		m.staleProof.Inc()
	case v1.ScreenResponse_WRONG_PROOF:
		m.wrongProof.Inc()
	case v1.ScreenResponse_PASSED, v1.ScreenResponse_AHEAD:
	}
}

// outcome returns the counter for a committed refresh.
func (m *metrics) outcome(g *fsm.Grant) prometheus.Counter {
	switch {
	case g.Reused:
		return m.reused
	case g.Offer == 0:
		return m.accessOnly
	case g.Repeated:
		return m.repeated
	}
	return m.offered
}
