package gateway

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"regexp"
	"runtime"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/internal/gcpolicy"
	"github.com/keyquorum/keyquorum/internal/plainfile"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
)

// Command verifies tokens for proxies and frameworks.
type Command struct {
	Listen               string `default:"127.0.0.1:7480" placeholder:"ADDRESS" help:"The loopback address to listen at, or unix:PATH for a Unix socket."`
	ListenBeyondLoopback bool   `help:"Allow any --listen address. There is no TLS: whoever can read or change the traffic can act as any user."`
	ProbeListen          string `form:"hostport" unless:"data-dir" placeholder:"HOST:PORT" help:"A second address to listen at, which serves only /livez, /readyz and /metrics."`

	AppListen     string `placeholder:"ADDRESS" help:"Also serve the application API, at this loopback address or unix:PATH. It can log in as anyone, and needs the roles issuer, verifier, revoker and viewer."`
	AppSecretFile string `placeholder:"FILE" help:"A file with the secret that callers of the application API must send. Required with --app-listen."`

	RuleFlags

	URLFrom    string   `name:"url-from" oneof:"path,x-forwarded-uri,x-original-url" placeholder:"SOURCE" help:"Where the proxy sends the URL of the requested page: path, x-forwarded-uri or x-original-url. Rules with public or optional access need it."`
	MethodFrom string   `oneof:"request,x-forwarded-method,x-original-method" placeholder:"SOURCE" help:"Where the proxy sends the method of the request: request, x-forwarded-method or x-original-method. Rules with methods need it."`
	CORSOrigin []string `name:"cors-origin" placeholder:"ORIGIN" help:"A site whose scripts may send requests as the user, such as https://app.example.com. Can be repeated."`

	CookieDomain   string `placeholder:"DOMAIN" help:"The cookie's Domain, if subdomains share it."`
	CookiePath     string `placeholder:"PATH" help:"The cookie's Path, if it is not /."`
	CookieSameSite string `default:"lax" oneof:"lax,strict,none" placeholder:"MODE" help:"The cookie's SameSite: lax, strict or none."`

	Refresh       bool `help:"Use refresh tokens to get new access tokens: for cookies at /auth, and for other callers at /token. Needs the role refresher."`
	PublicRefresh bool `help:"Turn on --refresh, and let /token and /revoke accept users' tokens without the password in --secret-file."`

	BindFlag
	GraceFlag

	RetryableTokenErrors bool `help:"At /token, respond to the gateway's own faults with 503, and send the JSON field error only with invalid_grant and use_dpop_nonce. Mobile OAuth libraries take other errors for a logout."`

	MaxWatches     int  `default:"10000" placeholder:"N" help:"How many requests to /watch can be open at the same time."`
	MaxConnections int  `min:"8" placeholder:"N" help:"How many other connections can be open. Default: what the memory limit allows, up to 16384."`
	MaxCached      *int `placeholder:"N" help:"How many verified tokens are cached. With 0, nodes verify every token. Default: what the memory limit allows, up to 640000."`

	SecretFile  string `placeholder:"FILE" help:"A file with the password that callers of /introspect, /revoke and /token must send. Without it, these endpoints are off, except as --public-refresh allows."`
	OAuthIssuer string `name:"oauth-issuer" placeholder:"URL" help:"The gateway's URL in its OAuth metadata and in DPoP proofs, if callers reach it through a proxy."`
	Region      string `placeholder:"NAME" help:"The gateway's region. Nodes there are preferred."`

	cli.Cluster

	origins           []string
	secret, appSecret []byte
}

// minSecret is the least length of a password or a secret.
const minSecret = 16

var issuerURL = regexp.MustCompile(`^https?://[^/?#@\s]+(/[^?#\s]*)?$`)

func (c *Command) Check() []string {
	faults := append(c.loadRules(), c.CheckGrace()...)
	for _, text := range c.CORSOrigin {
		origin, err := ParseOrigin(text)
		if err != nil {
			faults = append(faults, "--cors-origin: "+err.Error())
		}
		c.origins = append(c.origins, origin)
	}
	if c.SecretFile != "" {
		if err := c.readSecret(); err != nil {
			faults = append(faults, "--secret-file: "+err.Error())
		}
	}
	faults = append(faults, CheckAppListen(c.AppListen)...)
	if c.AppListen != "" {
		if err := c.readAppSecret(); err != nil {
			faults = append(faults, "--app-secret-file: "+err.Error())
		}
	}
	if err := c.checkAddresses(c.Addr); err != nil {
		faults = append(faults, "--addr: "+err.Error())
	}
	faults = append(faults, c.checkRefresh()...)
	if c.Grace > 0 && c.MaxCached != nil && *c.MaxCached <= 0 {
		faults = append(faults, "--grace: needs the cache: remove it, or --max-cached 0")
	}
	if c.MaxWatches < 1 {
		faults = append(faults, "--max-watches: must be at least 1")
	}
	return faults
}

// checkAddresses refuses plain HTTP to another machine, unless the address asks for it.
func (c *Command) checkAddresses(addresses []string) error {
	for _, address := range addresses {
		if c.TLSCA == "" && !strings.Contains(address, "://") && rpcclient.IsReadable(address) {
			return fmt.Errorf("%s is on another machine: set --tls-ca to use TLS, or write http:// if nobody can read or change the traffic", address)
		}
	}
	return nil
}

// checkRefresh checks the flags about refresh tokens.
func (c *Command) checkRefresh() (faults []string) {
	if c.OAuthIssuer != "" && (c.SecretFile == "" && !c.PublicRefresh || !issuerURL.MatchString(c.OAuthIssuer)) {
		faults = append(faults,
			"--oauth-issuer: needs --secret-file or --public-refresh, and a URL like https://auth.example.com")
	}
	if c.Refresh = c.Refresh || c.PublicRefresh; (c.Refresh || c.AppListen != "") && c.Timeout > time.Minute {
		faults = append(faults,
			"--timeout: use at most 1m with --refresh or --app-listen, as a late refresh token can end its session")
	}
	if c.RetryableTokenErrors && !c.Refresh {
		faults = append(faults, "--retryable-token-errors: needs --public-refresh or --refresh")
	}
	return faults
}

// fitLimits returns the limits that fit into the process's memory, and reserves that of their sockets.
func (c *Command) fitLimits(log *slog.Logger) limits {
	wanted := limits{watches: c.MaxWatches, connections: c.MaxConnections}
	if c.MaxCached != nil {
		wanted.cached = cmp.Or(*c.MaxCached, -1)
	}
	fitted, lowered := wanted.within(gcpolicy.Limit())
	if lowered {
		log.Warn("the limits were lowered to fit into memory: allow more, or lower --max-watches, --max-connections or --max-cached",
			"memory_mib", gcpolicy.Limit()>>20, "needed_mib", int64(baseCost+wanted.or(scarce).cost())>>20)
	}
	gcpolicy.Reserve((int64(fitted.watches) + int64(fitted.connections)) * socketCost)
	return fitted
}

func (c *Command) readSecret() error {
	text, err := plainfile.Read(c.SecretFile, cli.MaxInput, plainfile.PrivateToGroup)
	switch text = bytes.TrimSpace(text); {
	case err != nil:
		return err
	case len(text) < minSecret:
		return fmt.Errorf("needs at least %d characters", minSecret)
	case bytes.Equal(text, c.appSecret):
		return errSameSecret
	}
	c.secret = text
	return nil
}

var errSameSecret = errors.New("--secret-file and --app-secret-file must differ, or OAuth callers could log in as anyone")

func (c *Command) readAppSecret() error {
	if c.AppSecretFile == "" {
		return errors.New("is required with --app-listen: name a file with a random secret")
	}
	text, err := plainfile.Read(c.AppSecretFile, cli.MaxInput, plainfile.PrivateToGroup)
	text = bytes.TrimSpace(text)
	if err := cmp.Or(err, CheckAppSecret(text)); err != nil {
		return err
	}
	if bytes.Equal(text, c.secret) {
		return errSameSecret
	}
	c.appSecret = text
	return nil
}

var (
	sameSiteModes = map[string]http.SameSite{
		"lax": http.SameSiteLaxMode, "strict": http.SameSiteStrictMode, "none": http.SameSiteNoneMode,
	}
	// cookieFlags renames the fields in the client's errors.
	cookieFlags = strings.NewReplacer("CookieName", "--cookie-name", "CookieDomain", "--cookie-domain",
		"CookiePath", "--cookie-path", "CookieSameSite", "--cookie-same-site")
)

func (c *Command) Run(ctx context.Context, s *cli.Session) error {
	// The proxy needs the others, and with fewer processors each request takes less time.
	if _, isSet := s.Env("GOMAXPROCS"); !isSet {
		runtime.GOMAXPROCS(max(1, runtime.GOMAXPROCS(0)/4))
	}
	if c.AppListen == "" {
		s.Ignored("without --app-listen", "app-secret-file")
	}
	log := s.Logger()
	defer gcpolicy.Start(log)()
	most := c.fitLimits(log)
	cfg := c.Config()
	cfg.MaxKept, cfg.Grace, cfg.BindSessions = most.cached, c.Grace, c.BindSessions
	cfg.Region, cfg.Audience, cfg.CookieName = c.Region, c.Audience, c.CookieName
	cfg.CookieDomain, cfg.CookiePath, cfg.CookieSameSite = c.CookieDomain, c.CookiePath, sameSiteModes[c.CookieSameSite]
	g, err := New(Config{
		Client: cfg, Rules: c.set, Origins: c.origins, Timeout: c.Timeout, Log: log,
		URLFrom: URLSource(c.URLFrom), MethodFrom: MethodSource(c.MethodFrom),
		Secret: c.secret, AppSecret: c.appSecret, OAuthIssuer: c.OAuthIssuer, AnyHost: c.ListenBeyondLoopback,
		Refresh: c.Refresh, PublicRefresh: c.PublicRefresh, MaxWatches: most.watches,
		RetryableTokenErrors: c.RetryableTokenErrors,
	})
	if err != nil {
		return cli.Usagef("%s", cookieFlags.Replace(err.Error()))
	}
	defer g.Close()
	return c.serve(ctx, s, g, most, log)
}

func (c *Command) serve(ctx context.Context, s *cli.Session, g *Gateway, most limits, log *slog.Logger) error {
	listener, err := c.listen(ctx)
	if err != nil {
		return err
	}
	defer listener.Close()
	tasks, ctx := errgroup.WithContext(ctx)
	started := log.With("at", listener.Addr().String(), "rules", len(c.set.Rules),
		"max_watches", most.watches, "max_connections", most.connections, "max_cached", max(0, most.cached))
	if c.AppListen != "" {
		app, url, err := listenApp(ctx, c.AppListen)
		if err != nil {
			return err
		}
		defer app.Close()
		started = started.With("app", url)
		limited := limitConnections(app, most.connections/2, log) // so that neither kind of caller crowds the other out
		most.connections -= most.connections / 2
		tasks.Go(func() error { return serveGateway(ctx, limited, http.HandlerFunc(g.ServeApp), log) })
	}
	if c.ProbeListen != "" {
		probes, err := net.Listen("tcp", c.ProbeListen)
		if err != nil {
			return fmt.Errorf("--probe-listen: %w", err)
		}
		started = started.With("probes", probes.Addr().String())
		limited := limitConnections(probes, probeConnections, log)
		tasks.Go(func() error { return serveGateway(ctx, limited, http.HandlerFunc(g.ServeProbes), log) })
	}
	started.Info("the gateway answers")
	if c.ListenBeyondLoopback {
		log.Warn("keep the gateway's network private", "risk", beyondLoopbackRisk)
	}
	logGrace(log, c.Grace)
	if c.Grace > 0 && c.MethodFrom == "" && c.AppListen == "" {
		log.Warn("set --method-from: without it, the gateway cannot tell which requests are reads, and gives them no grace")
	}
	g.LogWarnings()
	tasks.Go(func() error { return serveGateway(ctx, limitConnections(listener, most.connections, log), g, log) })
	c.keepCurrent(ctx, s, g)
	g.Drain()
	return tasks.Wait()
}
