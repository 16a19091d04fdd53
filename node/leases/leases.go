// Package leases lets clients verify tokens from a cache while revocations stay final.
//
// A lease holder long-polls one node for ended keys. Each response carries a lease: the time for which the holder may
// use its cache. The node records which keys each holder may have cached. When such a key ends, an acknowledgement is
// pending until the holder sends it or its earlier leases expire, and logouts of the key's user wait for that.
// docs/internals/protocol.md has the rules.
package leases

import (
	"cmp"
	"log/slog"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/keyquorum/keyquorum/fsm"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1/keyquorumv1connect"
)

const (
	// maxHolders limits the holders in a Book. Further clients get no lease.
	maxHolders = 1 << 14
	// forgetAfter is how long a holder is remembered after its last request.
	forgetAfter = time.Minute
)

// Config is what a Book works with. All fields are required.
type Config struct {
	// Self is this node's id.
	Self string
	// State returns the node's state, and Ended the keys that ended early after a position: fsm.FSM.EndedAfter.
	State func() *fsm.State
	Ended func(position uint64) ([]fsm.EndedKey, bool)
	// Age returns an upper bound on the age of a state: freshness.Freshness.Age.
	Age func(*fsm.State) (time.Duration, bool)
	// Now returns the latest that the time can be, and false if it is not known.
	Now func() (time.Time, bool)
	// Mono reads a clock that only runs forward and counts the time that the machine was asleep.
	Mono func() time.Duration
	// Reading returns an error if this node must not answer from its state.
	Reading func() error
	// Stable keeps whether leases of this node can be in use, also after it has stopped.
	Stable raft.StableStore
	Logger *slog.Logger
}

// Book tracks a node's lease holders. It implements keyquorumv1connect.LeaseServiceHandler, and is safe for concurrent
// use. All its times are readings of Config.Mono, unless stated otherwise.
type Book struct {
	cfg     Config
	started time.Duration
	// inherited is set if the node's previous run may have left unexpired leases.
	inherited bool
	// marked is set once Config.Stable has markKey, which precedes the first lease.
	marked atomic.Bool

	mu      sync.Mutex
	holders map[holderID]*holder
	// inheritedUntil is an upper bound on the expiry of inherited leases. It never increases.
	inheritedUntil time.Duration
	// draining is set when the node shuts down. No lease is granted afterwards.
	draining bool
	// scanned is the log position through which every holder's pending list is complete. It never decreases.
	scanned uint64
	// acknowledged is closed and replaced when a holder acknowledges something, or leaves.
	acknowledged chan struct{}
	// wakeScheduled is set while a timer is about to release the polls of holders with pending acknowledgements.
	// lastWake is when the previous one did.
	wakeScheduled bool
	lastWake      time.Duration
	watch         stopwatch
	lapses        lapses
}

var _ keyquorumv1connect.LeaseServiceHandler = (*Book)(nil)

// New returns a Book.
func New(cfg Config) *Book {
	b := &Book{
		cfg: cfg, started: cfg.Mono(), inheritedUntil: math.MaxInt64,
		holders: make(map[holderID]*holder), lapses: make(lapses), acknowledged: make(chan struct{}),
	}
	mark, _ := cfg.Stable.GetUint64(markKey) // it fails if there is none
	b.inherited = mark != 0
	b.marked.Store(b.inherited)
	return b
}

// Callers returns how many clients are registered for leases.
func (b *Book) Callers() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.expire(b.cfg.Mono())
	return len(b.holders)
}

// Holders returns the holders of unexpired leases, those with a pending acknowledgement first, and the number of these.
func (b *Book) Holders() (all []*v1.LeaseHolder, pending int) {
	var owing, others []*v1.LeaseHolder
	b.mu.Lock()
	b.expire(b.cfg.Mono())
	for _, h := range b.holders {
		m := &v1.LeaseHolder{Credential: h.credential, Address: h.address, AcknowledgementPending: len(h.pending) > 0}
		if len(h.pending) > 0 {
			owing = append(owing, m)
		} else if len(h.leases) > 0 {
			others = append(others, m)
		}
	}
	b.mu.Unlock()
	byName := func(a, b *v1.LeaseHolder) int {
		return cmp.Or(cmp.Compare(a.GetCredential(), b.GetCredential()), cmp.Compare(a.GetAddress(), b.GetAddress()))
	}
	slices.SortFunc(owing, byName)
	slices.SortFunc(others, byName)
	return append(owing, others...), len(owing)
}

// expire drops expired leases, and holders that have long been silent. The lock is held.
func (b *Book) expire(now time.Duration) {
	for id, h := range b.holders {
		if h.expire(now); len(h.leases) == 0 && now-h.lastRequest > forgetAfter {
			delete(b.holders, id)
		}
	}
}

// signalAcknowledged wakes those that wait for acknowledgements. The lock is held.
func (b *Book) signalAcknowledged() {
	close(b.acknowledged)
	b.acknowledged = make(chan struct{})
}
