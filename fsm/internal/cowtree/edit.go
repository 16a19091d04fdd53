package cowtree

import (
	"iter"
	"slices"
)

// owner identifies a round of edits by its address, which is why it must not have size zero.
type owner struct{ _ byte }

// Edit is a round of changes to a copy of a Tree. It is not safe for concurrent use.
type Edit[K, T any] struct {
	tree  Tree[K, T]
	owner *owner
}

// Edit starts a round of changes. They do not change t.
func (t Tree[K, T]) Edit() *Edit[K, T] { return &Edit[K, T]{tree: t, owner: new(owner)} }

// Tree returns the present version. Later changes do not change it.
func (e *Edit[K, T]) Tree() Tree[K, T] {
	e.owner = new(owner)
	return e.tree
}

// Get returns the item with the key k.
func (e *Edit[K, T]) Get(k K) (T, bool) { return e.tree.Get(k) }

// From iterates over the items whose keys are k or after it, in order. Changes during the iteration are not allowed.
func (e *Edit[K, T]) From(k K) iter.Seq[T] { return e.tree.From(k) }

// Len returns the number of items.
func (e *Edit[K, T]) Len() int { return e.tree.len }

// Put adds item, or replaces the one with the same key.
func (e *Edit[K, T]) Put(item T) {
	o := e.tree.order
	if e.tree.root == nil {
		e.tree.root = o.rerank(&node[T]{owner: e.owner, items: []T{item}})
		e.tree.len = 1
		return
	}
	root := e.own(e.tree.root)
	p := placement[K, T]{key: o.Key(item), item: item, rank: o.rank(item), lost: Rank{At: Unranked}}
	if sep, right := e.put(root, &p, true); right != nil {
		root = o.rerank(&node[T]{owner: e.owner, items: []T{sep}, children: []*node[T]{root, right}})
	}
	e.tree.root = root
}

// placement is an item on its way into the tree.
type placement[K, T any] struct {
	key  K
	item T
	rank Rank
	// lost is the rank of the item that it has replaced, if that differs.
	lost Rank
}

// put puts an item into the subtree of n, which e owns. edge reports whether n is at the tree's right edge. If put splits n, it
// returns the new node on the right, and the item between the two.
func (e *Edit[K, T]) put(n *node[T], p *placement[K, T], edge bool) (sep T, right *node[T]) {
	o := e.tree.order
	i, found := o.search(n, p.key)
	edge = edge && i == len(n.items)
	switch {
	case found:
		if old := o.rank(n.items[i]); old != p.rank {
			p.lost = old
		}
		n.items[i] = p.item
	case n.leaf():
		e.tree.len++
		sep, right = e.insert(n, i, p.item, nil, edge)
	default:
		if sep, right = e.put(e.child(n, i), p, edge); right != nil {
			sep, right = e.insert(n, i, sep, right, edge)
		}
	}
	if right != nil {
		o.rerank(n)
		return sep, o.rerank(right)
	}
	n.gain(p.rank)
	o.lose(n, p.lost)
	return sep, nil
}

// insert inserts item at i, and child after it unless that is nil. It splits a full node: in the middle, or at the end if the
// item is the tree's last. So nodes stay full where items are only added at the end, such as times.
func (e *Edit[K, T]) insert(n *node[T], i int, item T, child *node[T], end bool) (sep T, right *node[T]) {
	if len(n.items) < maxItems {
		n.insert(i, item, child)
		return sep, nil
	}
	at := maxItems / 2
	if end {
		at = maxItems - 1
	}
	sep, right = e.split(n, at)
	if left := len(n.items); i <= left {
		n.insert(i, item, child)
	} else {
		right.insert(i-left-1, item, child)
	}
	return sep, right
}

// split moves the items after the index at to a new node, and returns it with the item at the index.
func (e *Edit[K, T]) split(n *node[T], at int) (sep T, right *node[T]) {
	sep = n.items[at]
	right = &node[T]{owner: e.owner, items: withCapacity(n.items[at+1:])}
	n.items = withCapacity(n.items[:at])
	if !n.leaf() {
		right.children = withCapacity(n.children[at+1:])
		n.children = withCapacity(n.children[:at+1])
	}
	return sep, right
}

// own returns n if e owns it, and otherwise a copy that e owns.
func (e *Edit[K, T]) own(n *node[T]) *node[T] {
	if n.owner == e.owner {
		return n
	}
	return &node[T]{owner: e.owner, items: withCapacity(n.items), children: withCapacity(n.children), least: n.least}
}

func (n *node[T]) insert(i int, item T, child *node[T]) {
	n.items = insert(n.items, i, item)
	if child != nil {
		n.children = insert(n.children, i+1, child)
	}
}

// withCapacity returns a copy of s with capacity for 1 to 4 more items. Most nodes get their next one much later.
func withCapacity[E any](s []E) []E {
	if len(s) == 0 {
		return nil
	}
	return append(make([]E, 0, (len(s)+4)&^3), s...)
}

func insert[E any](s []E, i int, e E) []E {
	if len(s) == cap(s) {
		s = withCapacity(s)
	}
	return slices.Insert(s, i, e)
}
