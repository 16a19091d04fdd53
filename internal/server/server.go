// Package server runs a node on a real disk and real sockets. It opens the data directory, the stores in it, the
// listeners and gossip, and builds a node on them.
package server

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"github.com/keyquorum/keyquorum/internal/auditfile"
	"github.com/keyquorum/keyquorum/internal/certs"
	"github.com/keyquorum/keyquorum/internal/compat/migrate"
	"github.com/keyquorum/keyquorum/internal/conns"
	"github.com/keyquorum/keyquorum/internal/datadir"
	"github.com/keyquorum/keyquorum/internal/gossip"
	"github.com/keyquorum/keyquorum/internal/refusal"
	"github.com/keyquorum/keyquorum/internal/seal"
	"github.com/keyquorum/keyquorum/node"
	"github.com/keyquorum/keyquorum/node/consensus"
	"github.com/keyquorum/keyquorum/node/consensus/raftstore"
)

// Settings are the options that an operator can set. node.Settings explains the tags.
type Settings struct {
	DataDir string `placeholder:"DIR" help:"Directory for this node's log and its identity; created if it is missing. Required."`

	TLSCert string `name:"tls-cert" placeholder:"FILE" help:"This node's certificate, with its chain, in PEM; its URI is keyquorum://node/NAME. Required, unless --insecure."`
	TLSKey  string `name:"tls-key" placeholder:"FILE" help:"The certificate's private key. Required, unless --insecure."`
	TLSCA   string `name:"tls-ca" placeholder:"FILE" help:"The CAs that sign the certificates of members and clients. Required, unless --insecure."`

	Listen       string `form:"hostport" default:"127.0.0.1:7400" placeholder:"HOST:PORT" help:"Address for requests."`
	RaftListen   string `form:"hostport" default:"127.0.0.1:7401" placeholder:"HOST:PORT" help:"Address for other members' Raft messages."`
	GossipListen string `form:"hostport" default:"127.0.0.1:7402" placeholder:"HOST:PORT" help:"Address for gossip, over TCP and UDP."`
	ProbeListen  string `form:"hostport" placeholder:"HOST:PORT" help:"Address for /livez, /readyz and /metrics. Default: same as for requests."`
	// Advertise is required if one of the addresses is that of all interfaces.
	Advertise string   `form:"host" placeholder:"HOST" help:"Host at which the other members reach this node. Default: the addresses that it listens at."`
	Join      []string `form:"hostport" placeholder:"HOST:PORT" help:"Gossip addresses of other members, comma-separated. Names are looked up again at each attempt."`

	AuditMaxSize int64 `form:"bytes" min:"64KiB" default:"64MiB" help:"Size at which a new audit file is started."`
	AuditKeep    int   `placeholder:"0" help:"Number of audit files to keep; the oldest are deleted. Default: 0, which keeps all."`

	AuditKeepSize int64         `form:"bytes" min:"64KiB" placeholder:"SIZE" help:"Total size of the audit files to keep, such as 4GiB; the oldest are deleted. Default: no limit."`
	AuditKeepAge  time.Duration `min:"1s" placeholder:"DURATION" help:"How long to keep audit records, such as 90d. Default: no limit."`

	AuditGroup string `placeholder:"GROUP" help:"Name or number of a group that may read the audit files, such as that of a log shipper. The node's user must be in it. Default: none."`

	node.Settings
}

// Config configures a Server.
type Config struct {
	Settings
	// Node is passed to the node. Keyring and Logger are required, and fields with defaults are optional. Open fills in
	// the settings, identity, stores, listeners, addresses and certificates.
	Node node.Config
	// Conns gets all connections of the member except gossip, if it is not nil. Closing it cuts the member off, as if its process was
	// killed.
	Conns *conns.Set
	// Source has the settings of the next start; nil if they cannot change.
	Source Source
}

// Server is a node with its disk and its sockets.
type Server struct {
	*node.Node
	// RPCAddress, RaftAddress and GossipAddress are where other members reach it.
	RPCAddress, RaftAddress, GossipAddress string
	// ProbeAddress is where its probes are served; empty if RPCAddress is.
	ProbeAddress string
	// Certs has the certificates; nil without TLS.
	Certs *certs.Source

	gossip *gossip.Gossip
	dir    *datadir.Dir
	store  *datadir.Store
	next   nextStart
	// release undoes what Open did, in reverse order.
	release []func() error
}

// Open opens the data directory and the sockets, and builds the node on them. Run must follow. If Open fails, it closes all that it
// opened.
func Open(cfg Config) (s *Server, err error) {
	s = &Server{}
	defer func() {
		if err != nil {
			err = errors.Join(err, s.close())
		}
	}()
	n := &cfg.Node
	s.next.source, s.next.running, s.next.log = cfg.Source, cfg.Settings, n.Logger
	n.Settings, n.Machine = cfg.Settings.Settings, &s.next
	n.AllowHost = slices.Concat(cfg.AllowHost, []string{cfg.Listen, cfg.ProbeListen})
	if n.Mono == nil {
		n.Mono = monotonic()
	}
	n.Registry = cmp.Or(n.Registry, prometheus.NewRegistry())
	n.Refused = refusal.New(n.Logger, n.Registry)
	for _, open := range []func(*Config) error{s.openCerts, s.openDisk, s.listen, s.checkCerts, s.openGossip} {
		if err := open(&cfg); err != nil {
			return s, err
		}
	}
	if s.Node, err = node.New(*n); errors.Is(err, raftstore.ErrDamaged) {
		err = fmt.Errorf("data directory %s: %w", cfg.DataDir, err)
	}
	return s, err
}

// onClose registers a function that undoes a step of Open.
func (s *Server) onClose(undo func() error) { s.release = append(s.release, undo) }

func (s *Server) close() error {
	var faults []error
	for _, v := range slices.Backward(s.release) {
		faults = append(faults, v())
	}
	s.release = nil
	return errors.Join(faults...)
}

func (s *Server) openCerts(cfg *Config) (err error) {
	if cfg.TLSCert != "" {
		s.Certs, err = certs.Open(cfg.files(), certs.Options{Logger: cfg.Node.Logger})
	}
	cfg.Node.Certs = s.Certs
	return err
}

// openDisk opens the data directory, Raft's stores and the audit files. It checks the keyring before it reads or writes anything else.
func (s *Server) openDisk(cfg *Config) error {
	n := &cfg.Node
	if err := migrate.Check(cfg.DataDir); err != nil {
		return err
	}
	dir, err := datadir.Open(cfg.DataDir, datadir.Options{Logger: n.Logger})
	if err != nil {
		return err
	}
	s.onClose(dir.Close)
	if err := dir.CheckKeyring(n.Keyring); err != nil {
		return err
	}
	halted := make(chan error, 1)
	store, err := dir.OpenStore(datadir.StoreOptions{OnHang: func(err error) { halted <- err }, Logger: n.Logger, Registerer: n.Registry})
	if err != nil {
		return err
	}
	s.onClose(store.Close)
	s.store = store
	if n.Snapshots, err = dir.Snapshots(consensus.Logger(n.Logger)); err != nil {
		return err
	}
	audit, err := auditfile.Open(dir.Audit(), auditfile.Options{
		MaxSize: cfg.AuditMaxSize, Keep: cfg.AuditKeep, KeepSize: cfg.AuditKeepSize, KeepAge: cfg.AuditKeepAge,
		Group: cfg.AuditGroup, Logger: n.Logger,
	})
	if err != nil {
		return err
	}
	n.Logs = store.Cached()
	n.ID, n.Stable, n.Audit, n.Disk, n.Halted = dir.ID(), store, audit, dir, halted
	s.dir = dir
	n.SaveKeyring = func(k *seal.Keyring) error { return dir.NoteKeyring(k) }
	return nil
}

func (s *Server) listen(cfg *Config) (err error) {
	n := &cfg.Node
	if n.RPCListener, n.RPCAddress, err = s.open("requests", cfg.Listen, cfg.Advertise); err != nil {
		return err
	}
	if n.RaftListener, n.RaftAddress, err = s.open("raft", cfg.RaftListen, cfg.Advertise); err != nil {
		return err
	}
	if cfg.ProbeListen != "" {
		if n.ProbeListener, err = net.Listen("tcp", cfg.ProbeListen); err != nil {
			return fmt.Errorf("listen for probes: %w", err)
		}
		s.onClose(ignoreClosed(n.ProbeListener))
		s.ProbeAddress = n.ProbeListener.Addr().String()
	}
	if cfg.Conns != nil {
		n.RPCListener, n.RaftListener = cfg.Conns.Listener(n.RPCListener), cfg.Conns.Listener(n.RaftListener)
		n.Dial = cfg.Conns.Dialer(new(net.Dialer).DialContext)
	}
	s.RPCAddress, s.RaftAddress = n.RPCAddress, n.RaftAddress
	return nil
}

// checkCerts returns an error if the other members would not accept the certificate.
func (s *Server) checkCerts(cfg *Config) error {
	if s.Certs == nil {
		return nil
	}
	var hosts []string
	for _, address := range []string{s.RPCAddress, s.RaftAddress} {
		host, _, err := net.SplitHostPort(address)
		if err != nil {
			return err
		}
		hosts = append(hosts, host)
	}
	return s.Certs.CheckNode(cfg.Name, hosts...)
}

// open listens, and returns the address at which others reach the listener.
func (s *Server) open(what, listen, advertise string) (net.Listener, string, error) {
	l, err := net.Listen("tcp", listen)
	if err != nil {
		return nil, "", fmt.Errorf("listen for %s: %w", what, err)
	}
	s.onClose(ignoreClosed(l))
	at := l.Addr().(*net.TCPAddr)
	switch {
	case advertise != "":
		return l, net.JoinHostPort(advertise, strconv.Itoa(at.Port)), nil
	case at.IP.IsUnspecified():
		return nil, "", fmt.Errorf("listen for %s: other members cannot reach %s: set the host at which they reach this one with --advertise", what, listen)
	}
	return l, at.String(), nil
}

// ignoreClosed returns a function that closes a listener, which the node may have closed already.
func ignoreClosed(l net.Listener) func() error {
	return func() error {
		if err := l.Close(); !errors.Is(err, net.ErrClosed) {
			return err
		}
		return nil
	}
}

func (s *Server) openGossip(cfg *Config) (err error) {
	n := &cfg.Node
	key := n.Keyring.GossipKey()
	s.gossip, err = gossip.New(gossip.Config{
		Listen: cfg.GossipListen, Advertise: cfg.Advertise, Key: key, Label: GossipLabel(key), Seeds: cfg.Join,
		NodeID: n.ID, RPCAddress: n.RPCAddress, RaftAddress: n.RaftAddress, Logger: n.Logger, Refused: n.Refused,
	})
	if err != nil {
		return err
	}
	s.onClose(s.gossip.Close)
	s.GossipAddress = s.gossip.Addr()
	if n.Discovery == nil {
		n.Discovery = s.gossip
	}
	return nil
}

// GossipLabel tells the clusters in one network apart. Each has its own keyring, and so its own gossip key. The label is sent in
// plaintext.
func GossipLabel(gossipKey []byte) string {
	sum := sha256.Sum256(slices.Concat([]byte("keyquorum gossip label\x00"), gossipKey))
	return "keyquorum " + hex.EncodeToString(sum[:8])
}

// Run works until ctx ends, and then closes all that Open opened. After node.ErrStuck the process must end at once.
func (s *Server) Run(ctx context.Context) error {
	work, stop := context.WithCancel(ctx)
	defer stop()
	var all errgroup.Group
	all.Go(func() error { return s.gossip.Run(work) })
	all.Go(func() error { s.keepChecking(work); return nil })
	if s.Certs != nil {
		all.Go(func() error { return s.Certs.Run(work) })
	}
	err := s.runNode(ctx)
	stop()
	err = errors.Join(err, all.Wait())
	if errors.Is(err, node.ErrStuck) {
		return err
	}
	return errors.Join(err, s.close())
}
