package freshness

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/internal/pace"
)

// The leader waits max-staleness/holdDivisor for other regular requests that can share a tick. So a large cluster costs as much as a
// small one.
const holdDivisor = 50

// TicksConfig is what Ticks works with. All fields are required.
type TicksConfig struct {
	// Propose commits a command.
	Propose func(context.Context, fsm.Command) (fsm.Result, error)
	// Mono reads a clock that only runs forward and counts the time that the machine was asleep.
	Mono func() time.Duration
	// View returns the node's newest view.
	View func() *fsm.View
	// Term returns Raft's current term.
	Term func() uint64
	// Origin is recorded with ticks.
	Origin fsm.Origin
}

// Ticks runs on the leader. It commits ticks, one at a time, each for all who asked before it was proposed. Its methods are safe
// for concurrent use.
type Ticks struct {
	cfg    TicksConfig
	wanted chan struct{}
	hurry  chan struct{}
	// led is the latest term in which this node led; nil before the first.
	led atomic.Pointer[leadership]

	mu   sync.Mutex
	next *tick // not proposed yet; nil while nobody asks
	// heard has the latest request of each member.
	heard map[string]*tickRequest
	ended bool
}

// leadership is a term in which this node led, and the time when it had applied all that earlier leaders committed.
type leadership struct {
	term  uint64
	since time.Duration // by Mono
}

// tickRequest is a member's request for a tick.
type tickRequest struct {
	at   time.Duration
	term uint64
	// given is the position of the tick that the member was given; 0 until then.
	given uint64
	// goodbye is set if the member has ended since.
	goodbye bool
}

// tick is one tick, and those who asked for it.
type tick struct {
	// notify is set if the followers have to hear at once that the tick is committed.
	notify bool
	done   chan struct{}
	res    fsm.Result // with err, to be read once done is closed
	err    error
}

// NewTicks makes Ticks. Nothing is proposed until Run.
func NewTicks(cfg TicksConfig) *Ticks {
	return &Ticks{cfg: cfg, wanted: make(chan struct{}, 1), hurry: make(chan struct{}, 1), heard: make(map[string]*tickRequest)}
}

// Tick returns the position of a tick that was proposed after the call, and is committed and applied here. It fails if this node
// does not lead, or if the asker was no member when the tick was applied: a revocation waits only for members.
func (t *Ticks) Tick(ctx context.Context, asker string, waited bool) (uint64, error) {
	if !t.cfg.View().Verifiers().Member(asker) { // refused early, so that it costs no log entry
		return 0, fmt.Errorf("%w: node %s", fault.ErrNoSuchMember, asker)
	}
	q := t.recordRequest(asker)
	k := t.join(waited, waited)
	select {
	case <-k.done:
	case <-ctx.Done():
		return 0, ctx.Err()
	}
	if k.err != nil {
		return 0, k.err
	}
	if !k.res.Verifiers.Member(asker) {
		return 0, fmt.Errorf("%w: node %s", fault.ErrNoSuchMember, asker)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	q.given = k.res.Position
	return q.given, nil
}

// recordRequest notes that a member has asked, before its tick can be proposed. So if a change is applied here and the member has not
// asked since, the change comes before any tick that the member will get. Requests of one member can be noted out of order: the
// latest counts.
func (t *Ticks) recordRequest(asker string) *tickRequest {
	q := &tickRequest{at: t.cfg.Mono(), term: t.cfg.Term()}
	t.mu.Lock()
	defer t.mu.Unlock()
	if before := t.heard[asker]; before != nil {
		q.at = max(q.at, before.at)
	}
	t.heard[asker] = q
	return q
}

// Heard returns when the member last asked, by Mono; false if it never did.
func (t *Ticks) Heard(member string) (at time.Duration, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	q := t.heard[member]
	if q == nil {
		return 0, false
	}
	return q.at, true
}

// BeginTerm records that this node leads in the term, and has applied all that earlier leaders committed. It does
// nothing if the term is already over.
func (t *Ticks) BeginTerm(term uint64) {
	if t.cfg.Term() == term {
		t.led.Store(&leadership{term: term, since: t.cfg.Mono()})
	}
}

// LastHeard returns the latest time, by Mono, at which a member can have asked any leader for a tick. That is its last
// request to this node, or BeginTerm if that is later. It returns false if this node has not led in the current term.
func (t *Ticks) LastHeard(member string) (at time.Duration, ok bool) {
	led := t.led.Load()
	if led == nil || t.cfg.Term() != led.term {
		return 0, false
	}
	heard, _ := t.Heard(member)
	return max(heard, led.since), true
}

// Goodbye notes that a member has ended. It fails if the member's latest request was not answered with the tick at the position: the
// goodbye can be late, and the member's next process fresh already.
func (t *Ticks) Goodbye(member string, position uint64) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	q := t.heard[member]
	if q == nil || q.given != position {
		return fmt.Errorf("%w: position %d is not that of node %s's last tick: ask for another", fault.ErrBehind, position, member)
	}
	q.goodbye = true
	return nil
}

// Ended reports whether the member has said goodbye, and has not asked since. Whatever runs there next is fresh only with all that has
// been applied here. A goodbye of an earlier term does not count, as the member can have asked another leader since.
func (t *Ticks) Ended(member string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	q := t.heard[member]
	return q != nil && q.goodbye && q.term == t.cfg.Term()
}

// CommitNow commits a tick at once: its message tells the followers how far the log is committed.
func (t *Ticks) CommitNow() { t.join(true, false) }

func (t *Ticks) join(atOnce, notify bool) *tick {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.ended {
		return endedTick()
	}
	if t.next == nil {
		t.next = &tick{done: make(chan struct{})}
	}
	t.next.notify = t.next.notify || notify
	pace.Wake(t.wanted)
	if atOnce {
		pace.Wake(t.hurry)
	}
	return t.next
}

func (t *Ticks) startTick() *tick {
	t.mu.Lock()
	defer t.mu.Unlock()
	k := t.next
	t.next = nil
	for _, c := range []chan struct{}{t.wanted, t.hurry} {
		select {
		case <-c:
		default:
		}
	}
	return k
}

// Run commits ticks until ctx ends, and returns nil.
func (t *Ticks) Run(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			t.end()
			return nil
		case <-t.wanted:
		}
		t.hold(ctx)
		if k := t.startTick(); k != nil {
			t.commit(ctx, k)
		}
	}
}

// hold waits for others to share the tick, unless a request is urgent.
func (t *Ticks) hold(ctx context.Context) {
	timer := time.NewTimer(t.cfg.View().Settings().MaxStaleness / holdDivisor)
	defer timer.Stop()
	select {
	case <-ctx.Done():
	case <-t.hurry:
	case <-timer.C:
	}
}

// commit proposes the tick. If a request waits for it, another tick follows at once, whose message tells the followers that the
// first is committed.
func (t *Ticks) commit(ctx context.Context, k *tick) {
	bounded, cancel := context.WithTimeout(ctx, t.cfg.View().Settings().MaxStaleness)
	defer cancel()
	k.res, k.err = t.cfg.Propose(bounded, fsm.Command{Origin: t.cfg.Origin, Op: fsm.Tick{}})
	close(k.done)
	if k.notify && k.err == nil {
		t.CommitNow()
	}
}

// end fails the requests that wait, and those that come later.
func (t *Ticks) end() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.ended = true
	if t.next != nil {
		t.next.err = fault.ErrShuttingDown
		close(t.next.done)
		t.next = nil
	}
}

func endedTick() *tick {
	k := &tick{done: make(chan struct{}), err: fault.ErrShuttingDown}
	close(k.done)
	return k
}
