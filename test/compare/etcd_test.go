//go:build linux

package compare

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/keyquorum/keyquorum/internal/testkit"
	"github.com/keyquorum/keyquorum/test/e2e"
)

// etcd is a cluster with default settings.
type etcd struct {
	// members has a client of each member alone.
	members []*clientv3.Client
	written atomic.Int64
}

func (s *site) startEtcd() *etcd {
	scheme, secured := "http://", []string(nil)
	if s.mode {
		scheme = "https://"
		for _, port := range []string{"--", "--peer-"} {
			secured = append(secured, port+"cert-file", s.server.Certificate, port+"key-file", s.server.Key,
				port+"trusted-ca-file", s.server.CA, port+"client-cert-auth")
		}
	}
	var members []string
	for i := range 3 {
		members = append(members, fmt.Sprintf("e%d=%s%s", i, scheme, e2e.FreeAddress("127.0.0.1")))
	}
	e := new(etcd)
	for _, member := range members {
		name, peerURL, _ := strings.Cut(member, "=")
		url := scheme + e2e.FreeAddress("127.0.0.1")
		s.spawn("etcd", append([]string{
			"--name", name, "--data-dir", s.t.TempDir(), "--initial-cluster", strings.Join(members, ","),
			"--listen-peer-urls", peerURL, "--initial-advertise-peer-urls", peerURL,
			"--listen-client-urls", url, "--advertise-client-urls", url,
		}, secured...)...)
		c, err := clientv3.New(clientv3.Config{Endpoints: []string{url}, TLS: s.peerTLS(), Logger: zap.NewNop()})
		check(s.t, err)
		s.t.Cleanup(func() { _ = c.Close() })
		e.members = append(e.members, c)
	}
	return e
}

// leader returns the client of the leader; nil unless all members answer and one leads.
func (e *etcd) leader() (leader *clientv3.Client) {
	ctx, cancel := context.WithTimeout(background, 10*time.Second)
	defer cancel()
	for _, c := range e.members {
		status, err := c.Status(ctx, c.Endpoints()[0])
		if err != nil {
			return nil
		}
		if status.Leader == status.Header.GetMemberId() {
			leader = c
		}
	}
	return leader
}

// sessionRecord is as long as a session's key, the key's id and two times.
var sessionRecord = strings.Repeat("x", 32+16+2*8)

// putAtLeader returns a call that stores a session, and neither makes a key nor signs a token. It takes turns among a
// number of sessions; if that is unlimited, each is new.
func (s *site) putAtLeader(sessions int) call {
	e := s.etcd()
	var leader *clientv3.Client
	testkit.Await(s.t, "a leader of etcd", func() bool {
		leader = e.leader()
		return leader != nil
	})
	return func(int) error {
		n := int(e.written.Add(1)) % sessions
		_, err := leader.Put(background, userOf(n)+[...]string{"/laptop", "/phone"}[n%2], sessionRecord)
		return err
	}
}
