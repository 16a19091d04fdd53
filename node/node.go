package node

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/certs"
	"github.com/keyquorum/keyquorum/internal/refusal"
	"github.com/keyquorum/keyquorum/internal/seed"
	"github.com/keyquorum/keyquorum/node/access"
	"github.com/keyquorum/keyquorum/node/auditing"
	"github.com/keyquorum/keyquorum/node/clock"
	"github.com/keyquorum/keyquorum/node/consensus"
	"github.com/keyquorum/keyquorum/node/consensus/raftnet"
	"github.com/keyquorum/keyquorum/node/divergence"
	"github.com/keyquorum/keyquorum/node/freshness"
	"github.com/keyquorum/keyquorum/node/internal/admission"
	"github.com/keyquorum/keyquorum/node/internal/backups"
	"github.com/keyquorum/keyquorum/node/internal/ordering"
	"github.com/keyquorum/keyquorum/node/internal/recovery"
	"github.com/keyquorum/keyquorum/node/internal/space"
	"github.com/keyquorum/keyquorum/node/keyring"
	"github.com/keyquorum/keyquorum/node/keys"
	"github.com/keyquorum/keyquorum/node/leases"
	"github.com/keyquorum/keyquorum/node/logtime"
	"github.com/keyquorum/keyquorum/node/members"
	"github.com/keyquorum/keyquorum/node/peers"
	"github.com/keyquorum/keyquorum/node/placement"
	"github.com/keyquorum/keyquorum/node/reach"
	"github.com/keyquorum/keyquorum/node/revocation"
	"github.com/keyquorum/keyquorum/node/settings"
	"github.com/keyquorum/keyquorum/node/timing"
	"github.com/keyquorum/keyquorum/rpc"
	peerv1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/peer/v1"
)

// Node is one member. Its methods are safe for concurrent use.
type Node struct {
	// Services are what the node serves. Whoever has the node can call them without a network; rpc.WithOrigin names the caller.
	Services rpc.Services

	cfg Config
	log *slog.Logger

	fsm        *fsm.FSM
	raft       *consensus.Raft
	gate       *admission.Gate
	peers      *peers.Peers
	clock      *clock.Clock
	logTime    *logtime.LogTime
	trail      *auditing.Trail
	space      *space.Monitor
	keyring    *keyring.Service
	leases     *leases.Book
	access     *access.Service
	watcher    *keyring.Watcher
	members    *members.Service
	recovery   *recovery.Service
	placement  *placement.Placement
	reach      *reach.Reach
	freshness  *freshness.Freshness
	ticks      *freshness.Ticks
	revocation *revocation.Revocation
	divergence *divergence.Monitor
	timing     *timing.Monitor
	metrics    *metrics
	server     *http.Server
	probes     *http.Server // nil if the server has them

	// started is when the node was made, by its monotonic clock.
	started time.Duration
	// leading is set while this node leads and its state has all that earlier leaders acknowledged.
	leading atomic.Bool
	// draining is set once the node takes no more requests.
	draining atomic.Bool
	// halted gets the error that ends the node.
	halted chan error
	// goodbye tells the leader that this node has stopped verifying.
	goodbye func(context.Context)

	overload rpc.Overload
}

// New makes a node on its stores and starts Raft. Run must follow.
func New(cfg Config) (*Node, error) {
	if err := cfg.Validate(); err != nil {
		return nil, fmt.Errorf("node config: %w", err)
	}
	cfg = cfg.withDefaults()
	n := &Node{cfg: cfg, log: cfg.Logger.With("node", cfg.Name), started: cfg.Mono(), halted: make(chan error, 1)}
	n.peers = peers.New(cfg.Dial, cfg.Certs, func(id string) (string, bool) {
		m, ok := n.fsm.View().Member(id)
		return m.RPCAddress, ok
	})
	n.space = &space.Monitor{Disk: cfg.Disk, Cluster: diskCluster{n}, Reserve: cfg.DiskReserve, Logger: n.log}
	n.trail = auditing.New(auditing.Config{
		Store: cfg.Audit, Block: cfg.AuditFailure != "warn", Peers: n.others, Request: auditing.RequestFromPeers(n.peers, cfg.ID), Logger: n.log,
		Space: n.space,
	})
	n.fsm = fsm.New(fsm.Config{OnHalt: n.halt, Audit: seed.Audit{Audit: n.trail, Stable: cfg.Stable}})
	n.metrics = newMetrics(cfg.Registry)
	n.reach = reach.New(reach.Config{ // before Raft, which sends messages as soon as it starts
		Self: cfg.ID, Address: cfg.RPCAddress, Voters: func() []string { return n.raft.Voters() }, View: n.fsm.View, Leading: n.leading.Load,
		Alive: func(id string) bool { _, alive := cfg.Discovery.RaftAddress(id); return alive },
		Mono:  cfg.Mono, Logger: n.log,
	})
	if err := n.startRaft(); err != nil {
		n.peers.Close()
		return nil, err
	}
	n.build()
	n.buildServers()
	n.watchMetrics()
	n.space.Register(cfg.Registry)
	return n, nil
}

func (n *Node) startRaft() (err error) {
	listener, dial := n.cfg.RaftListener, n.cfg.Dial
	if n.cfg.Certs != nil {
		listener, dial = tls.NewListener(listener, n.cfg.Certs.Server(certs.NodesOnly)), n.cfg.Certs.Dialer(dial)
	}
	n.raft, err = consensus.New(consensus.Config{
		Transport: raftnet.TCPConfig{
			Listener: listener, Dial: dial, Advertise: n.cfg.RaftAddress, MaxConns: max(1, n.cfg.MaxConns/4),
			LocalID: raft.ServerID(n.cfg.ID), FallbackAddress: n.recorded, WrapTransport: n.cfg.WrapTransport,
			Config: raftnet.Config{
				Addresses:  addresses{n},
				Replicated: func(id raft.ServerID, err error) { n.reach.Replicated(string(id), err) },
			},
			Refused: func(from net.Addr, err error) { n.cfg.Refused.Note(refusal.Raft, from.String(), err.Error()) },
		},
		FSM: n.fsm, Logs: n.cfg.Logs, Stable: n.cfg.Stable, Snapshots: n.cfg.Snapshots,
		SnapshotInterval: n.cfg.SnapshotInterval, SnapshotThreshold: n.cfg.SnapshotThreshold, TrailingLogs: n.cfg.TrailingLogs,
		SnapshotBytes: n.cfg.SnapshotBytes, Heartbeat: n.cfg.Timing.Heartbeat, Lease: n.cfg.Timing.Lease,
		Now: func() (time.Time, error) { return n.logTime.Now() }, Observe: n.metrics.batch,
		Halt: n.halt, Ending: n.draining.Load, Logger: n.log,
	})
	return err
}

// build creates the parts that depend on Raft. Run starts them.
func (n *Node) build() {
	n.gate = &admission.Gate{Log: n.raft, State: n.fsm, Disk: n.space, Audit: n.trail, Origin: n.origin()}
	n.buildClock()
	n.buildFreshness()
	leader := &rpc.Leader{
		Self: n.cfg.ID, Current: n.raft.LeaderID, Serving: n.checkServing, Isolated: n.isolated, URL: n.peers.URL,
		HTTP: n.peers.Forwarding, Unsent: peers.Unsent,
	}
	n.logTime = logtime.New(logtime.Config{
		View: n.fsm.View, Clock: n.clock, Leader: leader, Propose: n.gate.Propose, Settle: n.revocation.WaitForAll, Origin: n.origin(), Logger: n.log,
	})
	ring := &keyring.Keyring{Keyring: n.cfg.Keyring, View: n.fsm.View}
	n.keyring = &keyring.Service{
		Keyring: ring, Self: n.cfg.ID, Peers: n.peers, Leader: leader, Propose: n.gate.Propose, Reading: n.checkReadable, Round: n.freshness.Round, Logger: n.log,
	}
	n.watcher = &keyring.Watcher{Keyring: ring, Provider: n.cfg.KeyringProvider, Interval: n.cfg.KeyringInterval, Save: n.cfg.SaveKeyring, Logger: n.log}
	n.members = members.NewService(members.ServiceConfig{
		Self: fsm.Member{
			ID: n.cfg.ID, Name: n.cfg.Name, Region: n.cfg.Region, Version: n.cfg.Version, Replica: n.cfg.Replica,
			RPCAddress: n.cfg.RPCAddress, RaftAddress: n.cfg.RaftAddress, Format: n.cfg.MaxFormat,
		},
		Raft: n.raft, FSM: n.fsm, Peers: n.peers, Discovery: n.cfg.Discovery, Keyring: ring, Timing: n.cfg.Timing, Leader: leader,
		Propose: n.gate.Propose, Leading: n.leading.Load, Fresh: n.checkFresh, Unfit: func() error { return cmp.Or(n.unfitToLead(), n.reach.CheckOutbound()) },
		Logs: n.cfg.Logs, Measure: n.clock.MeasureNow, Mono: n.cfg.Mono, Origin: n.origin(), Logger: n.log,
	})
	n.recovery = recovery.New(n.members, n.cfg.Stable, n.cfg.Wall)
	n.Services.Recovery = n.recovery
	n.placement = placement.New(placement.Config{
		Self: n.cfg.ID, View: n.fsm.View, Voters: n.raft.Voters, Leads: n.raft.Leads, Led: func() bool { return n.raft.LeaderID() != "" },
		Unfit: n.unfitToLead, Limited: n.reach.CheckOutbound, SetUnfit: n.raft.Transport.SetUnfit, Leaderless: 3 * n.cfg.Timing.Heartbeat,
		Fit: n.fitToLead, HandOver: n.raft.HandOver, Logger: n.log,
	})
	n.timing = &timing.Monitor{Timing: n.cfg.Timing, Self: n.cfg.ID, View: n.fsm.View, Voters: n.raft.Voters, RoundTrips: n.clock.RoundTrips, Logger: n.log}
	tokens := keys.New(keys.Config{
		Node: n.cfg.Name, Leader: leader, Reading: n.checkReadable, State: n.fsm.State, Freshness: n.freshness, Settler: revocation.Settler{Revocation: n.revocation}, Keyring: ring,
		Propose: n.gate.Propose, Keep: n.leases.Keep, Now: n.clock.Now, Last: n.logTime.Last, Uncertainty: n.clock.Uncertainty, Logger: n.log, Unconfirmed: n.raft.Unconfirmed,
		Surplus: func(sessions int) { n.metrics.surplus.Add(float64(sessions)) }, Progress: rejoinHooks{n},
		Secrets: ring, Endings: n.fsm, Registry: n.cfg.Registry,
	})
	audit := &auditing.Service{
		Trail: n.trail, Self: n.cfg.ID, View: n.fsm.View, Reading: n.checkReadable, Round: n.freshness.Round,
	}
	n.Services.Tokens, n.Services.Sessions, n.Services.Leases = tokens, tokens, n.leases
	n.Services.Keyring, n.Services.Membership = n.keyring, membership{n.members, n}
	n.Services.Cluster = &cluster{n.members, n.logTime, n}
	n.Services.Upgrade, n.Services.Watches, n.Services.Logins = n.members, tokens, tokens
	n.Services.Orders = &ordering.Service{Leader: leader, Propose: n.gate.Propose}
	n.Services.Screen, n.Services.Devices = tokens, tokens
	n.Services.Settings = &settings.Service{Leader: leader, View: n.fsm.View, Unfounded: n.members.Unfounded, Propose: n.gate.Propose}
	n.access = &access.Service{
		Leader: leader, State: n.fsm.State, Age: n.freshness.Age, Propose: n.gate.Propose, Settle: n.revocation.WaitForAll,
		Now: n.logTime.Now, Last: n.logTime.Last, Serving: n.checkServing,
	}
	n.Services.Access, n.Services.Inspect = n.access, inspector{tokens, n}
	n.Services.Backup = &backups.Service{Node: backupSource{n}, Keyring: n.cfg.Keyring, Logger: n.log}
	n.Services.Audit, n.Services.Search, n.Services.PeerAudit = audit, audit, audit
	n.Services.Clock = clock.Service{Self: n.cfg.ID, Wall: n.cfg.Wall, Carried: n.clock.Carried, Heard: n.reach.Heard}
}

func (n *Node) buildClock() {
	n.clock = clock.New(clock.Config{
		Self: n.cfg.ID, Wall: n.cfg.Wall, Mono: n.cfg.Mono, Voters: n.raft.Voters, Measure: n.measureClock, Logger: n.log,
		Plausible: func(t time.Time) bool { return n.checkFresh() == nil && n.fsm.View().Time().Sub(t) <= fsm.MaxAhead },
		LogTime:   func() time.Time { return n.fsm.View().Time() },
		Dated:     func() uint64 { return n.fsm.View().Dated() },
	})
}

// buildFreshness makes what shows how old the state is, and when a revocation holds everywhere.
func (n *Node) buildFreshness() {
	n.ticks = freshness.NewTicks(freshness.TicksConfig{Propose: n.raft.Propose, Mono: n.cfg.Mono, View: n.fsm.View, Term: n.raft.CurrentTerm, Origin: n.origin()})
	service := &freshness.Service{Self: n.cfg.ID, FSM: n.fsm, Ticks: n.ticks, Peers: n.peers, Leader: n.raft.LeaderID}
	n.divergence = divergence.New(divergence.Config{
		Self: n.cfg.ID, Digest: n.fsm.Digest, Voters: n.raft.Voters, Halt: n.halt, Logger: n.log,
		Request: func(ctx context.Context, id string, position, digest uint64) (uint64, error) {
			res, err := service.RequestApplied(ctx, fsm.Member{ID: id}, &peerv1.AppliedRequest{Position: position, Digest: digest})
			return res.GetDigest(), err
		},
	})
	service.Restarts = rejoinHooks{n}
	service.Same = n.divergence.Same
	n.freshness = freshness.New(freshness.Config{
		State: n.fsm.State, Wait: n.fsm.Wait, Tick: service.RequestTick, Mono: n.cfg.Mono, Wall: n.cfg.Wall, Observe: n.metrics.round, Logger: n.log,
		Leader: service,
	})
	n.leases = leases.New(leases.Config{
		Self: n.cfg.ID, State: n.fsm.State, Ended: n.fsm.EndedAfter, Age: n.freshness.Age, Mono: n.cfg.Mono,
		Now: func() (time.Time, bool) {
			last, ever := n.logTime.Last()
			return last.Add(n.clock.Uncertainty()), ever
		},
		Reading: n.checkReadable, Stable: n.cfg.Stable, Logger: n.log,
	})
	service.Settle, service.Holders = n.leases.Confirm, n.leases
	n.revocation = revocation.New(revocation.Config{
		State: n.fsm.State, Mono: n.cfg.Mono, Heard: n.ticks.LastHeard, Propose: n.raft.Propose,
		CommitNow: n.ticks.CommitNow, Leading: n.leading.Load, Origin: n.origin(), Logger: n.log,
		Nodes: service, Goodbyes: n.ticks, Registry: n.cfg.Registry,
	})
	n.Services.Freshness, n.goodbye = service, service.Goodbye
}

// buildServers creates the HTTP servers for requests and for probes.
func (n *Node) buildServers() {
	cfg := rpc.Config{
		Services: n.Services, Name: n.cfg.Name, Ready: n.Ready, Live: n.Live, MayBeMember: n.members.MayBeMember,
		Logger: n.log, Registry: n.cfg.Registry, Hosts: n.hosts(n.cfg.RPCListener), Refused: n.cfg.Refused,
		OmitProbes: n.cfg.ProbeListener != nil, Overload: &n.overload,
		Limits: rpc.Limits{
			CallerRate: n.cfg.CallerRate, CallerRequests: n.cfg.CallerRequests,
			Streams: max(1, n.cfg.MaxConns/2), // each keeps a connection busy
		},
	}
	if n.cfg.Certs != nil {
		cfg.Bearer = n.access.Bearer
	}
	bounds := rpc.ServerConfig{Logger: n.log, MaxConns: n.cfg.MaxConns, Refused: n.cfg.Refused}
	n.server = rpc.NewServer(recovery.Announce(n.fsm, rpc.NewHandler(cfg)), bounds)
	if n.cfg.Certs != nil {
		n.server.TLSConfig = n.cfg.Certs.Server(certs.Anyone)
	}
	if n.cfg.ProbeListener != nil {
		cfg.Hosts = n.hosts(n.cfg.ProbeListener)
		bounds.MaxStreams = 100 // nobody authenticates here
		n.probes = rpc.NewServer(rpc.ProbeHandler(cfg), bounds)
	}
}

// hosts returns the host names that requests without TLS may use. On loopback, the node's name is left out: nobody needs
// it there, and on a network that a laptop joins, that short name could belong to a hostile web page.
func (n *Node) hosts(l net.Listener) []string {
	hosts := append([]string{n.cfg.RPCAddress}, n.cfg.AllowHost...)
	if at, ok := l.Addr().(*net.TCPAddr); ok && at.IP.IsLoopback() {
		return hosts
	}
	return append(hosts, n.cfg.Name)
}

// Name returns the node's name.
func (n *Node) Name() string { return n.cfg.Name }

// ID returns the node's UUID.
func (n *Node) ID() string { return n.cfg.ID }

// View returns the node's state.
func (n *Node) View() *fsm.View { return n.fsm.View() }

// Leading reports whether the node leads, with all that earlier leaders acknowledged in its state.
func (n *Node) Leading() bool { return n.leading.Load() }

// HoldsMasterKey reports whether the node holds the master key with the id.
func (n *Node) HoldsMasterKey(id uint32) bool { return n.cfg.Keyring.Has(id) }

// origin names this node in the audit records of changes that it makes by itself.
func (n *Node) origin() fsm.Origin { return fsm.Origin{Actor: "keyquorum", Node: n.cfg.Name} }

// halt ends the node: its state, or what it depends on, can no longer be trusted.
func (n *Node) halt(err error) {
	select {
	case n.halted <- err:
	default:
	}
}

// others returns the ids of the other members.
func (n *Node) others() []string {
	var ids []string
	for _, m := range n.fsm.View().Members() {
		if m.ID != n.cfg.ID {
			ids = append(ids, m.ID)
		}
	}
	return ids
}

// addresses finds the members' Raft addresses. It prefers the address that a member announces by discovery, and falls
// back to the member's record, which is newer than Raft's configuration. Records change only through a leader, so without
// discovery, members that had all moved could never elect one. An outdated address does no harm: each connection begins
// with the id of the member that it is for, and any other node closes it.
type addresses struct{ node *Node }

// ServerAddr implements raft.ServerAddressProvider.
func (a addresses) ServerAddr(id raft.ServerID) (raft.ServerAddress, error) {
	if address, ok := a.node.cfg.Discovery.RaftAddress(string(id)); ok {
		return raft.ServerAddress(address), nil
	}
	if address := a.node.recorded(id); address != "" {
		return address, nil
	}
	return "", fmt.Errorf("no record of member %s", id)
}

// recorded returns the Raft address in a member's record; empty if it has none.
func (n *Node) recorded(id raft.ServerID) raft.ServerAddress {
	m, _ := n.fsm.View().Member(string(id))
	return raft.ServerAddress(m.RaftAddress)
}
