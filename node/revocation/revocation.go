// Package revocation waits until no node can accept what was revoked.
//
// A node that has applied the entry does not. One that has not stays fresh for a while, and refuses after that. So the leader
// asks all nodes that may be fresh whether they have applied the entry. If a node does not answer, it waits until that node
// cannot be fresh any more: max-staleness and a quarter by its own clock, since each clock can run a tenth too slow or too fast.
// That time starts when the node last asked for a tick, or when this node began to lead, if that is later. So it does not wait
// for a node that has been away for longer.
//
// The nodes that may be fresh are the members, voters or not, and former members. A former member counts until that time has
// passed since this node applied its removal, or was started.
package revocation

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/node/internal/pace"
)

// checkInterval is the time between two checks of the former members.
const checkInterval = 500 * time.Millisecond

// Config is what a Revocation works with. Fields without a stated default are required.
type Config struct {
	// State returns the node's state.
	State func() *fsm.State
	// Mono reads a clock that only runs forward and counts the time that the machine was asleep.
	Mono func() time.Duration
	// Applied returns how far the member has applied the log, with no caller that still uses what was revoked until then, once that is
	// at least the position. It returns the position also if the member has ended, and will be fresh again only with the position. The
	// member can be this node. It is used only if Nodes is nil.
	Applied func(ctx context.Context, member fsm.Member, position uint64) (uint64, error)
	// Nodes replaces Applied, and lets a logout skip lease holders of other users; optional.
	Nodes Nodes
	// Goodbyes knows the members that have shut down; nil to ask all members.
	Goodbyes Goodbyes
	// Heard returns when the member last asked for a tick, or when this node began to lead, if that is later; by Mono. It returns
	// false if this node does not know, as when it does not lead.
	Heard func(member string) (at time.Duration, ok bool)
	// Propose commits a command.
	Propose func(context.Context, fsm.Command) (fsm.Result, error)
	// CommitNow tells the followers at once how far the log is committed.
	CommitNow func()
	// Leading reports whether this node leads.
	Leading func() bool
	// Origin is recorded when former members are forgotten.
	Origin fsm.Origin
	// Logger gets the nodes that did not answer in time; nil for no log.
	Logger *slog.Logger
}

// Revocation waits for revocations. Its methods are safe for concurrent use.
type Revocation struct {
	cfg Config

	mu sync.Mutex
	// seen is when each former member was first found in the state, by Mono.
	seen  map[string]time.Duration
	state *fsm.State

	// members are how far the members have come, by id.
	members map[string]*progress
}

// New makes a Revocation. Run must follow.
func New(cfg Config) *Revocation {
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	if cfg.Nodes == nil {
		cfg.Nodes = appliedFunc(cfg.Applied)
	}
	return &Revocation{cfg: cfg, seen: make(map[string]time.Duration), members: make(map[string]*progress)}
}

// Finality says why no node accepts what was revoked any more.
type Finality struct {
	// Applied is the number of nodes that have the change, and Expired the number of those that did not say so in time, or are
	// former members.
	Applied, Expired int
}

// window returns how long a node that lacks an entry can stay fresh.
func (r *Revocation) window() time.Duration {
	s := r.cfg.State().View().Settings().MaxStaleness
	return s + s/4
}

// Settle waits until all nodes have the change in res, or cannot be fresh any more. It also waits if the entry changed nothing.
// It is called once the entry has been applied here. If ctx ends first, the error wraps fault.ErrOutcomeUnknown: the change was
// made, and some node may not have it yet.
func (r *Revocation) Settle(ctx context.Context, res fsm.Result) (Finality, error) {
	o, err := r.SettleUser(ctx, res, "")
	return o.Finality, err
}

// SettleUser is Settle for a logout of one user: it does not wait for lease holders that can only have ended keys of
// other users. The empty user stands for all users.
func (r *Revocation) SettleUser(ctx context.Context, res fsm.Result, user string) (Outcome, error) {
	begun := r.cfg.Mono()
	deadlines := r.deadlines(res.Verifiers.Members, begun)
	r.cfg.CommitNow()
	until, former := r.countedUntil(res.Verifiers.Former, begun)
	o := Outcome{Finality: Finality{Expired: former}}
	if until-begun >= slow {
		o.SlowNodes = []string{"a recently removed node"}
	}
	// Not peers.All: each member has its own deadline, which is needed also if it does not answer.
	waits := make([]wait, len(deadlines))
	var all sync.WaitGroup
	for i, m := range res.Verifiers.Members {
		w := &waits[i]
		*w = wait{member: m, position: res.Position, user: user}
		all.Go(func() {
			w.confirmed = r.await(ctx, w, deadlines[i])
			w.took = r.cfg.Mono() - begun
		})
	}
	all.Wait()
	for i := range waits {
		if o.add(&waits[i]); !waits[i].confirmed {
			until = max(until, deadlines[i])
		}
	}
	if !r.pass(ctx, until) {
		return o, fmt.Errorf("%w: the change was made, but not all nodes are known to have it (%w)", fault.ErrOutcomeUnknown, ctx.Err())
	}
	return o, nil
}

// deadlines returns when each of the members cannot be fresh any more without the entry. The entry has been applied here, so if a
// member asks from now on, its tick comes after the entry.
func (r *Revocation) deadlines(members []fsm.Member, begun time.Duration) []time.Duration {
	at := make([]time.Duration, len(members))
	for i, m := range members {
		heard, ok := r.cfg.Heard(m.ID)
		if !ok {
			heard = begun
		}
		at[i] = min(heard, begun) + r.window()
	}
	return at
}

// await reports whether the member has applied the position before its deadline. After the deadline, it does not ask.
func (r *Revocation) await(ctx context.Context, w *wait, deadline time.Duration) bool {
	p := r.progress(w.member.ID)
	if r.cfg.Mono() > deadline {
		return p.reached(w)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		r.pass(ctx, deadline)
		cancel()
	}()
	return p.await(ctx, w)
}

func (r *Revocation) progress(id string) *progress {
	r.mu.Lock()
	defer r.mu.Unlock()
	p := r.members[id]
	if p == nil {
		p = &progress{nodes: r.cfg.Nodes, goodbyes: r.cfg.Goodbyes, changed: make(chan struct{})}
		r.members[id] = p
	}
	return p
}

// pass waits until the deadline has passed by Mono; it returns false if ctx ends first. Timers use a clock that can stop while
// the machine is asleep, so it reads Mono again after each.
func (r *Revocation) pass(ctx context.Context, deadline time.Duration) bool {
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

// countedUntil returns until when former members count, and how many do.
func (r *Revocation) countedUntil(former []string, now time.Duration) (until time.Duration, counting int) {
	until = now - 1
	r.mu.Lock()
	defer r.mu.Unlock()
	r.see(r.cfg.State(), former, now)
	window := r.window()
	for _, id := range former {
		if end := r.seen[id] + window; end >= now {
			until = max(until, end)
			counting++
		}
	}
	return until, counting
}

// see notes the former members that are new here. now was read after they were found in the state: if this node was paused in
// between, they count from the later time.
func (r *Revocation) see(state *fsm.State, former []string, now time.Duration) {
	if state != r.state {
		r.state = state
		clear(r.seen)
	}
	for _, id := range former {
		if _, ok := r.seen[id]; !ok {
			r.seen[id] = now
		}
	}
}

// Run notes former members until ctx ends, and on the leader has the state forget those that cannot be fresh any more. It returns
// nil.
func (r *Revocation) Run(ctx context.Context) error {
	for range pace.Every(ctx, checkInterval) {
		if over := r.over(); len(over) > 0 && r.cfg.Leading() {
			r.forget(ctx, over)
		}
	}
	return nil
}

// over returns the former members that no longer count.
func (r *Revocation) over() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	state := r.cfg.State()
	former := state.View().Verifiers().Former
	now := r.cfg.Mono()
	r.see(state, former, now)
	return slices.DeleteFunc(slices.Clone(former), func(id string) bool {
		return now-r.seen[id] <= r.window()
	})
}

func (r *Revocation) forget(ctx context.Context, ids []string) {
	bounded, cancel := context.WithTimeout(ctx, r.window())
	defer cancel()
	_, err := r.cfg.Propose(bounded, fsm.Command{Origin: r.cfg.Origin, Op: fsm.ForgetMembers{IDs: ids}})
	if err != nil && ctx.Err() == nil {
		r.cfg.Logger.Debug("revocation: former members could not be forgotten", "error", err)
	}
}
