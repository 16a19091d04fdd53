package client

import (
	"context"
	"crypto/rand"
	"time"

	"github.com/keyquorum/keyquorum/internal/rpcclient"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// A goodbye is sent up to maxGoodbyes times within goodbyeTimeout.
const maxGoodbyes, goodbyeTimeout = 64, time.Second

// registrationState only moves forward. To start over, the client makes a new registration.
type registrationState uint8

const (
	// seeking: no node has responded. The next request goes to any node, and gets no lease.
	seeking registrationState = iota
	// greeted: a node has responded. The next request asks it for the first lease.
	greeted
	// following: the node tracks what the client caches. Each request acknowledges a response and renews the lease.
	following
)

// registration is the state of the client's polling of one node.
type registration struct {
	state registrationState
	// id is never reused, so that a delayed goodbye cannot end a later lease.
	id    *callerID
	begun time.Time
	// node and address are empty while seeking.
	node, address string
	// cacheKnown is set once the cache has only verdicts that were requested with id.
	cacheKnown bool
	leases     int // how many the node has granted
	// declinedAt is the log position of the last of them, if the client did not take it; otherwise 0.
	declinedAt uint64
}

func newRegistration() registration {
	id := new(callerID)
	_, _ = rand.Read(id[:]) // never fails
	return registration{id: id, begun: time.Now()}
}

func (r *registration) request(seen uint64) *v1.FollowRequest {
	return &v1.FollowRequest{
		CallerId: r.id[:], Seen: seen, NodeId: r.node, Begins: r.state != following, Noted: r.cacheKnown,
	}
}

// goodbye tells the node that none of its leases is in use. Behind a load balancer, it repeats that until it reaches
// the right node. The pauses are random, or clients could keep taking each other's turns.
func (r *registration) goodbye(ctx context.Context, nodes *rpcclient.Client) {
	if r.state == seeking {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, goodbyeTimeout)
	defer cancel()
	for i := range maxGoodbyes {
		if reached := nodes.Goodbye(ctx, r.address, r.id[:], i > 0); reached == "" || reached == r.node {
			return
		}
		sleep(ctx, time.Duration(r.id[i%len(r.id)])*8*time.Microsecond)
	}
}
