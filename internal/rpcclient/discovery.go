package rpcclient

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/keyquorum/keyquorum/internal/pace"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

const (
	// lookupInterval is the longest time between two look-ups of the members, before jitter.
	lookupInterval = 6 * time.Second
	// urgentInterval is the same if the last look-up found no leader, or no node that answers.
	urgentInterval = time.Second
	// minInterval is the shortest time between two look-ups.
	minInterval = 250 * time.Millisecond
	// probeTimeout is how long a node has to answer a request for the members.
	probeTimeout = time.Second
	// maxAsked is how many nodes are asked at once for the leader.
	maxAsked = 16
	// healthyFor is how long an answer counts as a sign that the node is healthy.
	healthyFor = 2 * lookupInterval
	// maxMembers is how many members a cluster can have. The six texts of a member have at most 256 bytes each.
	maxMembers      = 256
	maxMembersBytes = maxMembers * 2 << 10
)

// startDiscovery starts the look-ups of the members, at the first call.
func (c *Client) startDiscovery() {
	if !c.inOrder && !c.noDiscovery {
		c.start.Do(func() { c.inBackground(c.discover) })
	}
}

// discover looks up the members at intervals, and after failures, until ctx ends.
func (c *Client) discover(ctx context.Context) {
	for {
		wait := lookupInterval
		if !c.lookUp(ctx) || c.leader.Load() == nil {
			wait = urgentInterval
		}
		close(*c.lookup.Swap(new(make(chan struct{}))))
		if !pause(ctx, minInterval, nil) || !pause(ctx, jitter(wait), c.urgent) {
			return
		}
	}
}

// lookUpSoon makes discover start the next look-up.
func (c *Client) lookUpSoon() { pace.Wake(c.urgent) }

// noLookups reports whether the client does not look up the members.
func (c *Client) noLookups() bool { return c.noDiscovery || c.life.Err() != nil }

// pause waits for d, or until early receives something. It returns false if ctx ends.
func pause(ctx context.Context, d time.Duration, early <-chan struct{}) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return false
	case <-timer.C:
	case <-early:
	}
	return ctx.Err() == nil
}

// lookUp asks one node after another for the members, and uses the first answer that it can trust. An answer that keeps all healthy nodes
// is trusted at once, any other only if a second node gives the same one. So a node with an old list does not prevail.
func (c *Client) lookUp(ctx context.Context) bool {
	var tried []*node
	var answers []*membership
	for ctx.Err() == nil {
		n := c.nextForLookup(tried)
		if n == nil {
			break
		}
		tried = append(tried, n)
		m := c.members(ctx, n)
		if m == nil {
			continue
		}
		confirmed := slices.ContainsFunc(answers, func(o *membership) bool { return slices.Equal(o.addresses, m.addresses) })
		if confirmed || len(answers) == 0 && !m.dropsHealthy {
			if m.leader == nil {
				m.leader = c.requestLeader(ctx, m, tried)
			}
			c.use(m)
			return true
		}
		answers = append(answers, m)
	}
	if i := slices.IndexFunc(answers, func(m *membership) bool { return !m.dropsHealthy }); i >= 0 {
		c.use(answers[i])
		return true
	}
	return false
}

// requestLeader asks several other nodes at once for the leader; it returns nil if none knows it. The node that was asked first may be cut
// off from the leader, and it is not always safe to send a write again that such a node has refused.
func (c *Client) requestLeader(ctx context.Context, m *membership, tried []*node) (leader *node) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	others := without(c.roster.Load().all, tried)
	others = others[:min(len(others), maxAsked)]
	answers := make(chan *membership)
	for _, n := range others {
		n.beginAnyway()
		go func() { answers <- c.members(ctx, n) }()
	}
	for range others {
		other := <-answers
		if leader != nil || other == nil || other.leader == nil {
			continue
		}
		members := slices.Concat(m.near, m.far)
		if i := slices.IndexFunc(members, func(n *node) bool { return n.address == other.leader.address }); i >= 0 {
			leader = members[i]
			cancel()
		}
	}
	return leader
}

// nextForLookup returns the node to ask for the members, and counts the request there. Every other look-up starts with one of the given
// addresses, so that nodes cannot only confirm each other.
func (c *Client) nextForLookup(tried []*node) *node {
	if len(tried) == 0 {
		c.lookups++
		seeds := *c.seeds.Load()
		if seed := seeds[c.lookups/2%len(seeds)]; c.lookups%2 == 1 && !seed.silent(time.Now()) && seed.begin(time.Now()) {
			return seed
		}
	}
	r := c.roster.Load()
	if n := r.pick(probing, tried, false, nil); n != nil {
		return n
	}
	for _, n := range r.unreached { // some may have answered since
		if n.reached() && !slices.Contains(tried, n) {
			n.beginAnyway()
			return n
		}
	}
	return nil
}

// errOtherCluster means that a node belongs to another cluster.
var errOtherCluster = errors.New("the node belongs to a different cluster from this client's other nodes")

// members asks a node for the members; it returns nil if there is no valid answer. The request must have been counted there.
func (c *Client) members(ctx context.Context, n *node) *membership {
	req := new(v1.MembersRequest)
	res, err := attempt(ctx, c, operationOf(req).as(probing), n, time.Now().Add(probeTimeout), req,
		func(ctx context.Context, _ operation, n *node, req *v1.MembersRequest) (*v1.MembersResponse, error) {
			res, err := n.members.Members(ctx, req)
			if err != nil {
				return nil, err
			}
			switch known, id := c.clusterID.Load(), res.GetClusterId(); {
			case len(res.GetMembers()) > maxMembers:
				return nil, fmt.Errorf("the answer has %d members, more than %d", len(res.GetMembers()), maxMembers)
			case known != nil && id != "" && id != *known:
				return nil, errOtherCluster
			}
			return res, nil
		})
	if err != nil {
		return nil
	}
	n.known.Store(true)
	return c.membership(n, res)
}

// membership is a node's answer about the members.
type membership struct {
	clusterID string
	near, far []*node // in the client's region, and elsewhere
	leader    *node
	addresses []string // of all members, sorted
	// dropsHealthy means that a healthy node which the client uses now, other than the one that answered, is not among the members.
	dropsHealthy bool
}

// membership converts an answer. It returns nil if the answer has no members, or no cluster ID although others had one. Nodes that the
// client knows already keep their health.
func (c *Client) membership(from *node, res *v1.MembersResponse) *membership {
	if res.GetClusterId() == "" && c.clusterID.Load() != nil {
		return nil
	}
	r, known := c.roster.Load(), c.knownNodes()
	scheme, _, _ := strings.Cut(from.address, "://")
	m := &membership{clusterID: res.GetClusterId()}
	for _, member := range res.GetMembers() {
		address, err := c.parse(scheme + "://" + member.GetRpcAddress())
		if err != nil || member.GetRole() == v1.Member_ABSENT {
			continue
		}
		n := known[address]
		if n == nil {
			n = c.newNode(address)
			known[address] = n
		}
		if member.GetNodeId() == res.GetLeaderId() {
			m.leader = n
		}
		switch {
		case slices.Contains(m.addresses, address):
			continue
		case c.region == "" || member.GetRegion() == c.region:
			m.near = append(m.near, n)
		default:
			m.far = append(m.far, n)
		}
		m.addresses = append(m.addresses, address)
	}
	if len(m.addresses) == 0 {
		return nil
	}
	slices.Sort(m.addresses)
	now := time.Now()
	used := slices.Concat(r.tiers[:min(2, len(r.tiers))]...) // the members, or the given addresses before the first look-up
	m.dropsHealthy = slices.ContainsFunc(used, func(n *node) bool {
		return n != from && !slices.Contains(m.addresses, n.address) && n.recentlyHealthy(now)
	})
	return m
}

// use makes the members the nodes to ask, and after them the given addresses. A member that is not one of those is first asked once it has
// answered a request for the members.
func (c *Client) use(m *membership) {
	c.rostering.Lock()
	defer c.rostering.Unlock()
	seeds := *c.seeds.Load()
	unreached := slices.DeleteFunc(slices.Concat(m.near, m.far), func(n *node) bool { return slices.Contains(seeds, n) || n.reached() })
	near, far := without(m.near, unreached), without(m.far, unreached)
	if m.clusterID != "" {
		c.clusterID.CompareAndSwap(nil, &m.clusterID)
	}
	r := newRoster(near, far, without(seeds, slices.Concat(near, far)))
	r.unreached = unreached
	c.roster.Store(r)
	c.leader.Store(m.leader)
	for _, n := range r.unreached {
		if !n.beginAlone() {
			continue
		}
		c.inBackground(func(ctx context.Context) {
			if c.members(ctx, n) != nil {
				c.lookUpSoon()
			}
		})
	}
}

// probe asks an ejected node for the members after each ejection, so that callers do not have to find out whether it has recovered. It
// returns once the node has answered, or is not used any more.
func (c *Client) probe(ctx context.Context, n *node) {
	for {
		at, ejected := n.nextProbe()
		if !ejected || !pause(ctx, time.Until(at), nil) {
			return
		}
		if !slices.Contains(c.roster.Load().all, n) {
			n.stopProbing()
			return
		}
		if n.begin(time.Now()) {
			c.members(ctx, n)
		} else if !pause(ctx, minInterval, nil) { // a caller's request is the trial
			return
		}
	}
}
