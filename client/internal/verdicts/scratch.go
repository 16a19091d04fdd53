package verdicts

import (
	"sync"
	"sync/atomic"
)

// cacheLine is the distance at which the writes of two processors do not slow each other down.
const cacheLine = 64

// scratch is what a lookup writes to. A pool keeps one for each processor.
type scratch struct {
	tag    [16]byte // on the stack, it would escape through cipher.AEAD
	stripe uint32   // of a counter
	_      [cacheLine - 20]byte
}

var (
	lastStripe atomic.Uint32
	scratches  = sync.Pool{New: func() any { return &scratch{stripe: lastStripe.Add(1)} }}
)

func borrow() *scratch { return scratches.Get().(*scratch) } //nolint:forcetypeassert // there are no others

func (s *scratch) release() { scratches.Put(s) }

// counter is a sum to which processors add without waiting for each other.
type counter [32]struct {
	_ [cacheLine - 8]byte
	n atomic.Uint64
}

func (c *counter) add() {
	local := borrow()
	c[local.stripe%uint32(len(c))].n.Add(1)
	local.release()
}

func (c *counter) sum() (sum uint64) {
	for i := range c {
		sum += c[i].n.Load()
	}
	return sum
}
