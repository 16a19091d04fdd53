package gossip

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/keyquorum/keyquorum/internal/pace"
)

// joinsAtOnce bounds how many nodes are tried at the same time, so that dead ones do not hold up live ones.
const joinsAtOnce = 8

// keepJoining connects to the seeds and to missing nodes until ctx ends. It tries often while no other node is known,
// and otherwise every intervals.heal, because nothing else reunites the two sides of a partition.
func (g *Gossip) keepJoining(ctx context.Context) {
	backoff := g.intervals.retryMin
	warned := false
	for {
		err := g.joinMissing(ctx)
		wait := g.intervals.heal
		if g.roster.alone() {
			wait, backoff = backoff, min(2*backoff, g.intervals.retryMax)
		} else {
			backoff = g.intervals.retryMin
		}
		warned = g.report(ctx, err, warned)
		if !pace.Sleep(ctx, jitter(wait)) {
			return
		}
	}
}

// jitter spreads the attempts of many nodes: wait, give or take a quarter.
func jitter(wait time.Duration) time.Duration {
	return wait*3/4 + rand.N(wait/2+1) //nolint:gosec // spreading needs no unpredictable numbers
}

// report warns once that no other node was reached, and logs when one is. It returns whether the warning still holds.
func (g *Gossip) report(ctx context.Context, err error, warned bool) bool {
	alone := g.roster.alone()
	switch {
	case err == nil && alone || ctx.Err() != nil:
		return warned
	case alone && !warned:
		g.log.Warn("gossip: no other node was reached; retrying", "error", oneLine(err))
	case !alone && warned:
		g.log.Info("gossip: reached other nodes", "nodes", len(g.roster.nodes()))
	case err != nil:
		g.log.Debug("gossip: a node was not reached; retrying", "error", oneLine(err))
	}
	return alone
}

// oneLine is the text of an error, which memberlist lays out over several lines.
func oneLine(err error) string { return strings.Join(strings.Fields(err.Error()), " ") }

// joinMissing connects to all seeds and missing nodes that are not known to be alive. The error lists the failures.
func (g *Gossip) joinMissing(ctx context.Context) error {
	seeds := slices.Concat(g.cfg.Seeds, g.roster.missing())
	slices.Sort(seeds)

	a := &attempt{Gossip: g, done: map[string]bool{g.own: true}}
	for _, n := range g.roster.nodes() {
		a.done[n.gossip] = true
	}
	var group errgroup.Group
	group.SetLimit(joinsAtOnce)
	for _, seed := range slices.Compact(seeds) {
		group.Go(func() error {
			a.join(ctx, seed)
			return nil
		})
	}
	_ = group.Wait()
	return errors.Join(a.errs...)
}

// attempt is one round of joining.
type attempt struct {
	*Gossip
	mu   sync.Mutex
	done map[string]bool // addresses that need no (further) try in this round
	errs []error
}

// join tries each address that a seed stands for.
func (a *attempt) join(ctx context.Context, seed string) {
	looking, cancel := context.WithTimeout(ctx, a.intervals.resolve)
	defer cancel()
	found, err := lookUp(looking, withPort(seed, DefaultPort))
	a.note(err)
	for _, addr := range found {
		if ctx.Err() != nil || !a.claim(addr.String()) {
			continue
		}
		if _, err := a.list.Join([]string{addr.String()}); err != nil {
			a.note(err)
		}
	}
}

// claim reports whether an address has not been tried in this round.
func (a *attempt) claim(addr string) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	first := !a.done[addr]
	a.done[addr] = true
	return first
}

func (a *attempt) note(err error) {
	if err == nil {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.errs = append(a.errs, err)
}
