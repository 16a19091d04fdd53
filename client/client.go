// Package client guards the handlers of a service with Keyquorum: it issues tokens to users who have logged in, verifies the tokens of
// requests, and ends sessions.
//
//	kq, err := client.New(client.FromEnv())
//	…
//	defer kq.Close()
//	mux.HandleFunc("POST /login", logIn)   // checks the password, and calls kq.LoginBrowser
//	mux.HandleFunc("POST /logout", logOut) // calls kq.LogoutBrowser
//	mux.Handle("/", kq.Require(app))       // only requests with a valid token reach app
//
// Three kinds of errors need different responses. With ErrInvalidToken, the user has to log in again. With ErrUnavailable, the cluster
// cannot tell right now: respond with 503, and log nobody out. Any other error is a bug, a wrong setting or a wrong credential.
package client

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"strings"
	"time"
	"unicode"

	"github.com/keyquorum/keyquorum/client/internal/verdicts"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
)

// Config configures a Client. The zero Config is for "keyquorum dev" on this machine.
type Config struct {
	// Addrs are some nodes of the cluster, as HOST:PORT or URLs; by default 127.0.0.1:7400. The client discovers the other nodes. If it
	// cannot reach them, as behind a load balancer, it uses only Addrs. Without TLS, an address on another machine must begin with http://.
	Addrs []string
	// CAFile has the CAs that sign the nodes' certificates. If it is set, the client uses TLS, and addresses without a scheme mean https.
	// CertFile and KeyFile have the certificate that identifies this service to the cluster. All are PEM files, and can be replaced while
	// the client runs.
	CAFile, CertFile, KeyFile string
	// APIToken identifies this service if it has no certificate. APITokenFile is a file with the API token, which can be replaced while
	// the client runs. The API token is only sent with TLS, or to this machine.
	APIToken, APITokenFile string
	// Region is where this service runs. Verifications go to nodes of that region while one of them works.
	Region string
	// Audience is the name of this service. Tokens that it issues are valid only for this audience, and it accepts no
	// others. If it is empty, only tokens without an audience are accepted. For several audiences, see ForTenant.
	Audience string
	// CookieName is the name of the cookie with the token. The default is DefaultCookieName, or "__Secure-session" with
	// a CookieDomain or a CookiePath other than "/": browsers allow neither for a name that begins with __Host-.
	// The refresh cookie is "__Host-refresh" or "__Secure-refresh"; any other name gets the suffix "-refresh".
	CookieName string
	// CookieDomain, such as "example.com", shares the cookie with all subdomains, each of which can then read and
	// replace it. By default only the host that set the cookie gets it.
	CookieDomain string
	// CookiePath limits the cookie to a path and what is below it; by default "/".
	CookiePath string
	// CookieSameSite is the cookie's SameSite attribute; by default http.SameSiteLaxMode.
	CookieSameSite http.SameSite
	// NoRefresh makes Require, Identify and Optional ignore the refresh cookie. Set it if this service lacks the role
	// refresher, or if the cookies of its responses do not reach the browser.
	NoRefresh bool
	// BindSessions makes LoginBrowser and RestartLogin offer to bind the session to a key in the browser's device, so
	// that copied cookies work only until their access token expires. Browsers without support log in as before. A guard
	// or ServeBinding has to get the requests for BindingPath. Set it only after every service and gateway is upgraded.
	BindSessions bool
	// Legacy lets Verify and the middleware accept the JWTs that the application signed itself, until the cluster's
	// adopt-until: see docs/guides/adopting.md. The service needs the role issuer.
	Legacy LegacyVerifier
	// LegacyCookie is where browsers have these tokens. Without it, the middleware accepts them only as Bearer tokens.
	LegacyCookie LegacyCookie
	// Preflight gets the CORS preflights that reach Require, Identify or Optional: OPTIONS requests with Origin and
	// Access-Control-Request-Method. They are not authenticated, so it must not call a guarded handler. If it is nil,
	// they are treated like other requests.
	Preflight http.Handler
	// Logger gets the calls to the cluster that fail, as in an outage or with an expired API token: at most one line of
	// each kind in 10 s, and never a token. Users' invalid tokens are not logged. It also gets the reason when the
	// client cannot use its cache. If it is nil, nothing is logged.
	Logger *slog.Logger
	// Refuse responds to the requests that Require, Identify and Optional refuse. The status is 401 without a valid
	// token, 400 for ambiguous credentials, and 503 if the token cannot be verified now. The headers for the status are
	// already set. err is for the log. By default the response is the status with its name. Meets calls it too, with 401
	// for a user who is logged in.
	Refuse func(w http.ResponseWriter, r *http.Request, status int, err error)
	// MaxKept is how many verified tokens the client caches; by default 640,000. Each takes about 110 bytes, plus its
	// user and session id. One with long names counts as several. If it is negative, nodes verify every token.
	MaxKept int
	// Grace keeps pages readable in an outage of the cluster. For this long after the client's last lease, the middleware
	// accepts cached tokens for reads, and sets Verified.InGrace: their sessions may have ended meanwhile. It also refreshes
	// cookies early, so that they outlast the grace. By default there is none; the limit is MaxGrace. See WithGrace, and
	// docs/guides/outages.md.
	Grace time.Duration
	// WrapTransport can add tracing and metrics to the requests that the client sends to nodes; nil adds nothing.
	// So that it sees each call, the client then uses no call streams, unless CallStream says otherwise.
	WrapTransport func(http.RoundTripper) http.RoundTripper
	// CallStream says whether verifications, logins, refreshes and lease renewals share one long-lived request to each
	// node, which is several times faster. Where a node or proxy cannot stream, each call is a request of its own.
	CallStream CallStreamMode

	// envFault is FromEnv's error, which New returns.
	envFault error
}

// CallStreamMode is a value of Config.CallStream.
type CallStreamMode int

const (
	// CallStreamAuto uses call streams unless WrapTransport is set.
	CallStreamAuto CallStreamMode = iota
	// CallStreamOn also uses them with WrapTransport, which must then pass bodies on without buffering them.
	CallStreamOn
	// CallStreamOff sends a request for each call.
	CallStreamOff
)

// Client calls the nodes of a cluster, and is safe for concurrent use. If a node does not respond, it tries another, where that is safe. A
// call ends with its context. Without a deadline, it times out after 10 s, or after 30 s if it ends sessions.
type Client struct {
	cfg Config

	// A client shares these with those from its ForTenant. What they hold about a token must not cross audiences.
	nodes   *rpcclient.Client
	memory  *memory
	batcher *batcher
	log     *failureLog
	adopted *adoptedTokens
	refused audienceRefusals

	audience          verdicts.Audience
	refreshCookieName string
	graceMode         GraceMode
	// isView is set by ForTenant and WithGrace, and isTenant by the first.
	isView, isTenant bool
}

// New returns a client. It reads the files that cfg names, and does not wait for the cluster. The client connects at its
// first call, or with Config.Grace at once, in the background. The error lists every problem in cfg.
func New(cfg Config) (*Client, error) {
	cfg.setCookieDefaults()
	if cfg.Refuse == nil {
		cfg.Refuse = func(w http.ResponseWriter, _ *http.Request, status int, _ error) {
			http.Error(w, http.StatusText(status), status)
		}
	}
	addresses, err := cfg.addresses()
	if err := errors.Join(err, cfg.check(), cfg.checkCookie(), cfg.checkLegacy()); err != nil {
		return nil, err
	}
	nodes, err := rpcclient.New(addresses, cfg.options()...)
	if err != nil {
		return nil, err
	}
	cfg.APIToken = "" // so that printing a Client cannot reveal it
	memory := newMemory(nodes, max(0, cmp.Or(cfg.MaxKept, defaultMaxKept)))
	memory.log = newFailureLog(cfg.Logger)
	memory.grace = newGrace(memory, cfg.Grace)
	c := &Client{
		cfg: cfg, nodes: nodes, memory: memory, log: memory.log,
		batcher: &batcher{nodes: nodes, callerID: memory.callerID, waiting: map[string]*batch{}},
		adopted: &adoptedTokens{tokens: map[legacyHash]*Token{}},
		refused: audienceRefusals{all: new(refusals)},
	}
	c.useNames()
	if memory.grace != nil { // only a token that is verified under a lease can get grace
		memory.wake()
	}
	return c, nil
}

// check reports every problem in the fields that rpcclient could not name in its own errors.
func (c *Config) check() error {
	faults := []error{c.envFault}
	if c.CAFile == "" && (c.CertFile != "" || c.KeyFile != "") {
		faults = append(faults, errors.New("CAFile: is required with CertFile and KeyFile"))
	}
	if c.APIToken != "" && c.APITokenFile != "" {
		faults = append(faults, errors.New("APIToken, APITokenFile: set only one of them"))
	}
	if c.CallStream < CallStreamAuto || c.CallStream > CallStreamOff {
		faults = append(faults, errors.New("CallStream: must be CallStreamAuto, CallStreamOn or CallStreamOff"))
	}
	if c.Grace < 0 || c.Grace > MaxGrace {
		faults = append(faults, fmt.Errorf("Grace: is %v, but must be from 0 to 1h", c.Grace)) //nolint:staticcheck // it begins with the field's name
	}
	if c.Grace > 0 && c.MaxKept < 0 {
		faults = append(faults, errors.New("Grace: needs the cache: remove it, or the negative MaxKept")) //nolint:staticcheck // it begins with the field's name
	}
	return errors.Join(faults...)
}

// Format implements fmt.Formatter. It prints the addresses alone, as the API token is a secret.
func (c Config) Format(f fmt.State, _ rune) { fmt.Fprintf(f, "{Addrs:%q}", c.Addrs) }

// addresses returns the addresses. One element of Addrs can be a list of several.
func (c *Config) addresses() (all []string, err error) {
	for _, text := range c.Addrs {
		for address := range strings.FieldsFuncSeq(text, separatesAddresses) {
			all = append(all, address)
			if c.CAFile == "" && !strings.Contains(address, "://") && rpcclient.IsReadable(address) {
				err = errors.Join(err, fmt.Errorf("Addrs: %s is on another machine: set CAFile to use TLS, or write http:// if nobody can read or change the traffic", address)) //nolint:staticcheck // it begins with the field's name
			}
		}
	}
	if all == nil {
		return []string{"127.0.0.1:" + rpcclient.DefaultPort}, nil
	}
	return all, err
}

func separatesAddresses(r rune) bool { return unicode.IsSpace(r) || strings.ContainsRune(`,;"'`, r) }

func (c *Config) options() []rpcclient.Option {
	options := []rpcclient.Option{rpcclient.WithRegion(c.Region)}
	if c.CAFile != "" || c.CertFile != "" || c.KeyFile != "" {
		options = append(options, rpcclient.WithTLS(rpcclient.TLSFiles{CA: c.CAFile, Certificate: c.CertFile, Key: c.KeyFile}))
	}
	if c.APIToken != "" {
		options = append(options, rpcclient.WithAPIToken(c.APIToken))
	}
	if c.APITokenFile != "" {
		options = append(options, rpcclient.WithAPITokenFile(c.APITokenFile))
	}
	if c.WrapTransport != nil {
		options = append(options, rpcclient.WithWrapper(c.WrapTransport))
	}
	if c.CallStream == CallStreamOn || c.CallStream == CallStreamAuto && c.WrapTransport == nil {
		options = append(options, rpcclient.WithStreams())
	}
	return options
}

// Stats says how a client has verified tokens since it was created.
type Stats struct {
	// Hits counts verifications from the cache. Misses counts those in which a node found the token valid.
	Hits, Misses uint64
	// Dropped counts the tokens that were dropped from the cache because their sessions ended.
	Dropped uint64
	// LeaseAge is the age of the lease under which the client uses its cache, usually below 3 s; negative if it has none.
	LeaseAge time.Duration
	// GraceHits counts the requests that were accepted in grace. GraceMisses counts those that could have had grace, and
	// got 503: the cache lacked their token, or the grace had run out.
	GraceHits, GraceMisses uint64
	// InGrace is true while the client serves in grace, and GraceLeft is then how much longer it can.
	InGrace   bool
	GraceLeft time.Duration
}

// Stats returns the current statistics.
func (c *Client) Stats() Stats { return c.memory.readStats() }

// Close returns the client's lease, stops its background work, and closes idle connections. It does not cancel calls.
// If a process exits without it, logouts of the users in its cache wait until the lease expires.
func (c *Client) Close() {
	if c.isView {
		return
	}
	c.memory.close()
	c.nodes.Close()
}
