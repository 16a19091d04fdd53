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
	"github.com/keyquorum/keyquorum/internal/problem"
	"github.com/keyquorum/keyquorum/internal/seal"
	"github.com/keyquorum/keyquorum/node/keyring"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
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
	found atomic.Pointer[findings]
}

// findings are the result of one check.
type findings struct {
	problems []*v1.Problem
	// newKeyring and newCerts are set if the next start gets valid ones by other settings, so that it does not need those in use.
	newKeyring, newCerts bool
}

func (n *nextStart) last() *findings { return cmp.Or(n.found.Load(), &findings{}) }

func (n *nextStart) StartProblems(keyring, certificates []*v1.Problem) []*v1.Problem {
	found := n.last()
	for _, p := range keyring {
		p.BlocksStart = !found.newKeyring
	}
	for _, p := range certificates {
		p.BlocksStart = !found.newCerts
	}
	return slices.Concat(keyring, certificates, found.problems)
}

func (s *Server) keepChecking(ctx context.Context) {
	for range pace.Every(ctx, checkInterval) {
		s.CheckNextStart(ctx)
	}
}

// CheckNextStart checks the data directory and the settings now, as Run does at intervals. What would stop the next start is in the
// node's status from then on, and is logged once.
func (s *Server) CheckNextStart(ctx context.Context) {
	s.next.mu.Lock()
	defer s.next.mu.Unlock()
	found, err := s.checkSettings(ctx)
	if err != nil {
		found.problems = problem.SettingsUnusable.Each("the settings file has changed, and a start would not work: " + err.Error())
	}
	if err := s.dir.Recheck(); err != nil {
		found.problems = append(found.problems, problem.DataUnusable.New(err.Error()))
	}
	if ctx.Err() != nil {
		return
	}
	for _, p := range found.problems {
		if !slices.ContainsFunc(s.next.last().problems, func(known *v1.Problem) bool { return known.GetMessage() == p.GetMessage() }) {
			s.next.log.ErrorContext(ctx, "do not restart this node: it may not start again", "error", p.GetMessage())
		}
	}
	s.next.found.Store(&found)
}

// checkSettings checks what the settings name, where that differs from this start.
func (s *Server) checkSettings(ctx context.Context) (findings, error) {
	if s.next.source == nil {
		return findings{}, nil
	}
	next, ring, err := s.next.source.Next(ctx)
	if err != nil {
		return findings{}, err
	}
	was := s.next.running
	newCerts := next.files() != was.files() || next.Name != was.Name || !slices.Equal(next.hosts(), was.hosts())
	err = errors.Join(s.checkKeyring(ring), checkGroup(next, was), checkDataDir(next, was), checkAddresses(ctx, next, was))
	if err == nil && newCerts {
		err = checkCertificate(next)
	}
	return findings{newKeyring: err == nil && ring != nil, newCerts: err == nil && newCerts}, err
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
