package revocation

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/internal/pace"
)

// wait is one revocation's wait for one member.
type wait struct {
	member   fsm.Member
	position uint64
	user     string        // empty for all users
	deadline time.Duration // by Mono; after it, the member cannot be fresh without the entry

	confirmed bool
	took      time.Duration
	holders   []string // the overdue lease holders that it has waited for
}

// Wait returns once the entry in res is final: every node has confirmed it, or is too stale to verify. The entry must
// have been applied on this node. Wait also waits if the entry changed nothing.
//
// It skips lease holders that can only have cached keys of other users. The empty user stands for all users.
//
// If ctx ends first, the error wraps fault.ErrOutcomeUnknown: the change was made, but some node may not have it yet.
func (r *Revocation) Wait(ctx context.Context, res fsm.Result, user string) (Outcome, error) {
	begun := r.cfg.Mono()
	waits := r.plan(res, user, begun)
	r.cfg.CommitNow()
	until, former := r.formerDeadline(res.Verifiers.Former, begun)
	o := Outcome{Finality: Finality{Expired: former}}
	if until-begun >= slow {
		o.SlowNodes = []string{"a recently removed node"}
	}

	r.askAll(ctx, waits, begun)
	for _, w := range waits {
		if o.add(w); !w.confirmed {
			until = max(until, w.deadline)
		}
	}
	final := r.sleepUntil(ctx, until)

	r.record(o, r.cfg.Mono()-begun, final)
	if !final {
		return o, fmt.Errorf("%w: the change was made, but not all nodes are known to have it (%w)", fault.ErrOutcomeUnknown, ctx.Err())
	}
	return o, nil
}

// plan returns a wait for each member. Its deadline counts from the member's last request for a tick. Later requests do
// not move it: the entry has been applied here, so their ticks come after it.
func (r *Revocation) plan(res fsm.Result, user string, begun time.Duration) []*wait {
	waits := make([]*wait, len(res.Verifiers.Members))
	for i, m := range res.Verifiers.Members {
		heard, ok := r.cfg.Heard(m.ID)
		if !ok {
			heard = begun
		}
		waits[i] = &wait{member: m, position: res.Position, user: user, deadline: min(heard, begun) + r.window()}
	}
	return waits
}

// window returns how long a node that lacks an entry can stay fresh.
func (r *Revocation) window() time.Duration {
	s := r.cfg.State().View().Settings().MaxStaleness
	return s + s/4
}

// askAll asks the members in parallel, and returns when each has confirmed or is past its deadline.
func (r *Revocation) askAll(ctx context.Context, waits []*wait, begun time.Duration) {
	var all sync.WaitGroup
	for _, w := range waits {
		all.Go(func() {
			w.confirmed = r.askMember(ctx, w)
			w.took = r.cfg.Mono() - begun
		})
	}
	all.Wait()
}

// askMember reports whether the member confirms before its deadline. A member that is already past it gets no request.
func (r *Revocation) askMember(ctx context.Context, w *wait) bool {
	p := r.progressOf(w.member.ID)
	if r.cfg.Mono() > w.deadline {
		return p.reached(w)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		r.sleepUntil(ctx, w.deadline)
		cancel()
	}()
	return p.await(ctx, w)
}

// sleepUntil waits until the deadline has passed by Mono, and returns false if ctx ends first. Timers use a clock that
// can stop while the machine is asleep, so it reads Mono again after each.
func (r *Revocation) sleepUntil(ctx context.Context, deadline time.Duration) bool {
	for {
		left := deadline - r.cfg.Mono()
		if left < 0 {
			return true
		}
		if !pace.Sleep(ctx, left+time.Microsecond) {
			return false
		}
	}
}
