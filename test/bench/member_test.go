// Package bench has the benchmarks that need a whole cluster: members with real sockets and files, each with a log of its own
// that it syncs. Whatever one package can measure alone is measured there.
//
// A plain `go test` runs none of them. docs/reference/performance.md has the commands and the results.
package bench

import (
	"context"
	"log/slog"
	"path/filepath"
	"runtime/pprof"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/keyquorum/keyquorum/internal/conns"
	"github.com/keyquorum/keyquorum/internal/seal"
	"github.com/keyquorum/keyquorum/internal/server"
	"github.com/keyquorum/keyquorum/node"
	"github.com/keyquorum/keyquorum/node/timing"
)

// setup has what outlives a member's process: its files and its addresses.
type setup struct {
	cfg server.Config
	// known are the RPC addresses of other members. They are fixed, so that discovery is not measured.
	known []string
	// registry has the metrics since the last start.
	registry *prometheus.Registry
}

// newSetup creates a setup in its own folder.
func newSetup(b *testing.B, name string, keyring *seal.Keyring, timing timing.Timing) *setup {
	return &setup{cfg: server.Config{
		Settings: server.Settings{
			DataDir: filepath.Join(b.TempDir(), name), Listen: "127.0.0.1:0", RaftListen: "127.0.0.1:0", GossipListen: "127.0.0.1:0",
			Settings: node.Settings{Name: name, SnapshotThreshold: 16384, TrailingLogs: 32768}, // the defaults of "keyquorum serve"
		},
		Node: node.Config{Keyring: keyring, Timing: timing, Logger: slog.New(slog.DiscardHandler)},
	}}
}

// member is a running node.
type member struct {
	*server.Server
	setup *setup
	end   func() error
}

// start starts a node with the setup's files. Its addresses stay the same after a restart.
func (s *setup) start(b *testing.B) *member {
	b.Helper()
	s.cfg.Conns = new(conns.Set)
	s.registry = prometheus.NewRegistry()
	s.cfg.Node.Discovery, s.cfg.Node.Registry = fixed(s.known), s.registry
	ctx, cancel := context.WithCancel(context.WithoutCancel(b.Context()))
	done := make(chan error, 1)
	var m *server.Server
	var err error
	// The labels show in a profile what each member used: go tool pprof -tags.
	pprof.Do(ctx, pprof.Labels("member", s.cfg.Name), func(ctx context.Context) {
		if m, err = server.Open(s.cfg); err == nil {
			go func() { done <- m.Run(ctx) }()
		}
	})
	if err != nil {
		cancel()
		b.Fatal(err)
	}
	s.cfg.Listen, s.cfg.RaftListen = m.RPCAddress, m.RaftAddress
	return &member{Server: m, setup: s, end: func() error {
		cancel()
		return <-done
	}}
}

// fixed is a discovery with fixed addresses.
type fixed []string

func (f fixed) Peers() []string                 { return f }
func (fixed) RaftAddress(string) (string, bool) { return "", false }
func (fixed) Changed() <-chan struct{}          { return nil }
