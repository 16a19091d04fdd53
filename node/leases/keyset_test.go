package leases

import (
	"math/rand/v2"
	"testing"

	"github.com/keyquorum/keyquorum/fsm"
)

func TestAKeySetHasAllItsKeysAndFewOthers(t *testing.T) {
	t.Parallel()
	for keys, percent := range map[int]int{10_000: 1, 65_536: 5, 100_000: 100} {
		var set keySet
		added, again := rand.NewPCG(1, 2), rand.NewPCG(1, 2)
		for range keys {
			set.add(fsm.KeyID{Random: added.Uint64()})
		}
		others := 0
		for range keys {
			if !set.mayHave(fsm.KeyID{Random: again.Uint64()}) {
				t.Fatalf("one of %d keys is missing", keys)
			}
			if set.mayHave(fsm.KeyID{Random: added.Uint64()}) {
				others++
			}
		}
		if others*100 > keys*percent || len(set.filters) > maxFilters {
			t.Errorf("%d keys: %d false positives, %d filters", keys, others, len(set.filters))
		}
	}
}
