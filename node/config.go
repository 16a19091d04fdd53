// Package node puts one member of a Keyquorum cluster together from the packages below it, and decides when each of them works: what
// every member does, what only the leader does, and in which order a member stops.
//
// Listeners, stores, discovery and clocks are in Config, so a whole cluster can run in one test process, also in virtual time.
package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"time"

	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/certs"
	"github.com/keyquorum/keyquorum/internal/refusal"
	"github.com/keyquorum/keyquorum/internal/seal"
	"github.com/keyquorum/keyquorum/node/auditing"
	"github.com/keyquorum/keyquorum/node/consensus/raftnet"
	"github.com/keyquorum/keyquorum/node/members"
	"github.com/keyquorum/keyquorum/node/timing"
)

// Settings is what an operator can set of a node. Each field is a flag of "keyquorum serve", and an environment variable and a key
// of the settings file with the same name. The tags have its help, its default, and what is accepted: cmd/keyquorum/internal/cli
// reads them. The defaults in the tags are serve's. In code, a zero field has the meaning that its comment gives.
type Settings struct {
	Name   string `placeholder:"NAME" help:"The node's name, which no other node of the cluster may have. Default: the host's name."`
	Region string `placeholder:"NAME" help:"The region that the node is in."`
	// Replica nodes never become voters.
	Replica   bool     `help:"Never become a voter. The node still holds a copy of all sessions, and verifies tokens."`
	AllowHost []string `form:"host" placeholder:"HOST" help:"Additional host names by which requests without TLS may address this node, comma-separated. IP addresses, localhost, --advertise and the listen addresses are always accepted. So is --name, except on loopback."`

	// The next three are raft's own defaults if zero. A leader keeps more than TrailingLogs entries while a follower
	// catches up from a snapshot.
	SnapshotThreshold uint64        `default:"16384" help:"Number of log entries after which a snapshot is taken."`
	SnapshotInterval  time.Duration `min:"1s" default:"2m" help:"How often to check whether a snapshot is due. The actual time between two checks is one to two times this."`
	TrailingLogs      uint64        `default:"32768" help:"Number of log entries kept after a snapshot, for members that are a little behind. Fewer are kept if they exceed twice --snapshot-bytes."`
	// SnapshotBytes is 32 MiB if zero.
	SnapshotBytes uint64 `form:"bytes" min:"1MiB" default:"32MiB" help:"Size of the log entries after which a snapshot is taken at once. If the last snapshot is larger, its size counts instead."`

	// CallerRate and CallerRequests are those of rpc.Limits.
	CallerRate     int `placeholder:"N" help:"How many requests per second each authenticated caller may send. Other nodes are not limited. Default: no limit."`
	CallerRequests int `placeholder:"N" help:"How many requests of each kind an authenticated caller can have in progress. Other nodes are not limited. Default: three quarters of the node's own limit."`
	// AuditFailure is block if empty.
	AuditFailure string `oneof:"block,warn" default:"block" placeholder:"block" help:"What the leader does while it cannot write the audit file: block (refuse changes) or warn (accept them, and get the records from other nodes later)."`
	// DiskReserve is computed from the size of the state if zero.
	DiskReserve uint64 `form:"bytes" placeholder:"SIZE" help:"Disk space to keep free for Raft, snapshots and logouts. With less free space, no tokens are issued. Default: up to 64MiB, plus what snapshots and the logout of all sessions need."`
	// KeyringInterval is required if Config has a KeyringProvider.
	KeyringInterval time.Duration `min:"1s" default:"10s" help:"How often to check whether the keyring has changed."`
}

// Config is what a Node is made of. Fields without a stated default are required.
type Config struct {
	// Settings needs a Name.
	Settings

	// ID is the node's UUID, which belongs to its stores.
	ID string
	// Version is the build's, for the member record; may be empty.
	Version string
	// MaxFormat is the newest format that the node reports it can read; fsm.NewestFormat if zero. Tests lower it to
	// stand in for an older version.
	MaxFormat int

	// RPCListener and RaftListener are closed by the node.
	RPCListener, RaftListener net.Listener
	// ProbeListener is for probes and metrics, and is closed by the node as well. If it is nil, RPCListener serves them.
	ProbeListener net.Listener
	// RPCAddress and RaftAddress are HOST:PORT as other nodes reach the listeners.
	RPCAddress, RaftAddress string
	// MaxConns limits the connections of callers, and a quarter of it those at the Raft port; 2048 if zero. Each takes a file
	// descriptor.
	MaxConns int
	// Dial connects to other nodes; net.Dialer's DialContext if nil.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
	// Certs has the node's certificate and the CAs that it trusts, for all its connections. If it is nil, there is no TLS, and
	// whoever reaches a listener may do anything. The caller runs it.
	Certs *certs.Source
	// Discovery finds other nodes; nil for none.
	Discovery members.Discovery

	// Logs, Stable and Snapshots are Raft's. The caller closes them after Run.
	Logs      raft.LogStore
	Stable    raft.StableStore
	Snapshots raft.SnapshotStore
	// Audit keeps the audit records; nil to keep the newest 65536 in memory.
	Audit auditing.Store
	// Disk measures the space for the stores; nil to keep no reserve.
	Disk Disk
	// Machine tells the node's status what would stop the next start; nil if nothing is checked.
	Machine Machine

	Keyring *seal.Keyring
	// KeyringProvider is where Keyring came from. Master keys that are added or dropped there are added to Keyring or dropped from
	// it. Nil for a keyring that does not change.
	KeyringProvider seal.Provider
	// SaveKeyring saves a changed keyring before the node uses it. If it fails, the node keeps the keyring that it has. Nil
	// for nothing to do.
	SaveKeyring func(*seal.Keyring) error

	// Timing has the defaults of timing.LAN.
	Timing timing.Timing
	// Wall is the node's wall clock; time.Now if nil. Mono is a monotonic clock with any zero, which includes the time that the
	// machine was asleep (CLOCK_BOOTTIME on Linux); Go's own, which may not, if nil.
	Wall func() time.Time
	Mono func() time.Duration
	// Logger discards if nil.
	Logger *slog.Logger
	// Refused counts and logs refused callers and connections; one of its own if nil.
	Refused *refusal.Log
	// Registry gets the node's metrics; one of its own if nil.
	Registry *prometheus.Registry
	// WrapTransport wraps Raft's transport, below the repairs of node/consensus/raftnet, so that a simulation can lose, delay and
	// repeat Raft's messages; nil for nothing.
	WrapTransport func(raftnet.Inner) raftnet.Inner
	// Halted has errors that must end the node, such as a disk that does not answer; nil for none.
	Halted <-chan error
}

func (c Config) withDefaults() Config {
	c.Timing = c.Timing.WithDefaults()
	if c.Dial == nil {
		c.Dial = new(net.Dialer).DialContext
	}
	c.Discovery = cmp.Or[members.Discovery](c.Discovery, members.NoDiscovery{})
	c.Audit = cmp.Or[auditing.Store](c.Audit, new(auditing.Memory))
	c.MaxFormat = cmp.Or(c.MaxFormat, fsm.NewestFormat)
	c.MaxConns = cmp.Or(c.MaxConns, 2048)
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	c.Registry = cmp.Or(c.Registry, prometheus.NewRegistry())
	if c.SaveKeyring == nil {
		c.SaveKeyring = func(*seal.Keyring) error { return nil }
	}
	if c.Wall == nil {
		c.Wall = time.Now
	}
	if c.Mono == nil {
		start := time.Now()
		c.Mono = func() time.Duration { return time.Since(start) }
	}
	if c.Refused == nil {
		c.Refused = refusal.New(c.Logger, c.Registry)
	}
	return c
}

// Validate returns all that is missing, in one error.
func (c Config) Validate() error {
	var faults []error
	need := func(ok bool, field string) {
		if !ok {
			faults = append(faults, fmt.Errorf("%s is required", field))
		}
	}
	need(c.ID != "", "ID")
	need(c.Name != "", "Name")
	need(c.RPCListener != nil, "RPCListener")
	need(c.RaftListener != nil, "RaftListener")
	need(c.RPCAddress != "", "RPCAddress")
	need(c.RaftAddress != "", "RaftAddress")
	need(c.Logs != nil, "Logs")
	need(c.Stable != nil, "Stable")
	need(c.Snapshots != nil, "Snapshots")
	need(c.Keyring != nil, "Keyring")
	need(c.KeyringProvider == nil || c.KeyringInterval > 0, "KeyringInterval")
	if c.MaxFormat < 0 || c.MaxFormat > fsm.NewestFormat {
		faults = append(faults, fmt.Errorf("MaxFormat must be 0 to %d", fsm.NewestFormat))
	}
	return errors.Join(faults...)
}
