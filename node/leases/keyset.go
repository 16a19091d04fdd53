package leases

import "github.com/keyquorum/keyquorum/fsm"

// A full filter has 0.24% false positives. The last one takes all further keys, so a keySet stays within 128 KiB.
const keysPerFilter, maxFilters = 4096, 16

// keySet is a growing series of Bloom filters. It has no false negatives. The zero value is empty.
type keySet struct {
	filters []*filter
	added   int
}

// filter has a bit for each 16-bit number. The four quarters of a key's random id serve as its hashes.
type filter [1 << 16 / 64]uint64

func (s *keySet) add(id fsm.KeyID) {
	if s.mayHave(id) {
		return
	}
	if s.added%keysPerFilter == 0 && len(s.filters) < maxFilters {
		s.filters = append(s.filters, new(filter))
	}
	s.added++
	for quarter := range 4 {
		word, bit := s.filters[len(s.filters)-1].at(id, quarter)
		*word |= bit
	}
}

func (s *keySet) mayHave(id fsm.KeyID) bool {
	for _, f := range s.filters {
		if f.mayHave(id) {
			return true
		}
	}
	return false
}

func (f *filter) mayHave(id fsm.KeyID) bool {
	for quarter := range 4 {
		if word, bit := f.at(id, quarter); *word&bit == 0 {
			return false
		}
	}
	return true
}

func (f *filter) at(id fsm.KeyID, quarter int) (word *uint64, bit uint64) {
	hash := id.Random >> (16 * quarter) & 0xffff
	return &f[hash/64], 1 << (hash % 64)
}
