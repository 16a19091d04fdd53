// Package gateway tells proxies and frameworks whether a request has a valid token. It serves the sub-requests of
// proxies, CORS preflights, watches, bound browsers, OAuth 2.0 refresh, introspection and revocation, and the application
// API. It is a client of the cluster, and usually verifies tokens from its cache. docs/reference/gateway.md is for users.
package gateway

import (
	"cmp"
	"context"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/gateway/rules"
)

// Config configures a Gateway.
type Config struct {
	// Client is for all calls to the cluster. Its Audience and CookieName are for pages whose rules have none.
	Client client.Config
	// Rules apply until Reload. If the set is empty, every valid token for the audience is enough.
	Rules *rules.Set
	// URLFrom and MethodFrom say where the proxy describes the client's request. Some rules require them.
	URLFrom    URLSource
	MethodFrom MethodSource
	// Origins may send cross-origin requests. They are as ParseOrigin returns them.
	Origins []string
	// Secret authenticates the callers of the OAuth endpoints, which are off if it is empty.
	Secret []byte
	// AppSecret authenticates the callers of ServeApp, which refuses all if it is empty.
	AppSecret []byte
	// Refresh lets /auth refresh cookies, and turns /token on.
	Refresh bool
	// PublicRefresh lets /token and /revoke take users' tokens without Secret. It needs Refresh.
	PublicRefresh bool
	// RetryableTokenErrors leaves invalid_grant as the only response of /token that a library without DPoP can take for a
	// logout.
	RetryableTokenErrors bool
	// MaxWatches limits the open requests to /watch.
	MaxWatches int
	// OAuthIssuer is the gateway's URL in the OAuth metadata and in DPoP proofs; by default the one that the caller used.
	OAuthIssuer string
	// AnyHost serves probes and OAuth under every host name, which gives up the protection from DNS rebinding.
	AnyHost bool
	// Timeout limits how long a request waits for the cluster; 0 leaves that to the client.
	Timeout time.Duration
	Log     *slog.Logger
}

func (c *Config) hasApp() bool { return len(c.AppSecret) > 0 }

// Gateway is the handler. It is safe for concurrent use.
type Gateway struct {
	cfg Config
	// realm is for pages whose rules name none.
	realm             rules.Realm
	rules             atomic.Pointer[rules.Set]
	secret, appSecret atomic.Pointer[secretHash]
	clients           clients
	watches           *watches
	metrics           *metrics
	log               throttledLog
}

// New returns a Gateway. It does not wait for the cluster.
func New(cfg Config) (*Gateway, error) {
	cfg.Origins = slices.Sorted(slices.Values(cfg.Origins))
	g := &Gateway{cfg: cfg, watches: newWatches(cfg.MaxWatches), log: throttledLog{log: cfg.Log}}
	cfg.Client.Refuse, cfg.Client.Logger, cfg.Client.NoRefresh = g.refuseOrRecord, cfg.Log, !cfg.Refresh && !cfg.hasApp()
	g.useSecret(cfg.Secret)
	if cfg.hasApp() {
		g.useAppSecret(cfg.AppSecret)
	}
	var err error
	if g.realm, err = g.clients.open(cfg.Client); err != nil {
		return nil, err
	}
	g.metrics = newMetrics(g.clients.shared, g.watches, g.clients.nodes().Certificates())
	if err := g.use(cfg.Rules); err != nil {
		g.Close()
		return nil, err
	}
	return g, nil
}

// Close ends the watches and the work in the background. No other request may be under way.
func (g *Gateway) Close() {
	g.Drain()
	g.watches.open.Wait()
	g.clients.shared.Close()
}

// ServeHTTP implements http.Handler.
func (g *Gateway) ServeHTTP(w http.ResponseWriter, r *http.Request) { g.serve(w, r, g.route) }

// ServeProbes serves only /livez, /readyz and /metrics.
func (g *Gateway) ServeProbes(w http.ResponseWriter, r *http.Request) { g.serve(w, r, g.routeProbe) }

// router serves a request and returns the endpoint's name for the metrics.
type router func(http.ResponseWriter, *http.Request) string

func (g *Gateway) serve(w http.ResponseWriter, r *http.Request, route router) {
	w.Header().Set("Cache-Control", "no-store") // a cached response would outlive a logout
	if g.cfg.Timeout > 0 && r.URL.Path != "/watch" {
		ctx, cancel := g.withTimeout(r.Context())
		defer cancel()
		r = r.WithContext(ctx)
	}
	response := statusWriter{ResponseWriter: w, status: http.StatusOK}
	endpoint := route(&response, r)
	g.metrics.count(endpoint, response.status)
}

func (g *Gateway) withTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	if g.cfg.Timeout > 0 {
		return context.WithTimeout(ctx, g.cfg.Timeout)
	}
	return ctx, func() {}
}

func (g *Gateway) route(w http.ResponseWriter, r *http.Request) string {
	// EscapedPath alone turns %2F into / if the path also has a character that should have been encoded.
	switch path := cmp.Or(r.URL.RawPath, r.URL.EscapedPath()); {
	case path == "/auth" || strings.HasPrefix(path, "/auth/"):
		if !g.cfg.Refresh && g.cfg.hasApp() { // the client refreshes for the application, but this proxy may drop cookies
			dropRefreshCookies(r)
		}
		g.serveAuth(w, r, strings.TrimPrefix(path, "/auth"))
		return "/auth"
	case path == "/cors" || strings.HasPrefix(path, "/cors/"):
		g.serveCORS(w, r)
		return "/cors"
	case path == "/watch":
		g.serveWatch(w, r)
		return path
	case bindingEndpoint(path) != "":
		g.serveBinding(w, r, bindingEndpoint(path), g.realm)
		return bindingEndpoint(path)
	case path != "/livez" && !g.isPublic(path) && !g.servesHost(r):
		http.Error(w, "this endpoint refuses other host names: ask for 127.0.0.1 or localhost", http.StatusForbidden)
		return "other"
	case path == "/introspect" || path == "/revoke" || path == "/token" || path == metadataPath:
		g.serveOAuth(w, r)
		return path
	}
	return g.routeProbe(w, r)
}

func (g *Gateway) servesHost(r *http.Request) bool { return g.cfg.AnyHost || isThisMachine(r.Host) }

// isThisMachine reports whether a Host header has an address or localhost. DNS rebinding needs another name.
func isThisMachine(header string) bool {
	host := strings.Trim(rules.HostOf(header), "[]")
	return host == "" || host == "localhost" || net.ParseIP(host) != nil
}
