// Package memnode runs nodes inside another program: "keyquorum dev", the demo, and the tests that use clienttest.
// The nodes that it builds keep everything in memory.
package memnode

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"github.com/hashicorp/raft"

	"github.com/keyquorum/keyquorum/node"
	"github.com/keyquorum/keyquorum/node/consensus/raftstore"
)

// Data takes the place of a data directory: it is what a node keeps from one run to the next.
type Data struct {
	Name, ID  string
	Logs      *raft.InmemStore
	Snapshots *raftstore.Memory
}

// New returns the data of a node that has never run.
func New(name string) Data {
	return Data{Name: name, ID: uuid.NewString(), Logs: raft.NewInmemStore(), Snapshots: raftstore.NewMemory()}
}

// Open returns a node with this data, which logs nothing. The node owns the listeners in cfg, even if Open fails.
// Without a listener for Raft, it gets one at a free port of loopback.
func (d Data) Open(cfg node.Config) (n *node.Node, err error) {
	if cfg.RaftListener == nil {
		if cfg.RaftListener, err = net.Listen("tcp", "127.0.0.1:0"); err != nil {
			return nil, errors.Join(err, cfg.RPCListener.Close())
		}
	}
	cfg.Name, cfg.ID, cfg.Logger = d.Name, d.ID, slog.New(slog.DiscardHandler)
	cfg.Logs, cfg.Stable, cfg.Snapshots = d.Logs, d.Logs, d.Snapshots
	cfg.RPCAddress, cfg.RaftAddress = cfg.RPCListener.Addr().String(), cfg.RaftListener.Addr().String()
	if n, err = node.New(cfg); err != nil {
		return nil, errors.Join(err, cfg.RPCListener.Close(), cfg.RaftListener.Close())
	}
	return n, nil
}

// Start runs a node in the background. stop ends it, waits for it, and returns the same error each time.
func Start(run func(context.Context) error) (stop func() error) {
	ctx, cancel := context.WithCancel(context.Background()) //nolint:forbidigo // the node lives until it is stopped
	done := make(chan error, 1)
	go func() { done <- run(ctx) }()
	return sync.OnceValue(func() error {
		cancel()
		return <-done
	})
}

// Clock is the time of the nodes in one process. Both readings advance together, as when a machine wakes from sleep.
type Clock struct {
	start time.Time
	ahead atomic.Int64
}

// NewClock returns a clock that has the real time.
func NewClock() *Clock { return &Clock{start: time.Now()} }

// Advance skips d.
func (c *Clock) Advance(d time.Duration) { c.ahead.Add(int64(d)) }

// Wall is for node.Config.Wall.
func (c *Clock) Wall() time.Time { return time.Now().Add(time.Duration(c.ahead.Load())) }

// Mono is for node.Config.Mono.
func (c *Clock) Mono() time.Duration { return c.Wall().Sub(c.start) }
