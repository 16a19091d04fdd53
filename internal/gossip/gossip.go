// Package gossip discovers the nodes of a cluster, using memberlist.
//
// It only suggests addresses to try. It does not decide who is a member, leads or has failed: a node that gets no
// processor time looks dead too. After a network partition, memberlist alone does not reunite the two sides, so this
// package keeps connecting to nodes that it once knew.
package gossip

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"net"
	"net/netip"
	"strconv"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/keyquorum/keyquorum/internal/pace"
)

// ErrClosed means that the Gossip was closed.
var ErrClosed = errors.New("gossip: closed")

// intervals has the timeouts and pauses, which tests shorten.
type intervals struct {
	retryMin, retryMax time.Duration // between attempts to join while no other node is known
	heal               time.Duration // between attempts to reach missing nodes
	resolve            time.Duration // the timeout of a DNS lookup
	reclaim            time.Duration // how long a node must be dead before another address can have its id
	leave              time.Duration // the timeout of telling others that this node leaves: two rounds of gossip, and a little
}

var defaults = intervals{
	retryMin: 250 * time.Millisecond, retryMax: 10 * time.Second, heal: 15 * time.Second,
	resolve: 5 * time.Second, reclaim: time.Second, leave: 500 * time.Millisecond,
}

// Gossip is one node's part in the gossip. Its methods are safe for concurrent use.
type Gossip struct {
	cfg       Config
	intervals intervals
	tune      func(*memberlist.Config) // changes memberlist's config in tests; nil for nothing
	log       *slog.Logger
	listen    netip.AddrPort
	list      *memberlist.Memberlist // nil until the advertised name can be looked up
	transport *transport
	roster    *roster
	self      delegate
	own       string // the advertised gossip address
	logs      *logWriter

	mu     sync.Mutex // one at a time: starting memberlist, leaving, closing
	closed bool
}

// New binds the sockets and answers other nodes; Run looks for them. If the advertised name cannot be looked up yet, Run
// keeps trying, and other nodes get no answer until then. The error has all faults of the config.
func New(cfg Config) (*Gossip, error) {
	if len(cfg.Key) != KeySize { // without a key, anybody in the network could read and forge gossip
		return nil, fmt.Errorf("gossip: the key has %d bytes, and must have %d", len(cfg.Key), KeySize)
	}
	return start(cfg, defaults, nil)
}

func start(cfg Config, in intervals, tune func(*memberlist.Config)) (*Gossip, error) {
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	if err := cfg.check(); err != nil {
		return nil, err
	}
	//nolint:forbidigo // there is no caller's context yet
	ctx, cancel := context.WithTimeout(context.Background(), in.resolve)
	defer cancel()
	at, err := cfg.resolveListen(ctx)
	if err != nil {
		return nil, err
	}
	g := &Gossip{cfg: cfg, intervals: in, tune: tune, listen: at, log: cfg.Logger, self: delegate{cfg.meta()}, roster: newRoster(cfg.NodeID, cfg.Logger)}
	g.logs = &logWriter{log: cfg.Logger, refused: cfg.Refused}
	if g.transport, err = listenAt(at, log.New(g.logs, "", 0)); err != nil {
		return nil, err
	}
	if err := g.begin(ctx); err != nil && !errors.As(err, new(*net.DNSError)) { // a failed lookup may succeed later
		return nil, errors.Join(err, g.transport.Shutdown())
	}
	return g, nil
}

// begin looks the advertised name up, and starts memberlist, which cannot change its address later.
func (g *Gossip) begin(ctx context.Context) error {
	advertise, err := g.cfg.resolveAdvertise(ctx)
	if err != nil {
		return err
	}
	conf := g.listConfig(g.avoidLoopback(ctx, system{}, advertise))
	if g.tune != nil {
		g.tune(conf)
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.closed {
		return ErrClosed
	}
	list, err := memberlist.Create(conf)
	if err != nil {
		return fmt.Errorf("gossip: start: %w", err)
	}
	g.list, g.own = list, list.LocalNode().Address()
	return nil
}

// awaitName calls begin until the advertised name can be looked up, or ctx ends.
func (g *Gossip) awaitName(ctx context.Context) {
	warned := false
	for wait := g.intervals.retryMin; g.list == nil; wait = min(2*wait, g.intervals.retryMax) {
		if !pace.Sleep(ctx, jitter(wait)) {
			return
		}
		looking, cancel := context.WithTimeout(ctx, g.intervals.resolve)
		err := g.begin(looking)
		cancel()
		switch {
		case ctx.Err() != nil:
		case err == nil:
			g.log.Info("gossip: this node's own name can be looked up now", "advertise", g.cfg.Advertise, "address", g.own)
		case !warned:
			warned = true
			g.log.Warn("gossip: this node's own name cannot be looked up, so it does not look for other nodes yet; it tries again",
				"advertise", g.cfg.Advertise, "error", err)
		}
	}
}

func (g *Gossip) listConfig(advertise netip.AddrPort) *memberlist.Config {
	conf := memberlist.DefaultLANConfig()
	conf.Name = g.cfg.NodeID
	conf.Label = g.cfg.Label
	conf.SecretKey = g.cfg.Key
	conf.Transport = g.transport
	conf.BindAddr = g.listen.Addr().String()
	conf.BindPort = g.transport.GetAutoBindPort()
	if advertise.IsValid() {
		conf.AdvertiseAddr = advertise.Addr().String()
	}
	conf.AdvertisePort = cmp.Or(int(advertise.Port()), conf.BindPort)
	conf.DeadNodeReclaimTime = g.intervals.reclaim
	conf.Delegate = &g.self
	conf.Events = g.roster
	conf.Logger = log.New(g.logs, "", 0)
	return conf
}

// Addr is the bound address, HOST:PORT, with the port that the system chose if Config.Listen left it open.
func (g *Gossip) Addr() string {
	host, _, _ := net.SplitHostPort(g.cfg.Listen)
	return net.JoinHostPort(host, strconv.Itoa(g.transport.GetAutoBindPort()))
}

// Peers returns the RPC addresses (HOST:PORT) of the nodes that are believed alive, sorted, this one excluded.
func (g *Gossip) Peers() []string { return g.roster.peers(g.cfg.RPCAddress) }

// RaftAddress returns the Raft address (HOST:PORT) that a node advertises, if the node is believed alive.
func (g *Gossip) RaftAddress(id string) (string, bool) { return g.roster.raftAddress(id) }

// Changed gets a value when the result of Peers or RaftAddress may have changed. It is for a single reader, and holds one value.
func (g *Gossip) Changed() <-chan struct{} { return g.roster.changed }

// Run connects to seeds and missing nodes until ctx ends. Then it tells the others that this node leaves, closes, and returns nil after
// some seconds at most. It may be called once.
func (g *Gossip) Run(ctx context.Context) error {
	g.mu.Lock()
	closed := g.closed
	g.mu.Unlock()
	if closed {
		return ErrClosed
	}
	stop := context.AfterFunc(ctx, func() {
		g.logs.leaving.Store(true)
		g.transport.closeOutgoing()
	})
	defer stop()
	g.awaitName(ctx)
	if g.list != nil {
		g.keepJoining(ctx)
		g.leave()
	}
	return g.Close()
}

func (g *Gossip) leave() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.closed {
		return
	}
	if err := g.list.Leave(g.intervals.leave); err != nil {
		g.log.Debug("gossip: the others were not told that this node leaves: they will notice", "error", err)
	}
}

// Close closes the sockets without telling the others. It is for a Gossip that is not run, and can be called more than once.
func (g *Gossip) Close() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.closed {
		return nil
	}
	g.closed = true
	g.logs.leaving.Store(true)
	if g.list == nil {
		return g.transport.Shutdown()
	}
	if err := g.list.Shutdown(); err != nil {
		return fmt.Errorf("gossip: close: %w", err)
	}
	return nil
}
