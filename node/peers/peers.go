// Package peers sends requests to the other nodes of the cluster. Each package under node/ makes its own calls, by the generated
// clients; this one knows how to reach a node, and how to ask many at once.
package peers

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/certs"
	"github.com/keyquorum/keyquorum/internal/conns"
	"github.com/keyquorum/keyquorum/internal/dials"
	peerv1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/peer/v1"
	"github.com/keyquorum/keyquorum/rpc/gen/keyquorum/peer/v1/peerv1connect"
)

// Peers reaches the other nodes. Its methods are safe for concurrent use.
type Peers struct {
	// HTTP speaks HTTP/2, over one connection to each node, and more while all its streams are in use.
	HTTP *http.Client
	// Forwarding uses the same connections. It is for requests that come in bursts: they wait for each other's dials.
	Forwarding *http.Client

	scheme  string
	conns   *conns.Set // all of HTTP's, which closes only those that are idle
	address func(id string) (string, bool)
}

// New returns a client that dials by dial, and without TLS if there are no certificates. address returns a member's request
// address, HOST:PORT, by its id.
func New(dial conns.Dial, secure *certs.Source, address func(id string) (string, bool)) *Peers {
	protocols, scheme := new(http.Protocols), "http"
	open := new(conns.Set)
	dial = open.Dialer(dial)
	connect := unsent(dial)
	if secure == nil {
		protocols.SetUnencryptedHTTP2(true)
	} else {
		protocols.SetHTTP2(true)
		scheme, connect = "https", unsent(secure.Dialer(dial, "h2"))
	}
	transport := &http.Transport{
		DialContext:     connect, // by the scheme, one of the two is used
		DialTLSContext:  connect,
		Protocols:       protocols,
		IdleConnTimeout: time.Minute,
		HTTP2: &http.HTTP2Config{
			// A peer that is cut off says nothing: ask whether it is there, so that there is another connection while the
			// state is still fresh.
			SendPingTimeout: time.Second,
			PingTimeout:     1500 * time.Millisecond,
		},
	}
	return &Peers{
		address: address, conns: open, scheme: scheme,
		HTTP: &http.Client{Transport: transport}, Forwarding: &http.Client{Transport: dials.Share(transport)},
	}
}

// Close closes all connections. There are no new ones after it.
func (p *Peers) Close() {
	p.HTTP.CloseIdleConnections()
	p.conns.Close()
}

// Unsent reports whether a request that failed was never sent.
func Unsent(err error) bool {
	_, ok := errors.AsType[*dialError](err)
	return ok
}

// URL returns the address of a member's services.
func (p *Peers) URL(id string) (string, bool) {
	address, ok := p.address(id)
	return p.scheme + "://" + address, ok
}

// URLOf is URL of a member by its record, which may be of an earlier state.
func (p *Peers) URLOf(m fsm.Member) string {
	if url, ok := p.URL(m.ID); ok {
		return url
	}
	return p.scheme + "://" + m.RPCAddress
}

// Membership returns a client of the node at an address, whoever that is.
func (p *Peers) Membership(address string) peerv1connect.MembershipServiceClient {
	return peerv1connect.NewMembershipServiceClient(p.HTTP, p.scheme+"://"+address)
}

// Status asks the node at an address who it is and what it is part of.
func (p *Peers) Status(ctx context.Context, address string) (*peerv1.NodeStatusResponse, error) {
	return p.Membership(address).NodeStatus(ctx, &peerv1.NodeStatusRequest{})
}

// NodeStatus asks a member what it is part of, at the address in its record. It fails if another node answers.
func (p *Peers) NodeStatus(ctx context.Context, m fsm.Member) (*peerv1.NodeStatusResponse, error) {
	url := p.URLOf(m)
	res, err := peerv1connect.NewMembershipServiceClient(p.HTTP, url).NodeStatus(ctx, &peerv1.NodeStatusRequest{})
	if err == nil && res.GetNodeId() != m.ID {
		return nil, fmt.Errorf("%s is node %s, not %s", url, res.GetNodeId(), m.ID)
	}
	return res, err
}

// All asks several nodes at the same time, and returns the answers of those that did not fail.
func All[Node comparable, Res any](ctx context.Context, nodes []Node, ask func(context.Context, Node) (Res, error)) map[Node]Res {
	answers := make(map[Node]Res)
	var mu sync.Mutex
	var asked sync.WaitGroup
	for _, node := range nodes {
		asked.Go(func() {
			if answer, err := ask(ctx, node); err == nil {
				mu.Lock()
				defer mu.Unlock()
				answers[node] = answer
			}
		})
	}
	asked.Wait()
	return answers
}

// dialError is of a request that was never sent.
type dialError struct{ err error }

func (e *dialError) Error() string { return e.err.Error() }
func (e *dialError) Unwrap() error { return e.err }

// unsent wraps all errors of dial in a dialError.
func unsent(dial conns.Dial) conns.Dial {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		c, err := dial(ctx, network, address)
		if err != nil {
			return nil, &dialError{err}
		}
		return c, nil
	}
}
