package clienttest

import (
	"cmp"
	"context"
	"errors"
	"net"
	"time"

	"github.com/keyquorum/keyquorum/internal/seal"
	"github.com/keyquorum/keyquorum/internal/server/memnode"
	"github.com/keyquorum/keyquorum/node"
	"github.com/keyquorum/keyquorum/node/timing"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// quick makes elections fast, but leaves a busy machine time to send heartbeats. Its Drain avoids waiting a second for HTTP/2 connections
// to close.
var quick = timing.Timing{Heartbeat: 150 * time.Millisecond, Drain: 100 * time.Millisecond}

// member is a node with what it keeps when it is stopped: identity, addresses and stores.
type member struct {
	memnode.Data
	rpc, raft string
	// rpcListener and raftListener are for the next start.
	rpcListener, raftListener net.Listener
	// holds are idle connections to both ports. The system gives no other listener a port that is in use, so the node
	// finds its ports free after a stop.
	holds []net.Conn

	node *node.Node
	quit func() error
}

// listenAt listens at an address. If that is empty, it takes any free port, and holds it.
func (m *member) listenAt(address string) (net.Listener, string, error) {
	l, err := net.Listen("tcp", cmp.Or(address, "127.0.0.1:0"))
	if err != nil {
		return nil, "", err
	}
	if address == "" {
		err = m.hold(l)
	}
	return l, l.Addr().String(), err
}

func (m *member) hold(l net.Listener) error {
	dialed, err := net.Dial("tcp", l.Addr().String()) //nolint:noctx // it connects to this process
	if err != nil {
		return err
	}
	m.holds = append(m.holds, dialed)
	accepted, err := l.Accept()
	if err == nil {
		m.holds = append(m.holds, accepted)
	}
	return err
}

func (m *member) listen() (err error) {
	if m.rpcListener, m.rpc, err = m.listenAt(m.rpc); err != nil {
		return err
	}
	m.raftListener, m.raft, err = m.listenAt(m.raft)
	return err
}

// close gives up the ports, and closes the listeners that are not in use by a node.
func (m *member) close() error {
	var faults []error
	for _, conn := range m.holds {
		faults = append(faults, conn.Close())
	}
	for _, l := range []net.Listener{m.rpcListener, m.raftListener} {
		if l != nil {
			faults = append(faults, l.Close())
		}
	}
	m.rpcListener, m.raftListener = nil, nil
	return errors.Join(faults...)
}

// start starts the node.
func (m *member) start(keyring *seal.Keyring, clock *memnode.Clock) error {
	n, err := m.Open(node.Config{
		Version: version, RPCListener: m.rpcListener, RaftListener: m.raftListener,
		Keyring: keyring, Timing: quick, Wall: clock.Wall, Mono: clock.Mono,
	})
	m.rpcListener, m.raftListener = nil, nil
	if err == nil {
		m.node, m.quit = n, memnode.Start(n.Run)
	}
	return err
}

func (m *member) running() bool { return m.quit != nil }

// ready reports whether the node is ready and knows the time. Verifying needs only the time that it last knew.
func (m *member) ready(ctx context.Context) bool {
	status, err := m.node.Services.Cluster.Status(ctx, &v1.StatusRequest{})
	return err == nil && status.GetReady() && status.GetClock().GetKnown()
}

// stop stops the node, if it runs.
func (m *member) stop() (err error) {
	if m.running() {
		err, m.quit = m.quit(), nil
	}
	return err
}
