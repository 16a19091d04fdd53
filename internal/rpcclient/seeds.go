package rpcclient

import "slices"

// Of returns the Client inside a *client.Client. The package client sets it, so that the gateway can use more than
// applications can. That package imports this one, so the type cannot be named here.
var Of func(outer any) *Client

// SetAddresses replaces the addresses that New was given. If one is invalid, nothing changes. Members stay in use even if
// they are not named, and known nodes keep their health and their connections. Calls that are under way go on.
func (c *Client) SetAddresses(addrs []string) error {
	addresses, err := c.parseAll(addrs)
	if err != nil {
		return err
	}
	c.rostering.Lock()
	defer c.rostering.Unlock()
	known, r := c.knownNodes(), c.roster.Load()
	seeds := make([]*node, len(addresses))
	for i, address := range addresses {
		if seeds[i] = known[address]; seeds[i] == nil {
			seeds[i] = c.newNode(address)
		}
	}
	c.seeds.Store(&seeds)
	next := newRoster(seeds)
	if len(r.tiers) > 1 { // the members are known
		near, far := r.tiers[0], r.tiers[1]
		next = newRoster(near, far, without(seeds, slices.Concat(near, far)))
		next.unreached = without(r.unreached, seeds)
	}
	c.roster.Store(next)
	c.lookUpSoon()
	return nil
}

// knownNodes returns the given nodes and the members, by address.
func (c *Client) knownNodes() map[string]*node {
	r, known := c.roster.Load(), map[string]*node{}
	for _, n := range slices.Concat(*c.seeds.Load(), r.all, r.unreached) {
		known[n.address] = n
	}
	return known
}

// without compares addresses, since SetAddresses and a look-up that overlap can each make a node for the same one.
func without(nodes, others []*node) []*node {
	return slices.DeleteFunc(slices.Clone(nodes), func(n *node) bool {
		return slices.ContainsFunc(others, func(other *node) bool { return other.address == n.address })
	})
}
