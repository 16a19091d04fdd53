package rpc

import (
	"maps"
	"slices"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"google.golang.org/protobuf/proto"

	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// metrics counts the requests.
type metrics struct {
	requests *prometheus.CounterVec
	duration *prometheus.HistogramVec
	verdicts *prometheus.CounterVec
	inFlight prometheus.Gauge
	streams  prometheus.Gauge
	panics   prometheus.Counter

	overloaded *prometheus.CounterVec
	overload   *Overload
}

func newMetrics(reg prometheus.Registerer, overload *Overload) *metrics {
	with := promauto.With(reg)
	m := &metrics{
		overload: overload,
		requests: with.NewCounterVec(prometheus.CounterOpts{
			Name: "keyquorum_rpc_requests_total",
			Help: "Completed requests. The code \"undecoded\" means a protocol error.",
		}, []string{"procedure", "code"}),
		duration: with.NewHistogramVec(prometheus.HistogramOpts{
			Name:    "keyquorum_rpc_duration_seconds",
			Help:    "Time from a decoded request to its response. For Stream and Follow, how long they were open.",
			Buckets: []float64{.00005, .0001, .00025, .0005, .001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 10, 30},
		}, []string{"procedure"}),
		verdicts: with.NewCounterVec(prometheus.CounterOpts{
			Name: "keyquorum_verdicts_total",
			Help: "Tokens that this node verified. The reason NONE means valid.",
		}, []string{"reason"}),
		overloaded: with.NewCounterVec(prometheus.CounterOpts{
			Name: "keyquorum_rpc_overloaded_total",
			Help: "Requests refused because the node or the caller had reached a limit, by kind of request.",
		}, []string{"kind"}),
		inFlight: with.NewGauge(prometheus.GaugeOpts{
			Name: "keyquorum_rpc_in_flight",
			Help: "Requests in progress.",
		}),
		streams: with.NewGauge(prometheus.GaugeOpts{
			Name: "keyquorum_rpc_streams",
			Help: "Open call streams. Their calls are counted as requests.",
		}),
		panics: with.NewCounter(prometheus.CounterOpts{
			Name: "keyquorum_rpc_panics_total",
			Help: "Requests whose handler panicked.",
		}),
	}
	// These are there from the start, at zero.
	for _, p := range append(slices.Collect(maps.Keys(procedures)), forwarded) {
		for _, code := range []string{"ok", "unavailable", "unknown", "internal", "resource_exhausted"} {
			m.requests.WithLabelValues(p, code)
		}
		m.duration.WithLabelValues(p)
	}
	for _, reason := range v1.VerifyResponse_Reason_name {
		m.verdicts.WithLabelValues(reason)
	}
	return m
}

// forwarded is the label for writes that other nodes forward. Those nodes count them by procedure.
const forwarded = "forwarded"

func (m *metrics) count(o outcome) {
	procedure := o.procedure
	if o.call.forwarded {
		procedure = forwarded
	}
	m.requests.WithLabelValues(procedure, o.code).Inc()
	m.duration.WithLabelValues(procedure).Observe(o.took.Seconds())
}

// countVerdicts counts the verdicts in a response. If the response is about a single token that is not valid, it returns the
// reason.
func (m *metrics) countVerdicts(res proto.Message) (invalid string) {
	switch res := res.(type) {
	case *v1.VerifyResponse:
		reason := res.GetReason().String()
		m.verdicts.WithLabelValues(reason).Inc()
		if !res.GetValid() {
			return reason
		}
	case *v1.VerifyBatchResponse:
		for _, result := range res.GetResults() {
			if verdict := result.GetVerdict(); verdict != nil {
				m.verdicts.WithLabelValues(verdict.GetReason().String()).Inc()
			}
		}
	}
	return ""
}
