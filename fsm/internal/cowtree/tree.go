// Package cowtree is a copy-on-write B-tree: an ordered map with immutable versions, which share their common nodes. Taking a
// version takes constant time, and readers need no lock. A round of edits copies each node that it changes once.
//
// It is not a library because tidwall/btree and google/btree have no ranks, and split full nodes in the middle, also
// where items are only added at the end.
package cowtree

import "iter"

// maxItems is the most items that a node holds. Larger nodes make the tree less deep, but take longer to copy.
const maxItems = 31

// minItems is the fewest items that a node has after a deletion. It is well below half, so that alternating insertions and
// deletions do not split and merge the same nodes each time. Nodes at the right edge can have fewer.
const minItems = maxItems / 3

// Order defines the order of a tree's items. Its functions must be pure.
type Order[K, T any] struct {
	// Key returns an item's key.
	Key func(T) K
	// Compare compares k with the item's key, as cmp.Compare does.
	Compare func(k K, item T) int
	// Rank is nil if the items have no second order.
	Rank func(T) Rank
}

// Tree is one version. It never changes, and is safe for concurrent use. New returns the first one.
type Tree[K, T any] struct {
	order *Order[K, T]
	root  *node[T]
	len   int
}

// node is a leaf, or has one child more than items. Only its owner may change it.
type node[T any] struct {
	owner    *owner
	items    []T
	children []*node[T]
	// least has the lowest rank of each queue in the subtree.
	least [Queues]int64
}

// New returns a tree without items.
func New[K, T any](order *Order[K, T]) Tree[K, T] { return Tree[K, T]{order: order} }

// Len returns the number of items.
func (t Tree[K, T]) Len() int { return t.len }

// Get returns the item with the key k.
func (t Tree[K, T]) Get(k K) (item T, ok bool) {
	for n := t.root; n != nil; {
		i, found := t.order.search(n, k)
		if found {
			return n.items[i], true
		}
		if n.leaf() {
			break
		}
		n = n.children[i]
	}
	return item, false
}

// All iterates over the items in order.
func (t Tree[K, T]) All() iter.Seq[T] {
	return func(yield func(T) bool) {
		if t.root != nil {
			t.root.all(yield)
		}
	}
}

// From iterates over the items whose keys are k or after it, in order.
func (t Tree[K, T]) From(k K) iter.Seq[T] {
	return func(yield func(T) bool) {
		if t.root != nil {
			t.order.from(t.root, k, yield)
		}
	}
}

// search returns the index of the item with the key k in n. If there is none, it returns the index of the child to search next.
// With slices.BinarySearchFunc, a lookup takes a quarter longer.
func (o *Order[K, T]) search(n *node[T], k K) (i int, found bool) {
	lo, hi := 0, len(n.items)
	for lo < hi {
		mid := int(uint(lo+hi) >> 1)
		c := o.Compare(k, n.items[mid])
		if c == 0 {
			return mid, true
		}
		if c < 0 {
			hi = mid
		} else {
			lo = mid + 1
		}
	}
	return lo, false
}

func (o *Order[K, T]) from(n *node[T], k K, yield func(T) bool) bool {
	i, found := o.search(n, k)
	if !found && !n.leaf() && !o.from(n.children[i], k, yield) {
		return false
	}
	return n.rest(i, yield)
}

// rest iterates over the items of n from i on, and over the children after each of them.
func (n *node[T]) rest(i int, yield func(T) bool) bool {
	for ; i < len(n.items); i++ {
		if !yield(n.items[i]) {
			return false
		}
		if !n.leaf() && !n.children[i+1].all(yield) {
			return false
		}
	}
	return true
}

func (n *node[T]) all(yield func(T) bool) bool {
	if !n.leaf() && !n.children[0].all(yield) {
		return false
	}
	return n.rest(0, yield)
}

func (n *node[T]) leaf() bool { return len(n.children) == 0 }
