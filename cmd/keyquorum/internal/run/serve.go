// Package run has the commands that run nodes in this process, and the one that puts load on them.
package run

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/internal/certs"
	"github.com/keyquorum/keyquorum/internal/gcpolicy"
	"github.com/keyquorum/keyquorum/internal/identity"
	"github.com/keyquorum/keyquorum/internal/pace"
	"github.com/keyquorum/keyquorum/internal/plainfile"
	"github.com/keyquorum/keyquorum/internal/seal"
	"github.com/keyquorum/keyquorum/internal/server"
	"github.com/keyquorum/keyquorum/node"
	"github.com/keyquorum/keyquorum/node/timing"
)

// Serve runs one member of a cluster. It never founds one. Most of its flags are the fields of server.Settings and node.Settings.
type Serve struct {
	Keyring string `placeholder:"KEYRING" help:"The file with the cluster's master keyring. Write env:NAME to read it from a variable, or 'command:PROGRAM ARG ...' to get it from a program such as a secret manager. Required."`

	server.Settings

	Timing   string `oneof:"lan,wan" default:"lan" placeholder:"lan" help:"How far apart the voters are: lan (round trips up to 50 ms) or wan (longer). Use the same value on every node."`
	LogLevel string `oneof:"debug,info,warn,error" default:"info" placeholder:"info" help:"The lowest level to log: debug, info, warn or error."`
	Insecure bool   `help:"Start without TLS and access control: whoever reaches a port of this node can issue tokens for anybody, and change the cluster."`
	cli.Format

	LogFormat string `hidden:"" oneof:"text,json" help:"Deprecated: use --json."`
}

// Check returns all that is missing or contradicts itself.
func (c *Serve) Check() (faults []string) {
	fault := func(flag, what string) { faults = append(faults, "--"+flag+": "+what) }
	if c.Name == "" {
		c.Name, _ = os.Hostname()
	}
	if c.Name == "" {
		fault("name", "required, because this machine has no host name")
	} else if err := identity.CheckName(c.Name); err != nil {
		fault("name", err.Error())
	}
	if err := identity.CheckName(c.Region); c.Region != "" && err != nil {
		fault("region", err.Error())
	}
	if c.DataDir == "" {
		fault("data-dir", "required: the directory for this node's log and its identity")
	}
	if c.Keyring == "" {
		fault("keyring", `required: the cluster's master keyring; "keyquorum keyring init FILE" creates one`)
	}
	for _, l := range [][2]string{{"listen", c.Listen}, {"raft-listen", c.RaftListen}, {"gossip-listen", c.GossipListen}} {
		host, _, err := net.SplitHostPort(l[1])
		ip, notIP := netip.ParseAddr(host)
		if c.Advertise == "" && err == nil && (host == "" || notIP == nil && ip.IsUnspecified()) {
			fault(l[0], l[1]+" is not an address that other members can reach: set --advertise to the host at which they reach this node")
		}
	}
	return append(faults, c.checkTLS()...)
}

// checkTLS returns an error unless there are all three files, or none and --insecure.
func (c *Serve) checkTLS() []string {
	var missing []string
	for _, f := range [][2]string{{"--tls-cert", c.TLSCert}, {"--tls-key", c.TLSKey}, {"--tls-ca", c.TLSCA}} {
		if f[1] == "" {
			missing = append(missing, f[0])
		}
	}
	switch {
	case c.Insecure && len(missing) < 3:
		return []string{"--insecure: cannot be used together with --tls-cert, --tls-key or --tls-ca"}
	case !c.Insecure && len(missing) > 0:
		return []string{strings.Join(missing, ", ") + `: required. "keyquorum setup" creates certificates. --insecure starts without TLS and access control: whoever reaches a port of this node can then issue tokens for anybody`}
	}
	return nil
}

func (c *Serve) Run(ctx context.Context, s *cli.Session) error {
	log := c.Logger(s.Err)
	defer gcpolicy.Start(log)()
	m, err := c.Open(ctx, s, log)
	if err != nil {
		return err
	}
	return Server(ctx, s, m, log)
}

// EndsWithTerminal is part of cli.Service.
func (*Serve) EndsWithTerminal() bool { return false }

// Open opens the node's files and sockets. Server must follow.
func (c *Serve) Open(ctx context.Context, s *cli.Session, log *slog.Logger) (*server.Server, error) {
	if err := cmp.Or(plainfile.CheckNotService(c.Keyring), plainfile.CheckNotService(c.TLSKey)); err != nil {
		return nil, err
	}
	store, err := cli.OpenKeyring("--keyring", c.Keyring)
	if err != nil {
		return nil, err
	}
	for flag, n := range map[string]uint64{"snapshot-threshold": c.SnapshotThreshold, "trailing-logs": c.TrailingLogs} {
		if n == 0 {
			s.Warnf("--%s: 0 selects the Raft library's default: the smallest number is 1", flag)
		}
	}
	if !c.Insecure && c.ProbeListen == "" {
		s.Ignored("with TLS, except at --probe-listen", "allow-host")
	}
	keyring, err := retry(ctx, log, "the provider of the master keyring", isUnavailable,
		func() (*seal.Keyring, error) { return store.Load(ctx) })
	if err != nil {
		return nil, err
	}
	if err := c.resolveDataDir(s); err != nil {
		return nil, err
	}
	config := server.Config{Settings: c.Settings, Source: settingsFile{s, c}, Node: node.Config{
		Version: s.Version, Keyring: keyring, KeyringProvider: store, MaxConns: maxConns(log),
		Timing: map[string]timing.Timing{"lan": timing.LAN(), "wan": timing.WAN()}[c.Timing], Logger: log,
	}}
	m, err := retry(ctx, log, "DNS, to look up an address to listen at", isDNS,
		func() (*server.Server, error) {
			config.Node.Registry = processRegistry() // a failed attempt leaves its metrics behind
			return server.Open(config)
		})
	if errors.Is(err, certs.ErrClock) {
		return nil, fmt.Errorf("%w, which shows %s: correct the clock. If it is right, the node needs new certificates: "+
			"see docs/runbooks/node-does-not-start.md", err, cli.Time(time.Now()))
	} else if err != nil {
		return nil, err
	}
	c.introduce(log, m, s.Version)
	return m, nil
}

// resolveDataDir makes the data directory absolute. A relative one without a node gets a warning: a first start cannot
// be told from a restart in the wrong working directory.
func (c *Serve) resolveDataDir(s *cli.Session) error {
	if filepath.IsAbs(c.DataDir) {
		return nil
	}
	abs, err := filepath.Abs(c.DataDir)
	if err != nil {
		return fmt.Errorf("--data-dir: %w: write an absolute path", err)
	}
	if !cli.HasNode(abs) {
		s.Warnf(`--data-dir: creating a new node in %s. If this node has run from another working directory, `+
			`do not run "keyquorum init": restart it with the absolute path of its data`, abs)
	}
	c.DataDir = abs
	return nil
}

// Logger returns the log that the flags ask for.
func (c *Serve) Logger(out *cli.Printer) *slog.Logger {
	options := &slog.HandlerOptions{Level: map[string]slog.Level{
		"debug": slog.LevelDebug, "info": slog.LevelInfo, "warn": slog.LevelWarn, "error": slog.LevelError,
	}[c.LogLevel]}
	if c.JSON || c.LogFormat == "json" {
		return slog.New(slog.NewJSONHandler(out, options))
	}
	return slog.New(slog.NewTextHandler(out, options))
}

// retry calls try again after temporary errors, as other machines can start later than this one. It logs what the node waits for.
func retry[T any](ctx context.Context, log *slog.Logger, what string, temporary func(error) bool, try func() (T, error)) (T, error) {
	logged := ""
	for pause := time.Second; ; pause = min(2*pause, 15*time.Second) {
		got, err := try()
		if err == nil || !temporary(err) || ctx.Err() != nil {
			return got, err
		}
		if err.Error() != logged {
			logged = err.Error()
			log.Warn("cannot start yet, will retry", "waiting_for", what, "error", err)
		}
		if !pace.Sleep(ctx, pause) {
			return got, err
		}
	}
}

func isUnavailable(err error) bool { return errors.Is(err, seal.ErrUnavailable) }

func isDNS(err error) bool { return errors.As(err, new(*net.DNSError)) }

// maxConns returns how many connections of callers the limit on open files allows; 0 for the node's default.
func maxConns(log *slog.Logger) int {
	const (
		own    = 64   // files for other things: stores, listeners, the node's own connections to others
		plenty = 4096 // enough files for the node's default
	)
	files, known := fileLimit()
	if !known || files >= plenty {
		return 0
	}
	conns := max(16, (int(files)-own)*4/5) // the Raft port accepts a quarter as many
	log.Warn("the limit on open files is low, so this node accepts fewer connections: raise it (ulimit -n, LimitNOFILE=)", "files", files, "connections", conns)
	return conns
}

// introduce logs the node's name, version and addresses in one line.
func (c *Serve) introduce(log *slog.Logger, m *server.Server, version string) {
	log.Info("keyquorum starts", "name", m.Name(), "id", m.ID(), "version", version,
		"rpc", bound(c.Listen, m.RPCAddress), "raft", bound(c.RaftListen, m.RaftAddress), "gossip", m.GossipAddress,
		"data_dir", c.DataDir, "probes", m.ProbeAddress, "advertise", c.Advertise, "join", strings.Join(c.Join, ","))
	if c.Insecure {
		log.Warn("insecure: whoever reaches a port of this node can issue tokens for anybody")
	}
}

// bound returns the listener's address: the host is that of the flag, and the port is the real one, which the flag may leave open.
func bound(listen, reached string) string {
	host, _, _ := net.SplitHostPort(listen)
	_, port, _ := net.SplitHostPort(reached)
	return net.JoinHostPort(host, port)
}

// processRegistry returns a registry with the standard metrics of a Go process.
func processRegistry() *prometheus.Registry {
	r := prometheus.NewRegistry()
	r.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	return r
}
