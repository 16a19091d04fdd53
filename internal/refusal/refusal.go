// Package refusal counts the callers and connections that a node refuses, and logs summaries of them. An attack is then
// visible, but cannot fill the log.
package refusal

import (
	"cmp"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

// Kind is the reason for a refusal. It is a label of the metric.
type Kind string

// The kinds.
const (
	Host          Kind = "host"           // a request without TLS for a name that is not this node's
	NoCredentials Kind = "no-credentials" // neither a certificate nor an API token
	APIToken      Kind = "api-token"      // an API token that is unknown, revoked or expired
	Certificate   Kind = "certificate"    // a certificate without a valid identity, or one that has expired
	Role          Kind = "role"           // a known caller without the role that it needs
	TLS           Kind = "tls"            // a failed handshake at the port for requests
	Raft          Kind = "raft"           // a connection to the Raft port that is not from a member
	Gossip        Kind = "gossip"         // a connection to the gossip port that is not from a member
)

// window is the time between two summaries of a kind.
const window = 10 * time.Second

// maxReason limits a reason in bytes, because it can quote the caller.
const maxReason = 200

// Log counts and logs refusals. It is safe for concurrent use. A nil Log does nothing.
type Log struct {
	log   *slog.Logger
	total *prometheus.CounterVec

	mu sync.Mutex
	// open has, for each kind that was logged less than a window ago, the refusals since then.
	open map[Kind]*sum
}

// sum is what was refused in a window.
type sum struct {
	count        int
	from, reason string // of the first
}

// hungUp has the suffixes of errors about connections that were closed or timed out.
var hungUp = []string{
	"EOF", "connection reset by peer", "broken pipe", "i/o timeout", "closed network connection", "closed pipe",
	"forcibly closed by the remote host.", "aborted by the software in your host machine.", // Windows
}

// New returns a Log that writes to log, if that is not nil, and registers keyquorum_refused_total in reg.
func New(log *slog.Logger, reg prometheus.Registerer) *Log {
	log = cmp.Or(log, slog.New(slog.DiscardHandler))
	l := &Log{log: log, open: make(map[Kind]*sum), total: promauto.With(reg).NewCounterVec(prometheus.CounterOpts{
		Name: "keyquorum_refused_total", Help: "Callers and connections that were refused, by kind.",
	}, []string{"kind"})}
	for _, kind := range []Kind{Host, NoCredentials, APIToken, Certificate, Role, TLS, Raft, Gossip} {
		l.total.WithLabelValues(string(kind)) // there from the start, at zero
	}
	return l
}

// Note counts a refusal. The first of a kind is logged at once, and later ones as one summary every ten seconds. from
// is the caller's address, with or without a port. The reason must not contain a secret. Connections that were merely
// closed, as by a port scan, are not counted.
func (l *Log) Note(kind Kind, from, reason string) {
	if l == nil || slices.ContainsFunc(hungUp, func(end string) bool { return strings.HasSuffix(reason, end) }) {
		return
	}
	if host, _, err := net.SplitHostPort(from); err == nil {
		from = host
	}
	l.total.WithLabelValues(string(kind)).Inc()
	l.mu.Lock()
	defer l.mu.Unlock()
	s, open := l.open[kind]
	if !open {
		l.open[kind] = new(sum)
		l.write(kind, &sum{1, from, reason})
		time.AfterFunc(window, func() { l.sumUp(kind) })
		return
	}
	if s.count++; s.count == 1 {
		s.from, s.reason = from, reason
	}
}

// sumUp ends a window. If anybody was refused in it, it logs that and starts the next window.
func (l *Log) sumUp(kind Kind) {
	l.mu.Lock()
	defer l.mu.Unlock()
	s := l.open[kind]
	if s.count == 0 {
		delete(l.open, kind)
		return
	}
	l.open[kind] = new(sum)
	l.write(kind, s)
	time.AfterFunc(window, func() { l.sumUp(kind) })
}

func (l *Log) write(kind Kind, s *sum) {
	l.log.Warn("refused", "kind", string(kind), "count", s.count, "for_example", s.from, "reason", s.reason[:min(len(s.reason), maxReason)])
}
