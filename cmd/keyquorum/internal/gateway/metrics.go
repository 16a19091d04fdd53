package gateway

import (
	"context"
	"net/http"
	"strconv"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/internal/certs"
)

// The results of the application API's authenticate, whose status is always 200.
const (
	resultUser        = "user"
	resultGuest       = "guest"
	resultRedirect    = "redirect"
	resultUnavailable = "unavailable"
)

type metrics struct {
	handler           http.Handler
	requests          *prometheus.CounterVec
	rules, rulesStale prometheus.Gauge
	cookieRefreshes   prometheus.Counter
	watchEnds         *prometheus.CounterVec
	authentications   *prometheus.CounterVec
	// admitted is the usual one of requests, which saves looking it up.
	admitted prometheus.Counter
}

func newMetrics(kq *client.Client, watches *watches, own *certs.Source) *metrics {
	registry := prometheus.NewRegistry()
	registry.MustRegister(collectors.NewGoCollector())
	registry.MustRegister(collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	factory := promauto.With(registry)
	total := func(name, help string, of func(client.Stats) uint64) {
		factory.NewCounterFunc(prometheus.CounterOpts{Name: name, Help: help}, func() float64 { return float64(of(kq.Stats())) })
	}
	total("keyquorum_gateway_hits_total", "Valid tokens that were verified from the cache.",
		func(s client.Stats) uint64 { return s.Hits })
	total("keyquorum_gateway_misses_total", "Valid tokens that a node verified.",
		func(s client.Stats) uint64 { return s.Misses })
	registerGrace(factory, kq)
	m := &metrics{
		handler: promhttp.HandlerFor(registry, promhttp.HandlerOpts{MaxRequestsInFlight: 4}),
		requests: factory.NewCounterVec(prometheus.CounterOpts{
			Name: "keyquorum_gateway_requests_total", Help: "Requests, by endpoint and status.",
		}, []string{"endpoint", "status"}),
		rules: factory.NewGauge(prometheus.GaugeOpts{Name: "keyquorum_gateway_rules", Help: "Rules in effect."}),
		rulesStale: factory.NewGauge(prometheus.GaugeOpts{
			Name: "keyquorum_gateway_rules_stale", Help: "1 if the last change of the rule files was refused.",
		}),
		cookieRefreshes: factory.NewCounter(prometheus.CounterOpts{
			Name: "keyquorum_gateway_cookie_refreshes_total", Help: "Requests to /auth that got a new access cookie.",
		}),
		watchEnds: factory.NewCounterVec(prometheus.CounterOpts{
			Name: "keyquorum_gateway_watch_ends_total", Help: "Watches that the gateway ended, by their last event.",
		}, []string{"event"}),
		authentications: factory.NewCounterVec(prometheus.CounterOpts{
			Name: "keyquorum_gateway_app_authentications_total", Help: "Calls of the application API's authenticate, by result.",
		}, []string{"result"}),
	}
	factory.NewGaugeFunc(prometheus.GaugeOpts{Name: "keyquorum_gateway_watches", Help: "Open watches."}, watches.count)
	factory.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "keyquorum_gateway_certificates_expiring",
		Help: "Certificates of this gateway and its CAs that expire soon or have expired.",
	}, func() float64 { return expiring(own) })
	for _, last := range []string{eventEnded, eventUnavailable, eventShutdown} {
		m.watchEnds.WithLabelValues(last)
	}
	for _, result := range []string{resultUser, resultGuest, resultRedirect, resultUnavailable} {
		m.authentications.WithLabelValues(result)
	}
	m.admitted = m.requests.WithLabelValues("/auth", "200")
	for _, status := range []string{"401", "403", "503"} {
		m.requests.WithLabelValues("/auth", status) // present from the start
	}
	return m
}

func registerGrace(factory promauto.Factory, kq *client.Client) {
	requests := func(result string, of func() float64) {
		factory.NewCounterFunc(prometheus.CounterOpts{
			Name: "keyquorum_gateway_grace_requests_total", ConstLabels: prometheus.Labels{"result": result},
			Help: "Requests that could have grace: served, or missed because the token was not cached or the grace had run out.",
		}, of)
	}
	requests("served", func() float64 { return float64(kq.Stats().GraceHits) })
	requests("missed", func() float64 { return float64(kq.Stats().GraceMisses) })
	factory.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "keyquorum_gateway_grace_active", Help: "1 while the gateway accepts cached tokens without a lease.",
	}, func() float64 {
		if kq.Stats().InGrace {
			return 1
		}
		return 0
	})
	factory.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "keyquorum_gateway_grace_remaining_seconds", Help: "How much longer the current grace can last; 0 outside of grace.",
	}, func() float64 { return kq.Stats().GraceLeft.Seconds() })
}

// expiring counts the certificates that need replacing. Nodes cannot warn of short-lived ones, as they see a renewal
// only on a new connection.
func expiring(own *certs.Source) float64 {
	if own == nil {
		return 0
	}
	_ = own.Reload(context.Background()) // after a fault, the old files still count
	n := len(own.Warnings())
	if own.Expired() != nil {
		n++
	}
	return float64(n)
}

func (m *metrics) count(endpoint string, status int) {
	if endpoint == "/auth" && status == http.StatusOK {
		m.admitted.Inc()
		return
	}
	m.requests.WithLabelValues(endpoint, strconv.Itoa(status)).Inc()
}

// statusWriter records the status of a response.
type statusWriter struct {
	http.ResponseWriter
	status int
}

// Unwrap is for http.ResponseController.
func (w *statusWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

func (w *statusWriter) WriteHeader(status int) {
	w.status = status
	w.ResponseWriter.WriteHeader(status)
}
