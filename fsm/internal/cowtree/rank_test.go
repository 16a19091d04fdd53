package cowtree

import (
	"cmp"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
)

type ranked struct {
	key int
	Rank
}

var byKeyAndRank = &Order[int, ranked]{
	Key:     func(r ranked) int { return r.key },
	Compare: func(k int, r ranked) int { return cmp.Compare(k, r.key) },
	Rank:    func(r ranked) Rank { return r.Rank },
}

func TestRankedAgreesWithSorting(t *testing.T) {
	for _, ranks := range []int64{3, 200, 1 << 40} {
		random := rand.New(rand.NewPCG(1, uint64(ranks)))
		tree, model := New(byKeyAndRank), map[int]ranked{}
		for round := range 60 {
			before, beforeModel := tree, maps.Clone(model)
			e := tree.Edit()
			for i := range 400 {
				r := ranked{random.IntN(4000), Rank{random.IntN(Queues), random.Int64N(ranks)}}
				switch {
				case round < 4:
					r.key = round*400 + i
				case i%16 == 0:
					r.At = Unranked
				case i%2 == 0 && round < 30, i%8 != 1 && round >= 30:
					e.Delete(r.key)
					delete(model, r.key)
					continue
				}
				e.Put(r)
				model[r.key] = r
			}
			tree = e.Tree()
			checkRanked(t, tree, model, Unranked)
			checkRanked(t, before, beforeModel, random.Int64N(ranks))
			checkLeast(t, tree.root)
		}
	}
}

func checkRanked(t *testing.T, tree Tree[int, ranked], model map[int]ranked, last int64) {
	t.Helper()
	for queue := range Queues {
		var got, want []ranked
		least := int64(Unranked)
		for _, r := range model {
			if r.Queue != queue || r.At == Unranked {
				continue
			}
			if least = min(least, r.At); r.At <= last {
				want = append(want, r)
			}
		}
		slices.SortFunc(want, func(a, b ranked) int { return cmp.Or(cmp.Compare(a.At, b.At), a.key-b.key) })
		for at, r := range tree.Ranked(queue, last) {
			got = append(got, ranked{r.key, Rank{r.Queue, at}})
		}
		if !slices.Equal(got, want) || tree.Least(queue) != least {
			t.Fatalf("queue %d: %d items from %d, want %d from %d, or another order",
				queue, len(got), tree.Least(queue), len(want), least)
		}
	}
}

func checkLeast(t *testing.T, n *node[ranked]) {
	t.Helper()
	if want := byKeyAndRank.rerank(new(*n)).least; n.least != want {
		t.Fatalf("a node has the lowest ranks %v, want %v", n.least, want)
	}
	for _, child := range n.children {
		checkLeast(t, child)
	}
}
