package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/keyquorum/keyquorum/internal/auditfile"
	"github.com/keyquorum/keyquorum/internal/certs"
	"github.com/keyquorum/keyquorum/internal/pace"
	"github.com/keyquorum/keyquorum/internal/seal"
	"github.com/keyquorum/keyquorum/node"
	"github.com/keyquorum/keyquorum/node/keyring"
)

// checkInterval is how often a server checks whether it would start again.
const checkInterval = 10 * time.Second

// Source is where a server's settings come from.
type Source interface {
	// Next returns the settings that a start would get now, or why it would get none. The keyring is nil unless the settings name
	// another one than at this start.
	Next(ctx context.Context) (Settings, *seal.Keyring, error)
}

// nextStart implements node.Machine. The keyring and the certificates that are in use have their own reloads.
type nextStart struct {
	source  Source
	running Settings
	log     *slog.Logger

	mu    sync.Mutex // held during a check
	found atomic.Pointer[node.NextStart]
}

func (n *nextStart) NextStart() node.NextStart { return *cmp.Or(n.found.Load(), &node.NextStart{}) }

func (s *Server) keepChecking(ctx context.Context) {
	for range pace.Every(ctx, checkInterval) {
		s.CheckNextStart(ctx)
	}
}

// CheckNextStart checks the data directory and the settings now, as Run does at intervals. What would stop the next start is in the
// node's status from then on, and is logged once. It returns when ctx ends, even if a disk hangs, because the node must then exit.
func (s *Server) CheckNextStart(ctx context.Context) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		s.checkMachine(ctx)
	}()
	select {
	case <-done:
	case <-ctx.Done():
	}
}

func (s *Server) checkMachine(ctx context.Context) {
	s.next.mu.Lock()
	defer s.next.mu.Unlock()
	found, before := s.checkSettings(ctx), s.next.NextStart()
	found.Data = s.dir.Recheck()
	if ctx.Err() != nil {
		return
	}
	if err := errors.Join(found.Settings, found.Data); err != nil && err.Error() != fmt.Sprint(errors.Join(before.Settings, before.Data)) {
		s.next.log.ErrorContext(ctx, "do not restart this node: it may not start again", "error", err)
	}
	s.next.found.Store(&found)
}

// checkSettings checks what the settings name, where that differs from this start.
func (s *Server) checkSettings(ctx context.Context) node.NextStart {
	if s.next.source == nil {
		return node.NextStart{}
	}
	next, ring, err := s.next.source.Next(ctx)
	if err != nil {
		return node.NextStart{Settings: err}
	}
	was := s.next.running
	newCerts := next.files() != was.files() || next.Name != was.Name || !slices.Equal(next.hosts(), was.hosts())
	err = errors.Join(s.checkKeyring(ring), checkGroup(next, was), checkDataDir(next, was), checkAddresses(ctx, next, was))
	if err == nil && newCerts {
		err = checkCertificate(next)
	}
	return node.NextStart{Settings: err, NewKeyring: err == nil && ring != nil, NewCerts: err == nil && newCerts}
}

// checkKeyring returns an error if ring is neither nil nor the cluster's.
func (s *Server) checkKeyring(ring *seal.Keyring) error {
	if view := s.View(); ring != nil && view.Founded() {
		if err := (&keyring.Keyring{Keyring: ring, View: s.View}).Check(view); err != nil {
			return fmt.Errorf("keyring: %w", err)
		}
	}
	return nil
}

func checkGroup(next, was Settings) (err error) {
	if next.AuditGroup != was.AuditGroup && next.AuditGroup != "" {
		_, err = auditfile.GroupID(next.AuditGroup)
	}
	return err
}

// checkDataDir refuses any other folder: a start would create a new node there, or use a copy that is out of date.
func checkDataDir(next, was Settings) error {
	if next.DataDir == was.DataDir || sameFolder(next.DataDir, was.DataDir) {
		return nil
	}
	return fmt.Errorf("data-dir: the node does not run from %s: correct it, or stop the node and then move %s there", next.DataDir, was.DataDir)
}

func sameFolder(a, b string) bool {
	one, err := os.Stat(a)
	other, otherErr := os.Stat(b)
	return err == nil && otherErr == nil && os.SameFile(one, other)
}

func (s Settings) addresses() []string {
	return []string{s.Listen, s.RaftListen, s.GossipListen, s.ProbeListen}
}

// checkAddresses returns an error for a new address that is not one of this machine. Its port may be in use by this very node.
func checkAddresses(ctx context.Context, next, was Settings) error {
	for _, address := range next.addresses() {
		host, _, err := net.SplitHostPort(address)
		if err != nil || slices.Contains(was.addresses(), address) {
			continue
		}
		socket, err := new(net.ListenConfig).ListenPacket(ctx, "udp", net.JoinHostPort(host, "0"))
		if err == nil {
			_ = socket.Close()
		} else if errors.Is(err, syscall.EADDRNOTAVAIL) {
			return fmt.Errorf("this machine does not have the address %s: correct it", address)
		}
	}
	return nil
}

func (s Settings) files() certs.Files {
	return certs.Files{Certificate: s.TLSCert, Key: s.TLSKey, CA: s.TLSCA}
}

func checkCertificate(next Settings) error {
	if next.TLSCert == "" {
		return nil
	}
	source, err := certs.Open(next.files(), certs.Options{})
	if err != nil {
		return err
	}
	return source.CheckNode(next.Name, next.hosts()...)
}

// hosts returns the hosts at which other members reach the node, as far as that is known without listening.
func (s Settings) hosts() (hosts []string) {
	if s.Advertise != "" {
		return []string{s.Advertise}
	}
	for _, address := range []string{s.Listen, s.RaftListen} {
		if host, _, _ := net.SplitHostPort(address); net.ParseIP(host) != nil {
			hosts = append(hosts, host)
		}
	}
	return hosts
}
