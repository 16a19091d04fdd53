package rpc

import (
	"fmt"
	"net/http"
	"strings"
	"time"

	"connectrpc.com/connect"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/keyquorum/keyquorum/internal/compat/oldapi"
	"github.com/keyquorum/keyquorum/internal/identity"
)

const livePath, readyPath, metricsPath = "/livez", "/readyz", "/metrics"

// metricsRoles may read the metrics where they are served beside the RPCs.
var metricsRoles = []identity.Role{identity.Operator, identity.Auditor}

const (
	// maxGathering limits how many scrapes gather metrics at a time, and maxScrapes how many are answered.
	maxGathering = 4
	maxScrapes   = 64
	// scrapeTimeout is the time for a scrape, with sending the answer.
	scrapeTimeout = 5 * time.Second
)

// probes serves /livez, /readyz, /metrics and health. Whether a node is alive and ready is no secret.
type probes struct {
	cfg     Config
	access  access
	metrics http.Handler
	health  *health
	// texts limits the answers that are being sent, and scrapes those with metrics.
	texts, scrapes *limit
}

// ProbeHandler serves /livez, /readyz and /metrics without the services, to anybody who asks for one of cfg.Hosts. It panics if cfg
// is not valid. It also serves gRPC's health checks.
func ProbeHandler(cfg Config) http.Handler {
	if err := cfg.Validate(); err != nil {
		panic(err)
	}
	return newProbes(cfg, newAccess(cfg))
}

func newProbes(cfg Config, who access) *probes {
	gathered := promhttp.HandlerFor(oldapi.Metrics(cfg.Registry),
		promhttp.HandlerOpts{MaxRequestsInFlight: maxGathering})
	return &probes{
		cfg: cfg, access: who, texts: newLimit("probe", maxRefusals), scrapes: newLimit("metrics", maxScrapes),
		health: newHealth(cfg),
		// It buffers the answer, so that a caller that does not read cannot block other scrapes.
		metrics: http.TimeoutHandler(gathered, scrapeTimeout, "gathering the metrics took too long"),
	}
}

// isProbe reports whether probes serves a request.
func isProbe(r *http.Request) bool {
	path := r.URL.Path
	return (r.Method == http.MethodGet || r.Method == http.MethodHead) && (path == livePath || path == readyPath || path == metricsPath)
}

func (p *probes) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch {
	case isHealthCheck(r):
		p.health.ServeHTTP(w, r)
	case !isProbe(r):
		p.answer(w, r, http.StatusNotFound, "not found")
	case r.URL.Path == metricsPath:
		p.serveMetrics(w, r)
	case r.URL.Path == livePath:
		p.serveState(w, r, p.cfg.Live())
	default:
		p.serveState(w, r, p.cfg.Ready())
	}
}

// serveState answers 200 and "ok", or 503 and the error in one line.
func (p *probes) serveState(w http.ResponseWriter, r *http.Request, err error) {
	w.Header().Set("Cache-Control", "no-store")
	if err != nil {
		p.answer(w, r, http.StatusServiceUnavailable, strings.Join(strings.Fields(err.Error()), " "))
		return
	}
	p.answer(w, r, http.StatusOK, "ok")
}

func (p *probes) serveMetrics(w http.ResponseWriter, r *http.Request) {
	if _, err := p.access.authorize(r, metricsRoles); err != nil {
		challengeHeader(w.Header(), err)
		status := http.StatusForbidden
		if err.Code() == connect.CodeUnauthenticated {
			status = http.StatusUnauthorized
		}
		p.answer(w, r, status, err.Message())
		return
	}
	if !p.scrapes.acquire() {
		p.answer(w, r, http.StatusServiceUnavailable, "too many scrapes")
		return
	}
	defer p.scrapes.release()
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(scrapeTimeout)) // tests have writers without deadlines
	p.metrics.ServeHTTP(w, r)
	flush(w, r)
}

// answer sends one line. If too many callers do not read theirs, it sends only the status, which never has to wait for the caller
// (RFC 9113, 5.2.1).
func (p *probes) answer(w http.ResponseWriter, r *http.Request, status int, line string) {
	if !p.texts.acquire() {
		w.WriteHeader(status)
		return
	}
	defer p.texts.release()
	setRefusalTimeout(w)
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.WriteHeader(status)
	_, _ = fmt.Fprintln(w, line) //nolint:gosec // G705: it is plain text, and says so
	flush(w, r)
}
