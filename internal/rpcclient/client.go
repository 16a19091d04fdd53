// Package rpcclient sends requests to the nodes of a cluster, in the generated messages. The package client, for applications, and the command
// line are built on it.
//
// A Client gets the addresses of some nodes, and learns the others from them. Every node accepts every request. The client asks the node
// that seems fastest, and avoids nodes that fail. If a node does not answer, it asks another one, provided that the request is safe to send
// again. The column Resend in the table of internal/rpcspec says that for each RPC. In short:
//
//   - reads, and the writes that issue tokens, are always sent again;
//   - so are writes that have the same effect twice as once, such as Revoke. If no attempt succeeds, their outcome is unknown;
//   - the other writes, such as Rotate, are sent again only if no node received them, or if there was no leader.
//
// If all nodes are gone, calls wait for some seconds, as they may only be restarting: see restart.go.
//
// Errors are of type *Error, and errors.Is tells them apart by the variables of this package. For Verify, an invalid token is an answer,
// not an error.
package rpcclient

import (
	"context"
	"errors"
	"net/http"
	"sync"
	"sync/atomic"

	"connectrpc.com/connect"

	"github.com/keyquorum/keyquorum/internal/certs"
	"github.com/keyquorum/keyquorum/internal/pace"
)

// Client sends requests to a cluster. It is safe for concurrent use. From the first call until Close it looks up the nodes in the
// background, and keeps idle connections.
type Client struct {
	config
	// seeds are the nodes at the given addresses, in that order.
	seeds   atomic.Pointer[[]*node]
	options []connect.ClientOption
	http    *http.Client
	// closeIdle closes the idle connections.
	closeIdle func()
	token     *apiToken     // nil if there is none
	certs     *certs.Source // nil without WithTLS

	start  sync.Once
	roster atomic.Pointer[roster]
	// rostering is held to change seeds or roster.
	rostering sync.Mutex
	// leader is the leader at the last look-up; nil if unknown.
	leader atomic.Pointer[node]
	// followed is the node that answered the last Follow; nil if there is none. Verifications prefer it: only its verdicts can be kept.
	followed atomic.Pointer[node]
	// declined has the nodes that have refused a Follow since the last one succeeded; nil if there are none.
	declined atomic.Pointer[[]*node]
	// clusterID is the ID in the first answer that was used, or that of its successor; nil before. Nodes with
	// another ID are avoided.
	clusterID  atomic.Pointer[string]
	succession *succession // nil with InOrder
	budget     budget
	presence   presence
	lanes      [kindCount]*lane
	// claimsTurns keeps the SetClaims of one user from filling the lane of revocations.
	claimsTurns pace.Turns[string]
	// hasOrders is set once the cluster has given out an order number.
	hasOrders atomic.Bool
	// These keep made-up tokens, and those over their budget, out of the lanes.
	readTrust, writeTrust trust
	screener              screener
	greedy                greedyTokens
	// lookups counts the look-ups of the members. lookup is closed after the next one. urgent makes it start soon.
	lookups int
	lookup  atomic.Pointer[chan struct{}]
	urgent  chan struct{}

	life context.Context //nolint:containedctx // it ends with Close
	end  context.CancelFunc
	// running has the goroutines in the background. mu is held to start one, and to end life.
	mu      sync.Mutex
	running sync.WaitGroup
}

// New returns a client for the cluster of the nodes at addrs. ParseAddress describes the forms of an address; with WithTLS, those without
// a scheme mean https. The error names all invalid addresses and options. New does not connect.
func New(addrs []string, opts ...Option) (*Client, error) {
	cfg := config{
		timeout: DefaultTimeout, revocationTimeout: DefaultRevocationTimeout,
		retryRatio: retryRatio, retriesPerSecond: retriesPerSecond,
	}
	for _, o := range opts {
		o(&cfg)
	}
	addresses, invalid := cfg.parseAll(addrs)
	source, token, err := cfg.open()
	if err := errors.Join(invalid, err); err != nil {
		return nil, err
	}
	c := &Client{config: cfg, token: token, certs: source, lanes: newLanes(), urgent: make(chan struct{}, 1)}
	c.claimsTurns = pace.Turns[string]{AtOnce: claimsPerUser, Most: maxQueued}
	c.http, c.closeIdle = cfg.httpClient(source, token)
	if !cfg.inOrder {
		c.succession = &succession{next: c.http.Transport, client: c}
		c.http.Transport = c.succession
	}
	c.options = []connect.ClientOption{
		connect.WithInterceptors(cfg.interceptors...),
		connect.WithReadMaxBytes(maxAnswerBytes),
	}
	var seeds []*node
	for _, a := range addresses {
		seeds = append(seeds, c.newNode(a))
	}
	c.seeds.Store(&seeds)
	c.roster.Store(newRoster(seeds))
	c.lookup.Store(new(make(chan struct{})))
	c.budget.init(cfg.retryRatio, cfg.retriesPerSecond)
	c.life, c.end = context.WithCancel(context.Background()) //nolint:forbidigo // it outlives every call
	return c, nil
}

// Addresses returns the URLs of the nodes that the client knows now. With InOrder they are the given ones, in the order in which they
// are tried.
func (c *Client) Addresses() []string {
	var addresses []string
	for _, n := range c.roster.Load().all {
		addresses = append(addresses, n.address)
	}
	return addresses
}

// Certificates returns the client's certificates; nil without WithTLS.
func (c *Client) Certificates() *certs.Source { return c.certs }

// Close stops the work in the background, waits for it, and closes idle connections. It does not stop calls.
func (c *Client) Close() {
	c.mu.Lock()
	c.end()
	c.mu.Unlock()
	c.running.Wait()
	c.closeIdle()
}

// inBackground runs do until Close. After Close it does nothing, and returns false.
func (c *Client) inBackground(do func(context.Context)) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.life.Err() != nil {
		return false
	}
	c.running.Go(func() { do(c.life) })
	return true
}
