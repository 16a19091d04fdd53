package cowtree

import "slices"

// Delete removes the item with the key k, and reports whether there was one.
func (e *Edit[K, T]) Delete(k K) bool {
	item, ok := e.Get(k)
	if !ok {
		return false // nothing is copied
	}
	root := e.own(e.tree.root)
	e.delete(root, k, e.tree.order.rank(item))
	e.tree.len--
	e.tree.root = root
	if len(root.items) == 0 {
		e.tree.root = nil
		if !root.leaf() {
			e.tree.root = root.children[0]
		}
	}
	return true
}

// delete removes the item with the key k and the rank r, which exists, from the subtree of n, which e owns.
func (e *Edit[K, T]) delete(n *node[T], k K, r Rank) {
	defer e.tree.order.lose(n, r)
	i, found := e.tree.order.search(n, k)
	switch {
	case n.leaf():
		n.items = slices.Delete(n.items, i, i+1)
		return
	case found:
		// The item before it replaces it.
		n.items[i] = e.deleteLast(e.child(n, i))
	default:
		e.delete(e.child(n, i), k, r)
	}
	e.refill(n, i)
}

// deleteLast removes the last item from the subtree of n, which e owns, and returns it.
func (e *Edit[K, T]) deleteLast(n *node[T]) T {
	last := len(n.items) - 1
	if n.leaf() {
		item := n.items[last]
		n.items = slices.Delete(n.items, last, last+1)
		e.tree.order.lose(n, e.tree.order.rank(item))
		return item
	}
	item := e.deleteLast(e.child(n, last+1))
	e.refill(n, last+1)
	e.tree.order.lose(n, e.tree.order.rank(item))
	return item
}

// child returns the i-th child of n, which e then owns.
func (e *Edit[K, T]) child(n *node[T], i int) *node[T] {
	n.children[i] = e.own(n.children[i])
	return n.children[i]
}

// refill joins the i-th child of n with a neighbour if it has too few items, and divides the result if that is too large for a
// node.
func (e *Edit[K, T]) refill(n *node[T], i int) {
	if len(n.children[i].items) >= minItems {
		return
	}
	i = min(i, len(n.items)-1) // the neighbours are i and i+1
	left, right := n.children[i], n.children[i+1]
	joined := &node[T]{
		owner:    e.owner,
		items:    slices.Concat(left.items, n.items[i:i+1], right.items),
		children: slices.Concat(left.children, right.children),
	}
	n.children[i] = joined
	n.items = slices.Delete(n.items, i, i+1)
	n.children = slices.Delete(n.children, i+1, i+2)
	if len(joined.items) > maxItems {
		sep, rest := e.split(joined, len(joined.items)/2)
		n.insert(i, sep, e.tree.order.rerank(rest))
	}
	e.tree.order.rerank(joined)
}
