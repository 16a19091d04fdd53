// Package gateway answers proxies and frameworks that ask whether a request has a valid token, in the ways that they know: sub-requests of
// proxies, and OAuth 2.0 introspection (RFC 7662) and revocation (RFC 7009). It is a client of the cluster, and usually answers from its
// own memory. docs/GATEWAYS.md is for its users.
package gateway

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// These are in every answer to a proxy, empty if there is no valid token.
const userHeader, sessionHeader = "X-Auth-User", "X-Auth-Session"

// Config configures a Gateway.
type Config struct {
	// Client is for verifications. Its Audience and CookieName are for the rules that have none.
	Client client.Config
	// Nodes revokes tokens. The caller closes it.
	Nodes *rpcclient.Client
	// Rules are what ParseRules returns; without any, every valid token for the audience is enough.
	Rules []Rule
	// Secret is what callers of the OAuth endpoints have to know. If it is empty, there are none.
	Secret []byte
	Log    *slog.Logger
}

// Gateway is the handler. It is safe for concurrent use.
type Gateway struct {
	cfg   Config
	rules []*rule
	// clients has one for each audience and name of a cookie.
	clients map[[2]string]*client.Client
	// headers has the names of all header fields that can say something about the user.
	headers  []string
	requests *prometheus.CounterVec
	metrics  http.Handler
	// logged is when a refusal was last logged, in seconds since 1970.
	logged atomic.Int64
}

// logPeriod is the shortest time between two such lines, in seconds.
const logPeriod = 10

// New returns a Gateway. The error names all that is wrong with cfg.Client.
func New(cfg Config) (*Gateway, error) {
	registry := prometheus.NewRegistry()
	registry.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	g := &Gateway{
		cfg: cfg, clients: make(map[[2]string]*client.Client), headers: []string{userHeader, sessionHeader},
		requests: promauto.With(registry).NewCounterVec(prometheus.CounterOpts{
			Name: "keyquorum_gateway_requests_total", Help: "Requests, by endpoint and status.",
		}, []string{"endpoint", "status"}),
		metrics: promhttp.HandlerFor(registry, promhttp.HandlerOpts{MaxRequestsInFlight: 4}),
	}
	g.cfg.Client.Refuse = g.refuse
	hosts, paths := []string{""}, []string{""}
	for _, r := range cfg.Rules {
		hosts, paths = append(hosts, r.Host), append(paths, r.Path)
		g.add(r)
	}
	slices.SortStableFunc(g.rules, func(a, b *rule) int { return cmp.Or(len(a.Path)-len(b.Path), len(a.Host)-len(b.Host)) })
	for _, host := range hosts {
		for _, path := range paths {
			of, _ := g.rulesFor(host, path, false)
			if err := g.connect(of[0], of[1]); err != nil {
				g.Close()
				return nil, err
			}
		}
	}
	g.watch(promauto.With(registry))
	return g, nil
}

func (g *Gateway) add(r Rule) {
	ready := &rule{r, make(map[string]string, len(r.Claims))}
	for name, value := range r.Claims {
		ready.claims[name] = asJSON(value)
	}
	g.rules = append(g.rules, ready)
	for name := range r.Headers {
		if name = http.CanonicalHeaderKey(name); !slices.Contains(g.headers, name) {
			g.headers = append(g.headers, name)
		}
	}
}

// connect makes the client for an audience and a cookie, unless it is there.
func (g *Gateway) connect(audience, cookie string) error {
	if g.clients[[2]string{audience, cookie}] != nil {
		return nil
	}
	cfg := g.cfg.Client
	cfg.Audience, cfg.CookieName = audience, cookie
	kq, err := client.New(cfg)
	if err == nil {
		g.clients[[2]string{audience, cookie}] = kq
	}
	return err
}

// watch registers the metrics of verifications.
func (g *Gateway) watch(factory promauto.Factory) {
	count := func(name, help string, of func(client.Stats) uint64) {
		factory.NewCounterFunc(prometheus.CounterOpts{Name: name, Help: help}, func() (sum float64) {
			for _, kq := range g.clients {
				sum += float64(of(kq.Stats()))
			}
			return sum
		})
	}
	count("keyquorum_gateway_hits_total", "Valid tokens that were verified from memory.", func(s client.Stats) uint64 { return s.Hits })
	count("keyquorum_gateway_misses_total", "Valid tokens that a node verified.", func(s client.Stats) uint64 { return s.Misses })
}

// Close ends the work in the background. No request may be under way.
func (g *Gateway) Close() {
	for _, kq := range g.clients {
		kq.Close()
	}
}

// ServeHTTP implements http.Handler.
func (g *Gateway) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Cache-Control", "no-store") // an answer that is kept would outlive a log-out
	answer, endpoint := statusWriter{ResponseWriter: w, status: http.StatusOK}, r.URL.Path
	page, isAuth := strings.CutPrefix(r.URL.EscapedPath(), "/auth")
	switch {
	case isAuth && (page == "" || page[0] == '/'):
		endpoint = "/auth"
		g.judge(&answer, r, page)
	case endpoint == "/livez":
		fmt.Fprintln(&answer, "ok")
	case !isThisMachine(r.Host):
		endpoint = "other"
		http.Error(&answer, "ask for 127.0.0.1 or localhost", http.StatusForbidden)
	case endpoint == "/readyz":
		g.ready(&answer, r)
	case endpoint == "/metrics":
		g.metrics.ServeHTTP(&answer, r)
	case endpoint == "/introspect" || endpoint == "/revoke" || endpoint == "/.well-known/oauth-authorization-server":
		g.serveOAuth(&answer, r)
	default:
		endpoint = "other"
		http.NotFound(&answer, r)
	}
	g.requests.WithLabelValues(endpoint, strconv.Itoa(answer.status)).Inc()
}

// isThisMachine reports whether a Host header has an address or localhost. A web page can only let a name of its own point here.
func isThisMachine(header string) bool {
	host := strings.Trim(hostOf(header), "[]")
	return host == "" || host == "localhost" || net.ParseIP(host) != nil
}

// statusWriter notes the status of an answer.
type statusWriter struct {
	http.ResponseWriter
	status int
}

func (w *statusWriter) WriteHeader(status int) {
	w.status = status
	w.ResponseWriter.WriteHeader(status)
}

func (g *Gateway) ready(w http.ResponseWriter, r *http.Request) {
	for _, kq := range g.clients {
		if _, err := kq.Verify(r.Context(), "no.valid.token"); !errors.Is(err, client.ErrInvalidToken) {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
	}
	fmt.Fprintln(w, "ok")
}

// judge answers a proxy that asks whether it can pass a request on. The proxy names the page behind /auth, or in X-Forwarded-Uri.
func (g *Gateway) judge(w http.ResponseWriter, r *http.Request, page string) {
	for _, name := range g.headers { // where one is missing, some proxies pass on what the caller sent
		w.Header().Set(name, "")
	}
	host, onlyQuery := r.Host, page == "" && (r.URL.RawQuery != "" || r.URL.ForceQuery)
	if page == "" {
		page, _, _ = strings.Cut(r.Header.Get("X-Forwarded-Uri"), "?")
		host = cmp.Or(r.Header.Get("X-Forwarded-Host"), host)
	}
	if page == "" && len(g.rules) > 0 {
		if g.mayLog() {
			g.cfg.Log.WarnContext(r.Context(), "a proxy asks without naming the page, and there are rules for pages: see docs/GATEWAYS.md")
		}
		http.Error(w, "the proxy does not name the page", http.StatusServiceUnavailable)
		return
	}
	kq, rules := g.match(hostOf(host), page)
	if onlyQuery { // nginx adds no path to "GET http://shop.example?x", and passes on a client's X-Forwarded-Uri
		root, more := g.match(hostOf(r.Host), "/")
		if rules = append(more, rules...); root != kq {
			kq = nil
		}
	}
	if kq == nil {
		http.Error(w, "the path of this page is not clear", http.StatusForbidden)
		return
	}
	kq.Require(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { g.accept(w, r, rules) })).ServeHTTP(w, r)
}

// accept answers for a valid token, if it has the claims that the rules want.
func (g *Gateway) accept(w http.ResponseWriter, r *http.Request, rules []*rule) {
	v := client.FromContext(r.Context())
	var claims map[string]any
	if len(rules) > 0 {
		if err := v.Claims(&claims); err != nil {
			http.Error(w, "the token's claims cannot be read", http.StatusForbidden)
			return
		}
	}
	answer := http.Header{userHeader: {encoded(v.User)}, sessionHeader: {encoded(v.Session)}}
	for _, rule := range rules {
		for name, value := range rule.claims {
			if !has(claims[name], value) {
				http.Error(w, "the user may not see this page", http.StatusForbidden)
				return
			}
		}
		for name, claim := range rule.Headers {
			if value, ok := claims[claim]; ok {
				answer.Set(name, encoded(value))
			}
		}
	}
	if name := g.forged(r.Header, answer); name != "" {
		http.Error(w, "the request says by itself who the user is, in "+name, http.StatusForbidden)
		return
	}
	maps.Copy(w.Header(), answer)
	w.WriteHeader(http.StatusOK)
}

// forged returns the name of a header field that an application could take for one of the gateway's, and that says something else; empty if
// there is none. The same field of another gateway says the same.
func (g *Gateway) forged(request, answer http.Header) string {
	for _, known := range g.headers {
		for name, values := range request {
			if isRead(name, known) && slices.ContainsFunc(values, func(value string) bool { return value != answer.Get(known) }) {
				return name
			}
		}
	}
	return ""
}

// isRead reports whether an application can take the header name for known: many read X_Auth_User or X.Auth.User as X-Auth-User, and not
// every proxy can remove them all.
func isRead(name, known string) bool {
	if len(name) != len(known) {
		return false
	}
	for i := range len(name) {
		if a, b := name[i]|0x20, known[i]|0x20; a != b && (known[i] != '-' || 'a' <= a && a <= 'z' || '0' <= a && a <= '9') {
			return false
		}
	}
	return true
}

// refuse answers where there is no valid token. Proxies understand only a few statuses.
func (g *Gateway) refuse(w http.ResponseWriter, r *http.Request, status int, err error) {
	switch {
	case errors.Is(err, rpcclient.Reason(v1.VerifyResponse_AUDIENCE_MISMATCH)): // so it is valid elsewhere
		status = http.StatusForbidden
		w.Header().Del("WWW-Authenticate")
		w.Header().Del("Set-Cookie")
	case status == http.StatusBadRequest:
		status = http.StatusUnauthorized
	}
	if status != http.StatusUnauthorized && g.mayLog() { // an operator may have to change something
		g.cfg.Log.WarnContext(r.Context(), "a request was refused", "status", status, "error", err)
	}
	http.Error(w, http.StatusText(status), status)
}

// mayLog reports whether a fault that many requests have can be logged again.
func (g *Gateway) mayLog() bool {
	now, last := time.Now().Unix(), g.logged.Load()
	return now-last >= logPeriod && g.logged.CompareAndSwap(last, now)
}

// encoded returns a claim for a header field: text as it is, and all else as JSON. All but visible ASCII characters is percent-encoded, and % too,
// as proxies and applications read other characters in different ways.
func encoded(claim any) string {
	text, ok := claim.(string)
	if !ok {
		text = asJSON(claim)
	}
	var b strings.Builder
	for _, c := range []byte(text) {
		if c <= ' ' || c > '~' || c == '%' {
			fmt.Fprintf(&b, "%%%02X", c)
		} else {
			b.WriteByte(c)
		}
	}
	return b.String()
}
