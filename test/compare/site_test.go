//go:build linux

package compare

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/internal/certs"
	"github.com/keyquorum/keyquorum/internal/identity"
	"github.com/keyquorum/keyquorum/internal/testkit"
	"github.com/keyquorum/keyquorum/test/e2e"
	"github.com/keyquorum/keyquorum/test/internal/process"
)

// background is the context of all calls. rueidis is faster with one that cannot be cancelled.
var background = context.Background()

// site has the servers of one stage, and the sessions that Keyquorum and Redis both know.
type site struct {
	t    *testing.T
	mode mode
	// row is the name of the row that is being measured.
	row string

	cluster *e2e.Cluster
	// caller and server are the certificates of all clients, and of the peers' servers; empty without TLS.
	caller, server certs.Files
	issuer         *client.Client
	redis          *redis
	etcd           func() *etcd
	// processes has the ids of the processes whose processor time is measured, by what they are.
	processes map[string][]int

	sessions []session
	// issued counts the sessions in the cluster, with those that the rows for Issue have left.
	issued atomic.Int64
	// empty has the resident memory of each node before the first session.
	empty []float64
}

// session has an access token for each side, with the same header and claims, and Keyquorum's refresh token.
type session struct{ user, id, ours, peers, refresh string }

func newSite(t *testing.T, m mode) *site {
	t.Helper()
	s := &site{t: t, mode: m, processes: map[string][]int{"callers": {os.Getpid()}}}
	if m {
		s.cluster = e2e.New(t, 3)
		s.caller = s.cluster.CA().Client(t, "service", identity.Issuer, identity.Verifier, identity.Revoker)
		s.server = s.cluster.CA().Node(t, "peer", "127.0.0.1")
	} else {
		s.cluster = e2e.NewInsecure(t, 3)
	}
	s.cluster.Found()
	leader := s.cluster.Leader()
	for _, n := range s.cluster.Nodes {
		testkit.Eventually(t, func() error { // a node gets its journal when the cluster has raised its format
			_, err := os.Stat(filepath.Join(n.Dir, "raft.db.journal"))
			return err
		})
		s.empty = append(s.empty, resident(t, n.PID()))
		role := "followers"
		if n == leader {
			role = "leader"
		}
		s.processes[role] = append(s.processes[role], n.PID())
	}
	s.issuer, s.redis, s.etcd = s.newClient(), s.startRedis(), sync.OnceValue(s.startEtcd)
	return s
}

// newClient returns a client with default settings and an empty cache.
func (s *site) newClient() *client.Client {
	kq, err := client.New(client.Config{Addrs: s.cluster.Addrs(), CAFile: s.caller.CA, CertFile: s.caller.Certificate, KeyFile: s.caller.Key})
	check(s.t, err)
	s.t.Cleanup(kq.Close)
	return kq
}

// peerTLS returns the configuration for the peers' clients; nil without TLS.
func (s *site) peerTLS() *tls.Config {
	if !s.mode {
		return nil
	}
	pair, err := tls.LoadX509KeyPair(s.caller.Certificate, s.caller.Key)
	check(s.t, err)
	ca, err := os.ReadFile(s.caller.CA)
	check(s.t, err)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca)
	return &tls.Config{Certificates: []tls.Certificate{pair}, RootCAs: roots, MinVersion: tls.VersionTLS13}
}

// userOf returns the user of the session with a number. Each user has two sessions.
func userOf(n int) string { return fmt.Sprintf("user-%08d", n/2) }

// logIn begins a new session with a refresh token. A ttl of 0 is the cluster's default.
func (s *site) logIn(ttl time.Duration) (session, error) {
	user := userOf(int(s.issued.Add(1)))
	issued, err := s.issuer.Issue(background, user, nil, client.WithRefresh(0, 0), client.WithTTL(ttl))
	if err == nil && (issued.Session == "" || issued.Reveal() == "" || issued.RevealRefresh() == "") {
		err = fmt.Errorf("%w: Issue returned no session with two tokens for %s", errWrong, user)
	}
	return session{user: user, id: issued.Session, ours: issued.Reveal(), refresh: issued.RevealRefresh()}, err
}

// grow returns n sessions, and begins those that are missing.
func (s *site) grow(n int) []session {
	added := make([]session, max(0, n-len(s.sessions)))
	s.prepare(512, len(added), func(i int) (err error) {
		a := &added[i]
		if *a, err = s.logIn(0); err == nil {
			a.peers, err = s.redis.issueLike(a.ours)
		}
		return err
	})
	s.sessions = append(s.sessions, added...)
	return s.sessions[:n]
}

// spawn runs a peer's server until the end of the stage, and returns its process id.
func (s *site) spawn(program string, args ...string) int {
	return s.start(program, process.Command(testkit.Program(s.t, program), args...)).PID()
}

// start runs a command until the end of the stage, and counts its processor time under a name.
func (s *site) start(name string, cmd *exec.Cmd) *process.Process {
	p := process.Start(s.t, cmd)
	s.t.Cleanup(p.Kill) // the members of etcd take seconds to stop one by one
	s.processes[name] = append(s.processes[name], p.PID())
	return p
}

// procField returns a value from a file of /proc that has lines of the form "name: value"; empty if there is none.
func procField(t *testing.T, file, name string) string {
	t.Helper()
	text, err := os.ReadFile(file)
	check(t, err)
	for line := range strings.Lines(string(text)) {
		if key, value, _ := strings.Cut(line, ":"); strings.TrimSpace(key) == name {
			return strings.TrimSpace(value)
		}
	}
	return ""
}

// resident returns a process's resident memory in bytes.
func resident(t *testing.T, pid int) (bytes float64) {
	t.Helper()
	_, err := fmt.Sscanf(procField(t, fmt.Sprintf("/proc/%d/status", pid), "VmRSS"), "%f kB", &bytes)
	check(t, err)
	return bytes * 1024
}
