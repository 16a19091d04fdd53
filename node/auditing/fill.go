package auditing

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/keyquorum/keyquorum/internal/audit"
	"github.com/keyquorum/keyquorum/internal/pace"
)

const (
	// maxFill is how many entries are fetched and stored at once. They get a file of their own.
	maxFill = 16384
	// unfilledFor is how long a gap is left alone after all other nodes have said that they cannot fill it.
	unfilledFor = 10 * time.Minute
	// maxRetry is the longest pause between attempts to fill gaps.
	maxRetry = 10 * time.Second
	// requestTimeout limits a request for one page of entries.
	requestTimeout = 10 * time.Second
)

// fill gets missing entries from other nodes until ctx ends.
func (t *Trail) fill(ctx context.Context) {
	for wait := retry; pace.Sleep(ctx, wait); {
		wait = min(2*wait, maxRetry)
		missing := t.missing()
		for slices.ContainsFunc(missing, func(g audit.Gap) bool { return t.fillGap(ctx, g) }) {
			wait, missing = retry, t.missing()
		}
		if len(missing) == 0 {
			wait = retry
		}
	}
}

// missing returns the gaps that another node may be able to fill.
func (t *Trail) missing() []audit.Gap {
	gaps := t.gaps()
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.DeleteFunc(gaps, func(g audit.Gap) bool {
		asked, ok := t.unfilled[g.To]
		return ok && time.Since(asked) < unfilledFor
	})
}

// gaps returns all gaps in the store, the newest first. The first one can be after its last record.
func (t *Trail) gaps() []audit.Gap {
	t.mu.Lock()
	skipped := t.skipped
	t.mu.Unlock()
	found := t.cfg.Store.Gaps() // without the lock, as the store can be waiting for the disk
	if head := t.cfg.Store.Head(); head.Sequence < skipped.Sequence {
		found = slices.Insert(found, 0, audit.Gap{From: head.Sequence + 1, To: skipped.Sequence, Last: skipped.Hash})
	}
	return found
}

// fillGap asks the other nodes for the end of a gap, in random order, until one has it. It returns false if none has.
func (t *Trail) fillGap(ctx context.Context, g audit.Gap) bool {
	if t.cfg.Space != nil && !t.cfg.Space.MayFetch() {
		return false
	}
	peers := t.cfg.Peers()
	answered := 0
	for _, i := range rand.Perm(len(peers)) { //nolint:gosec // it need not be secret
		id := peers[i]
		c, err := t.get(ctx, id, g)
		if ctx.Err() != nil {
			return false
		}
		if err != nil {
			t.cfg.Logger.Debug("missing audit records could not be fetched", "from_node", id, "error", err)
			continue
		}
		answered++
		if len(c.entries) > 0 {
			return t.filled(id, c)
		}
	}
	if answered == len(peers) && !t.forget(ctx, peers, g) {
		t.cfg.Logger.Error("audit records are missing here, and no other member has them", "from", g.From, "to", g.To)
		t.mu.Lock()
		t.unfilled[g.To] = time.Now()
		t.mu.Unlock()
	}
	return false
}

// get gets the end of a gap from another node, and checks it against the gap's last hash. It returns an empty chunk if the node
// does not have it.
func (t *Trail) get(ctx context.Context, id string, g audit.Gap) (chunk, error) {
	next := g.From
	if g.Len() > maxFill {
		next = g.To - maxFill + 1
	}
	var c chunk
	for next <= g.To {
		before, entries, err := t.request(ctx, id, next)
		if err != nil {
			return chunk{}, err
		}
		entries = slices.DeleteFunc(entries, func(e audit.Entry) bool { return e.Sequence > g.To })
		if len(entries) == 0 {
			return chunk{}, nil
		}
		if len(c.entries) == 0 || c.last() != before {
			c = chunk{before: before} // the node has a gap before these entries
		}
		c.entries = append(c.entries, entries...)
		next = c.last().Sequence + 1
	}
	if head, err := c.before.Follow(c.entries); err != nil || head.Hash != g.Last {
		t.cfg.Logger.Error("a node's audit records do not match the cluster's audit chain", "from_node", id, "from", c.before.Sequence+1, "to", g.To)
		return chunk{}, nil
	}
	return c, nil
}

func (t *Trail) request(ctx context.Context, id string, from uint64) (audit.Head, []audit.Entry, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	return t.cfg.Request(ctx, id, from)
}

// filled stores missing entries, and reports whether that worked.
func (t *Trail) filled(id string, c chunk) bool {
	if err := t.cfg.Store.Fill(c.before, c.entries); err != nil {
		t.cfg.Logger.Warn("missing audit records could not be written", "error", err)
		return false
	}
	t.cfg.Logger.Info("missing audit records were fetched", "from_node", id, "from", c.before.Sequence+1, "to", c.last().Sequence)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.counts.Filled += uint64(len(c.entries))
	t.broadcast()
	return true
}
