// Package client guards the handlers of a service with Keyquorum: it issues tokens to users who have logged in, verifies the tokens of
// requests, and ends sessions.
//
//	kq, err := client.New(client.FromEnv())
//	…
//	defer kq.Close()
//	mux.HandleFunc("POST /login", logIn)  // checks the password, and calls kq.Issue and kq.SetCookies
//	mux.Handle("/", kq.Require(app))      // who gets to app has shown a valid token
//
// Three kinds of errors need different answers. With ErrInvalidToken, the user has to log in again. With ErrUnavailable, nobody can tell
// now: answer 503, and log nobody out. All others are faults of the program, its settings or its credentials.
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

	"github.com/keyquorum/keyquorum/internal/rpcclient"
)

// Config configures a Client. The zero Config is for "keyquorum dev" on this machine.
type Config struct {
	// Addrs are some nodes of the cluster, HOST:PORT or URLs; by default 127.0.0.1:7400. The client learns the others from them. If it
	// cannot reach those, as behind a load balancer, it uses these alone. Without TLS, an address on another machine has to begin with http://.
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
	// Audience is the name of this service. Its tokens are valid for no other service, and tokens of others are not valid here. If it is
	// empty, only tokens without an audience are.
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
	// already set. err is for the log. By default the response is the status with its name.
	Refuse func(w http.ResponseWriter, r *http.Request, status int, err error)
	// MaxKept is how many verdicts the client keeps in memory; by default 640,000. Each takes about 110 bytes, plus its
	// user and session id. One with long names counts as several. If it is negative, nodes verify every token.
	MaxKept int
	// WrapTransport can add tracing and metrics to the requests that the client sends to nodes; nil adds nothing.
	// So that it sees each call, the client then uses no call streams, unless CallStream says otherwise.
	WrapTransport func(http.RoundTripper) http.RoundTripper
	// CallStream says whether verifications, logins, refreshes and lease renewals share one long-lived request to each
	// node, which is several times faster. Where a node or proxy cannot stream, each call is a request of its own.
	CallStream CallStreamMode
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

// Client asks the nodes of a cluster. If one does not answer, it asks another, where that is safe. A call ends with its context; without a
// deadline, after 10 s, or 30 s for those that end sessions. A Client is safe for concurrent use.
type Client struct {
	cfg     Config
	nodes   *rpcclient.Client
	memory  *memory
	batcher *batcher
	log     *failureLog
	adopted *adoptedTokens
	refused *refusals

	refreshCookieName string
}

// New returns a client. It does not connect, and reads the files that cfg names. The error names all that is wrong with cfg.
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
	cfg.APIToken = "" // so that no printed Client has it
	memory := newMemory(nodes, max(0, cmp.Or(cfg.MaxKept, defaultKept)))
	memory.log = newFailureLog(cfg.Logger)
	batcher := &batcher{nodes: nodes, audience: cfg.Audience, callerID: memory.callerID}
	return &Client{
		cfg: cfg, nodes: nodes, memory: memory, batcher: batcher, log: memory.log, refused: new(refusals),
		adopted: &adoptedTokens{tokens: map[legacyHash]*Token{}}, refreshCookieName: refreshCookieName(cfg.CookieName),
	}, nil
}

// check returns all that is wrong with the fields that rpcclient does not know by their names.
func (c *Config) check() error {
	var faults []error
	if c.CAFile == "" && (c.CertFile != "" || c.KeyFile != "") {
		faults = append(faults, errors.New("CAFile: is required with CertFile and KeyFile"))
	}
	if c.APIToken != "" && c.APITokenFile != "" {
		faults = append(faults, errors.New("APIToken, APITokenFile: set one of them"))
	}
	if c.CallStream < CallStreamAuto || c.CallStream > CallStreamOff {
		faults = append(faults, errors.New("CallStream: must be CallStreamAuto, CallStreamOn or CallStreamOff"))
	}
	return errors.Join(faults...)
}

// Format implements fmt.Formatter. It prints the addresses alone, as the API token is a secret.
func (c Config) Format(f fmt.State, _ rune) { fmt.Fprintf(f, "{Addrs:%q}", c.Addrs) }

// addresses returns the addresses, of which one text can have several.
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

// Stats says how a client has verified tokens since it was made.
type Stats struct {
	// Hits are the verifications in the client's own memory, and Misses those by nodes that found a valid token.
	Hits, Misses uint64
	// Dropped counts the verdicts that were dropped because their sessions ended.
	Dropped uint64
	// LeaseAge is how long ago a node last allowed the client to use its memory; negative if none does now. It is usually below 3 s.
	LeaseAge time.Duration
}

// Stats returns the present figures.
func (c *Client) Stats() Stats { return c.memory.figures() }

// Close returns the client's lease, stops its background work, and closes idle connections. It does not cancel calls.
// If a process exits without it, logouts of the users in its cache wait until the lease expires.
func (c *Client) Close() {
	c.memory.close()
	c.nodes.Close()
}
