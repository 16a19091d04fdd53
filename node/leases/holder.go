package leases

import (
	"cmp"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/keyquorum/keyquorum/fsm"
)

const (
	// maxSkew is how long after its expiry a token may be accepted, as clocks differ.
	maxSkew = 500 * time.Millisecond
	// maxPending limits a holder's pending acknowledgements, and the users in a report. The rest count for anyUser.
	maxPending = 1024
	// anyUser stands for the owner of keys that the node cannot name.
	anyUser = ""
)

// holderID includes the credential, so that nobody else can acknowledge for a holder.
type holderID struct{ credential, id string }

// source is where a holder's requests come from. The credential is empty without access control.
type source struct{ credential, address string }

func (s source) String() string {
	return strings.TrimSpace("client "+s.credential) + " at " + cmp.Or(s.address, "an unknown address")
}

// holder is a client or gateway that caches verifications. Book.mu guards it.
type holder struct {
	source
	conduct

	lastRequest time.Duration
	// poll is closed to release the request that is being held; nil if there is none.
	poll chan struct{}
	// leases has every lease that may be in use, since the response with the newest may not have arrived.
	leases []lease
	// cached includes every key that this node has let the holder cache. While unknownCache is set, the holder may
	// also have any other key, from another node. Once cleared, unknownCache stays so.
	cached       keySet
	unknownCache bool
	// acknowledged is the log position through which the holder has dropped all ended keys. It never decreases.
	acknowledged uint64
	// began is the position that it had acknowledged elsewhere when it came to this node. It never changes.
	began uint64
	// No key that the holder may have ended after acknowledged and through unaffected, nor after affected and through
	// Book.scanned. So a response can skip other users' keys, even those that the node has forgotten.
	unaffected, affected uint64
	// pending is in log order. After expire, all entries end above safeThrough, so there are none without a lease.
	pending []pendingAck
}

// pendingAck says that a holder may have cached keys of a user that ended at log positions from first to last.
type pendingAck struct {
	user        string
	first, last uint64
	since       time.Duration // by Book.watch
}

// lease is the node's record of one granted lease.
type lease struct {
	// requested is when the request arrived. The holder advances time from when it sent that, which is no later.
	requested, until time.Duration
	// through is the log position through which the response named all ended keys, and time its cluster time.
	through uint64
	time    time.Time
}

// maxLease returns the longest lease: half of max-staleness, so that a holder can renew in time. After a start, the
// node may not know that setting yet.
func maxLease(v *fsm.View) time.Duration {
	return cmp.Or(v.Settings().MaxStaleness, fsm.MaxStalenessLimit) / 2
}

// withDrift returns how long a node waits for a lease to expire. Its clock and the holder's can each be 10% off.
func withDrift(lease time.Duration) time.Duration {
	return lease + lease/4
}

func (h *holder) mayHave(id fsm.KeyID) bool { return h.unknownCache || h.cached.mayHave(id) }

// lagsBehind reports whether the holder may check expiries against a much earlier time than the log's.
func (h *holder) lagsBehind(log time.Time, now time.Duration) bool {
	return slices.ContainsFunc(h.leases, func(l lease) bool { return log.Sub(l.time) > (now-l.requested)*9/10+maxSkew })
}

// safeThrough returns the log position through which the holder accepts no ended key. Without a lease it accepts
// nothing, and its next lease comes with all keys that have ended.
func (h *holder) safeThrough() uint64 {
	oldest := uint64(math.MaxUint64)
	for _, l := range h.leases {
		oldest = min(oldest, l.through)
	}
	return max(h.acknowledged, oldest)
}

// expire drops expired leases, and pending acknowledgements that have arrived or are no longer needed.
func (h *holder) expire(now time.Duration) {
	h.leases = slices.DeleteFunc(h.leases, func(l lease) bool { return now > l.until })
	safe := h.safeThrough()
	h.pending = slices.DeleteFunc(h.pending, func(p pendingAck) bool { return p.last <= safe })
}

// expect adds a pending acknowledgement. A user's keys of one position share an entry. So do all further ones once the
// list is half full, so that one user cannot fill it.
func (h *holder) expect(p pendingAck) {
	h.affected = max(h.affected, p.last)
	for i, q := range slices.Backward(h.pending) {
		if q.last < p.first && len(h.pending) < maxPending/2 {
			break
		}
		if q.user == p.user {
			h.pending[i].last = p.last
			return
		}
	}
	if len(h.pending) < maxPending {
		h.pending = append(h.pending, p)
		return
	}
	newest := &h.pending[len(h.pending)-1]
	newest.user, newest.last = anyUser, p.last
}

// newsAfter returns the position after which keys may have ended that concern a holder which has seen a position. h is
// nil for a client that the node does not know.
func (h *holder) newsAfter(seen uint64) uint64 {
	if h == nil || seen < h.acknowledged {
		return seen
	}
	return max(seen, h.unaffected)
}

// release ends the wait of the request that is being held, if any.
func (h *holder) release() {
	if h.poll != nil {
		close(h.poll)
		h.poll = nil
	}
}
