package rpcclient

import (
	"math/rand/v2"
	"slices"
	"time"
)

// roster has the nodes that can be asked. It is immutable.
type roster struct {
	// tiers are in order of preference: members in the client's region, other members, and given addresses that are no member's. A tier is
	// used if no node of those before it is usable.
	tiers [][]*node
	all   []*node
	// unreached are members that are not asked, because they have never answered this client. Behind a load balancer, that is all of them.
	unreached []*node
}

func newRoster(tiers ...[]*node) *roster {
	return &roster{tiers: tiers, all: slices.Concat(tiers...)}
}

// pick returns the best node that is not in tried, and counts the request there; nil if none is left. Nodes that answer come before
// silent ones, and usable nodes before ejected ones. With skipSilent it never returns a silent node. preferred can be nil.
func (r *roster) pick(k kind, tried []*node, skipSilent bool, preferred *node) *node {
	now := time.Now()
	for _, alsoSilent := range []bool{false, true} {
		if alsoSilent && skipSilent {
			break
		}
		// The second pass takes any node, as one that was silent in the first can have answered since.
		skip := func(n *node) bool { return !alsoSilent && n.silent(now) || slices.Contains(tried, n) }
		for _, tier := range r.tiers {
			if n := choose(tier, k, now, skip, preferred); n != nil {
				return n
			}
		}
		if left := slices.DeleteFunc(slices.Clone(r.all), skip); len(left) > 0 {
			n := slices.MinFunc(left, func(a, b *node) int { return a.releasedAt().Compare(b.releasedAt()) })
			n.beginAnyway()
			return n
		}
	}
	return nil
}

// choose returns the cheaper of two random usable nodes, and counts the request there; nil if no node is usable. If it returned the
// cheapest of all, all clients would ask the same node. It returns the preferred node while that keeps up, or is not
// much more expensive than another.
func choose(tier []*node, k kind, now time.Time, skip func(*node) bool, preferred *node) *node {
	left := slices.DeleteFunc(slices.Clone(tier), func(n *node) bool { return !n.usable(now) || skip(n) })
	for len(left) > 0 {
		i, margin, allowance := slices.Index(left, preferred), 2.0, float64(5*time.Millisecond)
		if i < 0 {
			i, margin, allowance = rand.IntN(len(left)), 1, 0 //nolint:gosec // G404: no secret depends on it
		}
		j := (i + 1 + rand.IntN(max(1, len(left)-1))) % len(left) //nolint:gosec // G404: as above
		keep := left[i] == preferred && preferred.keepsUp(now)
		if !keep && margin*left[j].cost(k, now)+allowance < left[i].cost(k, now) {
			i = j
		}
		if left[i].begin(now) {
			return left[i]
		}
		left = slices.Delete(left, i, i+1)
	}
	return nil
}

// untried returns how many nodes are not in tried, and how many of those are silent.
func (r *roster) untried(tried []*node) (all, silent int) {
	now := time.Now()
	for _, n := range r.all {
		if slices.Contains(tried, n) {
			continue
		}
		all++
		if n.silent(now) {
			silent++
		}
	}
	return all, silent
}
