package cowtree

import (
	"iter"
	"math"
	"slices"
)

// Queues is the number of queues in which items can be ranked.
const Queues = 2

// Unranked is the rank of an item that is in no queue.
const Unranked = math.MaxInt64

// Rank is an item's place in a second order, such as a time. Each node knows the lowest ranks below it, so this order
// needs no tree of its own.
type Rank struct {
	Queue int
	At    int64
}

func (o *Order[K, T]) rank(item T) Rank {
	if o.Rank == nil {
		return Rank{At: Unranked}
	}
	return o.Rank(item)
}

// rerank computes n.least from the node's items and children, and returns n.
func (o *Order[K, T]) rerank(n *node[T]) *node[T] {
	for q := range n.least {
		n.least[q] = Unranked
		for _, child := range n.children {
			n.least[q] = min(n.least[q], child.least[q])
		}
	}
	for _, item := range n.items {
		n.gain(o.rank(item))
	}
	return n
}

// gain notes that an item was added below n.
func (n *node[T]) gain(r Rank) { n.least[r.Queue] = min(n.least[r.Queue], r.At) }

// lose notes that an item was removed below n. The children of n must be up to date.
func (o *Order[K, T]) lose(n *node[T], r Rank) {
	if r.At != Unranked && r.At == n.least[r.Queue] {
		o.rerank(n)
	}
}

// Least returns the lowest rank in a queue, or Unranked.
func (t Tree[K, T]) Least(queue int) int64 {
	if t.root == nil {
		return Unranked
	}
	return t.root.least[queue]
}

// Ranked iterates over the items of a queue with ranks up to last, ordered by rank and then by key.
func (t Tree[K, T]) Ranked(queue int, last int64) iter.Seq2[int64, T] {
	return func(yield func(int64, T) bool) {
		f := frontier[K, T]{order: t.order, queue: queue, last: min(last, Unranked-1)}
		if t.root != nil {
			f.open(t.root)
		}
		for len(f.heap) > 0 {
			if next := f.pop(); next.subtree != nil {
				f.open(next.subtree)
			} else if !yield(next.at, next.item) {
				return
			}
		}
	}
}

// frontier is a heap of the items and subtrees that Ranked has yet to visit. container/heap would allocate for each.
type frontier[K, T any] struct {
	order *Order[K, T]
	queue int
	last  int64
	heap  []pending[T]
}

// pending is an item, or a subtree with its lowest rank and any one of its items. Subtrees do not overlap, so that item
// orders it among others.
type pending[T any] struct {
	at      int64
	item    T
	subtree *node[T]
}

func (f *frontier[K, T]) open(n *node[T]) {
	for _, item := range n.items {
		if r := f.order.rank(item); r.Queue == f.queue && r.At <= f.last {
			f.push(pending[T]{at: r.At, item: item})
		}
	}
	for _, child := range n.children {
		if at := child.least[f.queue]; at <= f.last {
			f.push(pending[T]{at: at, item: child.items[0], subtree: child})
		}
	}
}

func (f *frontier[K, T]) less(i, j int) bool {
	a, b := &f.heap[i], &f.heap[j]
	return a.at < b.at || a.at == b.at && f.order.Compare(f.order.Key(a.item), b.item) < 0
}

func (f *frontier[K, T]) push(p pending[T]) {
	if len(f.heap) == cap(f.heap) {
		f.heap = slices.Grow(f.heap, len(f.heap)+maxItems) // append grows in smaller steps
	}
	f.heap = append(f.heap, p)
	for i := len(f.heap) - 1; i > 0 && f.less(i, (i-1)/2); i = (i - 1) / 2 {
		f.heap[i], f.heap[(i-1)/2] = f.heap[(i-1)/2], f.heap[i]
	}
}

func (f *frontier[K, T]) pop() pending[T] {
	top, n := f.heap[0], len(f.heap)-1
	f.heap[0] = f.heap[n]
	f.heap = f.heap[:n]
	for i, child := 0, 1; child < n; i, child = child, 2*child+1 {
		if child+1 < n && f.less(child+1, child) {
			child++
		}
		if !f.less(child, i) {
			break
		}
		f.heap[i], f.heap[child] = f.heap[child], f.heap[i]
	}
	return top
}
