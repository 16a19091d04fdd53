//go:build linux

package compare

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/internal/certs"
	"github.com/keyquorum/keyquorum/internal/identity"
	"github.com/keyquorum/keyquorum/internal/testkit"
	"github.com/keyquorum/keyquorum/test/e2e"
	"github.com/keyquorum/keyquorum/test/internal/process"
)

// background is the context of all calls. rueidis is faster with one that cannot be cancelled.
var background = context.Background()

// site has the servers of one mode, and the sessions that Keyquorum and Redis both know.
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

	sessions []session
	// issued counts the sessions in the cluster, with those that the rows for Issue have left.
	issued atomic.Int64
	// empty has the resident memory of each node before the first session.
	empty []float64
}

// session has a token for each side, with the same header and claims.
type session struct{ user, ours, peers string }

func newSite(t *testing.T, m mode) *site {
	t.Helper()
	s := &site{t: t, mode: m}
	if m {
		s.cluster = e2e.New(t, 3)
		s.caller = s.cluster.CA().Client(t, "service", identity.Issuer, identity.Verifier)
		s.server = s.cluster.CA().Node(t, "peer", "127.0.0.1")
	} else {
		s.cluster = e2e.NewInsecure(t, 3)
	}
	s.cluster.Found()
	for _, n := range s.cluster.Nodes {
		s.empty = append(s.empty, resident(t, n.PID()))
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

// names returns the user and the id of the session with a number. Each user has two sessions.
func names(n int64) (user, id string) {
	return fmt.Sprintf("user-%08d", n/2), [...]string{"laptop", "phone"}[n%2]
}

// issue begins a new session.
func (s *site) issue() (user, token string, err error) {
	user, id := names(s.issued.Add(1))
	issued, err := s.issuer.Issue(background, user, nil, client.InSession(id))
	if err == nil && (issued.Session != id || issued.Reveal() == "") {
		err = fmt.Errorf("%w: Issue returned no token for the session %s", errWrong, id)
	}
	return user, issued.Reveal(), err
}

// grow returns n sessions, and begins those that are missing.
func (s *site) grow(n int) []session {
	added := make([]session, max(0, n-len(s.sessions)))
	_, err := load{512, len(added), unlimited}.run(call(func(i int) (err error) {
		a := &added[i]
		if a.user, a.ours, err = s.issue(); err == nil {
			a.peers, err = s.redis.issueLike(a.ours)
		}
		return err
	}).repeated())
	check(s.t, err)
	s.sessions = append(s.sessions, added...)
	return s.sessions[:n]
}

// spawn runs a peer's server until the end of the test, and returns its process id.
func (s *site) spawn(program string, args ...string) int {
	p := process.Start(s.t, process.Command(testkit.Program(s.t, program), args...))
	s.t.Cleanup(p.Kill) // the members of etcd take seconds to stop one by one
	return p.PID()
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
