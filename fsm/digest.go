package fsm

import (
	"encoding/binary"
	"errors"
	"slices"
	"sync"

	"github.com/cespare/xxhash/v2"
)

// sessionSum is the sum of the hashes of all sessions.
//
// A change subtracts the hash of the old session and adds that of the new one. The old one is hashed again: if it was damaged in
// memory, the sum stays wrong, and differs from that of other nodes.
type sessionSum struct {
	total uint64
	codec codec
	// one is a copy of what is hashed. The codec would otherwise force each Session onto the heap.
	one Session
}

func (s *sessionSum) add(one *Session)    { s.total += s.hash(one) }
func (s *sessionSum) remove(one *Session) { s.total -= s.hash(one) }

func (s *sessionSum) hash(one *Session) uint64 {
	s.codec.b = slices.Grow(s.codec.b[:0], 512)
	s.one = *one
	s.one.fields(&s.codec)
	return xxhash.Sum64(s.codec.b)
}

// errDamaged means that the sessions in memory differ from those that the log produced.
var errDamaged = errors.New("the keys in this node's memory differ from those in the log: " +
	"restart the node; if it happens again, check the machine's memory")

// digest returns a hash of the whole state. It is the same on all nodes that have applied the same log, also after a restore. It
// is 0 only if the state cannot be encoded.
//
// There can be 200 ticks a second and 1024 API tokens, so the tokens are hashed only after a change.
func (d *draft) digest() uint64 {
	var c codec
	if d.tokensHash == 0 {
		repeated(&c, 1, "api_tokens", &d.apiTokens)
		d.tokensHash = max(1, xxhash.Sum64(c.b))
	}
	h := header{head: d.head}
	h.apiTokens = nil
	c.b = slices.Grow(c.b[:0], 16<<10)
	h.fields(&c)
	repeated(&c, 1, "members", &d.members)
	if c.err != nil {
		return 0
	}
	c.b = binary.BigEndian.AppendUint64(c.b, d.tokensHash)
	c.b = binary.BigEndian.AppendUint64(c.b, d.sum.total+d.markSum)
	return max(1, xxhash.Sum64(c.b))
}

// keptDigests is how many digests a node remembers. There can be some hundred ticks a second.
const keptDigests = 1024

// digests are the newest digests.
type digests struct {
	mu   sync.Mutex
	ring [keptDigests]digestAt
	next int
}

// digestAt is the digest of the state right after the entry at a position.
type digestAt struct{ position, digest uint64 }

func (d *digests) add(all []digestAt) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, one := range all {
		d.ring[d.next] = one
		d.next = (d.next + 1) % keptDigests
	}
}

func (d *digests) clear() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.ring = [keptDigests]digestAt{}
}

// Digest returns a hash of the state as it was right after the entry at a position. If two nodes return different digests for a
// position, their states differ.
//
// Digest returns 0 if the entry has no Tick, has not been applied yet, or was applied before the last restore or more than 1024
// ticks ago.
func (f *FSM) Digest(position uint64) uint64 {
	f.digests.mu.Lock()
	defer f.digests.mu.Unlock()
	for i := range f.digests.ring {
		if d := &f.digests.ring[i]; d.position == position {
			return d.digest
		}
	}
	return 0
}
