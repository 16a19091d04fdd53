package revocation

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/pace"
	peerv1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/peer/v1"
)

// retryAfter is the time from a failed request to the next.
const retryAfter = 50 * time.Millisecond

// Nodes asks members, including this node, how far they and their lease holders are. freshness.Service implements it.
type Nodes interface {
	RequestApplied(ctx context.Context, m fsm.Member, req *peerv1.AppliedRequest) (*peerv1.AppliedResponse, error)
}

// Goodbyes knows which members have shut down. freshness.Ticks implements it.
type Goodbyes interface {
	// Ended reports whether the member has said goodbye to this leader, and asked for no tick since.
	Ended(member string) bool
}

// progress is how far one member and its lease holders are known to be. All revocations share one request at a time.
//
// A confirmation stays valid if the member restarts or is restored to an older state: it is then not fresh until it
// has caught up.
type progress struct {
	nodes    Nodes
	goodbyes Goodbyes

	mu sync.Mutex
	// done is the position through which no revocation has to wait. It never decreases.
	done uint64
	// pending is the latest report, by user. It is complete through the position reported, which is 0 for a member
	// that sends no reports.
	pending  map[string]*peerv1.PendingUser
	reported uint64
	asking   bool
	changed  chan struct{} // closed when a request has ended
}

func (r *Revocation) progressOf(id string) *progress {
	r.mu.Lock()
	defer r.mu.Unlock()
	p := r.members[id]
	if p == nil {
		p = &progress{nodes: r.cfg.Nodes, goodbyes: r.cfg.Goodbyes, changed: make(chan struct{})}
		r.members[id] = p
	}
	return p
}

// await waits until the member has confirmed the revocation; it returns false if ctx ends first.
func (p *progress) await(ctx context.Context, w *wait) bool {
	for first := true; ctx.Err() == nil; first = false {
		reached, turn, changed := p.takeTurn(w)
		if first {
			w.holders = nil // they are from an earlier report, which can be of any age
		}
		switch {
		case reached:
			return true
		case turn:
			p.request(ctx, w)
		default:
			select {
			case <-changed:
			case <-ctx.Done():
			}
		}
	}
	return false
}

// reached reports whether the member has already confirmed the revocation.
func (p *progress) reached(w *wait) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.confirms(w)
}

// takeTurn reports whether the revocation is confirmed, and if not, whether it is the caller's turn to send a request.
func (p *progress) takeTurn(w *wait) (reached, turn bool, changed <-chan struct{}) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.confirms(w) {
		return true, false, nil
	}
	turn = !p.asking
	p.asking = true
	return false, turn, p.changed
}

// confirms reports whether the wait is over, and otherwise records in w who delays it. The lock is held.
func (p *progress) confirms(w *wait) bool {
	if p.done >= w.position {
		return true
	}
	if w.user == "" {
		for _, pending := range p.pending {
			w.delayedBy(pending)
		}
		return false
	}
	own, unknown := w.delayedBy(p.pending[w.user]), w.delayedBy(p.pending[""])
	return p.reported >= w.position && !own && !unknown
}

// delayedBy reports whether a pending key ended at or before the revocation, and if so records its holders. Earlier
// entries count because a retry ends no key itself.
func (w *wait) delayedBy(pending *peerv1.PendingUser) bool {
	if pending == nil || pending.GetPosition() > w.position {
		return false
	}
	for _, h := range pending.GetHolders() {
		if len(w.holders) < maxNamed && !slices.Contains(w.holders, h) {
			w.holders = append(w.holders, h)
		}
	}
	return true
}

// request asks the member once, and then lets another caller ask: at once after a response, else after a while.
func (p *progress) request(ctx context.Context, w *wait) {
	res, err := p.ask(ctx, w)
	if err != nil {
		pace.Sleep(ctx, retryAfter)
		res = nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.asking, p.done, p.reported = false, max(p.done, res.GetPosition()), res.GetReportedThrough()
	p.pending = make(map[string]*peerv1.PendingUser, len(res.GetPending()))
	for _, pending := range res.GetPending() {
		p.pending[pending.GetUser()] = pending
	}
	close(p.changed)
	p.changed = make(chan struct{})
}

// ask returns the member's response. A member that has said goodbye is not asked: it has no leases out, and its next
// tick comes after the revocation.
func (p *progress) ask(ctx context.Context, w *wait) (*peerv1.AppliedResponse, error) {
	if p.goodbyes != nil && p.goodbyes.Ended(w.member.ID) {
		return &peerv1.AppliedResponse{Position: w.position}, nil
	}
	return p.nodes.RequestApplied(ctx, w.member, &peerv1.AppliedRequest{Position: w.position, Report: true})
}
