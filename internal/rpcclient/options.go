package rpcclient

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"time"

	"connectrpc.com/connect"

	"github.com/keyquorum/keyquorum/internal/certs"
	"github.com/keyquorum/keyquorum/internal/secret"
)

const (
	// DefaultTimeout is the timeout of a call, for all its attempts together.
	DefaultTimeout = 10 * time.Second
	// DefaultRevocationTimeout is the timeout of revocations, Login and CreateAPIToken. If a node does not answer,
	// they wait until it accepts no revoked token any more. That takes a quarter longer than the cluster's
	// maxStaleness, which is at most 20 s.
	DefaultRevocationTimeout = 30 * time.Second
	// retryRatio is how many retries each request allows, so that a cluster with a problem does not get a multiple of its load.
	retryRatio = 0.2
	// retriesPerSecond is how many more retries are allowed, so that a caller with few requests can retry them.
	retriesPerSecond = 10
)

// Option changes how a Client works.
type Option func(*config)

type config struct {
	timeout           time.Duration
	revocationTimeout time.Duration // the timeout of revocations and CreateAPIToken
	dial              dialer        // nil for TCP
	tls               *TLSFiles
	tokens            []func() (*apiToken, error) // functions that open the API token, at most one
	interceptors      []connect.Interceptor
	wrap              func(http.RoundTripper) http.RoundTripper
	streams           bool
	inOrder           bool
	noDiscovery       bool
	region            string
	retryRatio        float64
	retriesPerSecond  float64
}

// open checks the options, and opens the files with the client's certificates and API token; both results can be nil. The error names all
// that is wrong.
func (c *config) open() (source *certs.Source, token *apiToken, err error) {
	var faults []error
	if c.tls != nil {
		if source, err = certs.Open(*c.tls, certs.Options{}); err != nil {
			faults = append(faults, fmt.Errorf("TLS: %w", err))
		}
	}
	if len(c.tokens) > 0 {
		if token, err = c.tokens[0](); err != nil {
			faults = append(faults, fmt.Errorf("API token: %w", err))
		}
	}
	if len(c.tokens) > 1 {
		faults = append(faults, errors.New("API token: there are several: give only one"))
	}
	return source, token, errors.Join(faults...)
}

// WithTimeout sets the timeout of each call whose context has no deadline, for all its attempts together. The defaults are DefaultTimeout,
// and DefaultRevocationTimeout for revocations, Login and CreateAPIToken. With zero or less there is none, but a
// write still waits at most 30 s for a leader.
func WithTimeout(d time.Duration) Option {
	return func(c *config) { c.timeout, c.revocationTimeout = d, d }
}

// WithDialer sets how the client connects to nodes, for networks in memory. By default it uses TCP.
func WithDialer(dial func(ctx context.Context, network, address string) (net.Conn, error)) Option {
	return func(c *config) { c.dial = dial }
}

// TLSFiles has the paths of the client's PEM files. CA is required, and has only the CAs that sign the nodes' certificates.
type TLSFiles = certs.Files

// WithTLS uses TLS 1.3. A node must have a certificate of one of the CAs, for the host in its address, with the role node. The files are
// checked for changes every ten seconds while the client makes connections. New connections use the new files, if all of them are valid.
// Addresses without a scheme, also those of other members, mean https, and http addresses are refused.
//
// By default, addresses without a scheme mean http, and the certificates of https addresses are checked with the system's CAs. That is for
// a gateway in front of the cluster.
func WithTLS(files TLSFiles) Option { return func(c *config) { c.tls = &files } }

// WithAPIToken sends an API token with each request, to identify the caller. The client never prints it. It is sent only with TLS or to
// this machine: New refuses other addresses, and the client does not use other members. By default there is none.
func WithAPIToken(token string) Option {
	hidden := secret.NewText(token)
	return withAPIToken(func() (*apiToken, error) { return newAPIToken(hidden) })
}

// WithAPITokenFile is WithAPIToken with the content of a file, without surrounding white space. Only its owner and group may be able to
// read it. The client reads it again every second while there are requests, and after a node refused the token. If the file is not valid,
// the client keeps the old token.
func WithAPITokenFile(path string) Option {
	return withAPIToken(func() (*apiToken, error) { return openAPIToken(path) })
}

func withAPIToken(open func() (*apiToken, error)) Option {
	return func(c *config) { c.tokens = append(c.tokens, open) }
}

// WithInterceptors adds interceptors around each attempt, for metrics and tracing. They also see the client's own requests for the members.
// The first is the outermost.
func WithInterceptors(i ...connect.Interceptor) Option {
	return func(c *config) { c.interceptors = append(c.interceptors, i...) }
}

// WithWrapper wraps what sends the requests to the nodes, for metrics and tracing. It sees each attempt, and the client's own requests for
// the members, but not the API token.
func WithWrapper(wrap func(http.RoundTripper) http.RoundTripper) Option {
	return func(c *config) { c.wrap = wrap }
}

// WithStreams sends verifications, logins, refreshes and lease renewals over one stream for each node, where nodes and
// proxies allow it. Interceptors do not see these calls, and a wrapper sees only the stream. InOrder overrides it.
func WithStreams() Option { return func(c *config) { c.streams = true } }

// WithRegion prefers nodes of a region for reads, while one of them is usable. By default no region is preferred. It has no effect with
// InOrder and WithoutDiscovery.
func WithRegion(name string) Option { return func(c *config) { c.region = name } }

// WithoutDiscovery uses only the given addresses. It is for a gateway in front of the cluster, and for nodes that clients reach at other
// addresses than nodes do. By default the client looks up the members every few seconds.
func WithoutDiscovery() Option { return func(c *config) { c.noDiscovery = true } }

// InOrder uses only the given addresses, in their order, each at most once in a call: the next one only if the one before fails. If the
// call can be sent again, each address gets an equal share of the time. There is no work in the background. It is for command-line tools.
func InOrder() Option { return func(c *config) { c.inOrder = true } }
