package auditing

import (
	"context"
	"slices"
	"time"

	"github.com/keyquorum/keyquorum/internal/audit"
)

const (
	// maxGroup is how many entries are written at once.
	maxGroup = 8192
	// gather is how long entries wait for more, to be written together. Nothing waits for the records, and their syncs slow down
	// those of the log.
	gather = 100 * time.Millisecond
	// retry is the pause after a failed write, and the shortest one between attempts to fill gaps.
	retry = time.Second
)

// write writes queued entries until ctx ends, and then the rest of the queue, unless the store fails.
func (t *Trail) write(ctx context.Context) {
	t.mu.Lock()
	defer t.mu.Unlock()
	var c chunk
	for await(t, ctx.Done(), func() bool { return len(t.queue) > 0 }) {
		c = t.group(c.entries[:0])
		t.mu.Unlock()
		err := t.cfg.Store.Append(c.before, c.entries)
		t.mu.Lock()
		t.written(c, err)
		clear(c.entries)
		wait := gather
		if err != nil {
			wait = retry
		}
		waiting, cancel := context.WithTimeout(ctx, wait)
		await(t, waiting.Done(), func() bool { return err == nil && t.waiting >= maxGroup })
		cancel()
		if err != nil && ctx.Err() != nil {
			break
		}
	}
	t.ended = true
	t.broadcast()
}

// group copies the first entries of the queue into buffer, up to a gap or maxGroup. The lock is held.
func (t *Trail) group(buffer []audit.Entry) chunk {
	c := chunk{t.queue[0].before, buffer}
	for i, next := range t.queue {
		if i > 0 && next.before != c.last() {
			break
		}
		c.entries = append(c.entries, next.entries[:min(len(next.entries), maxGroup-len(c.entries))]...)
	}
	return c
}

// written records whether the first entries of the queue were written, and removes them from it. The lock is held.
func (t *Trail) written(c chunk, err error) {
	defer t.broadcast()
	switch {
	case err != nil && t.failure == nil && t.cfg.Block:
		t.cfg.Logger.Error("the audit file cannot be written: this node refuses writes as the leader until that works again; free some disk space, or check the disk", "error", err)
	case err != nil && t.failure == nil:
		t.cfg.Logger.Error("the audit file cannot be written: changes continue without a record here; free some disk space, or check the disk", "error", err)
	case err == nil && t.failure != nil:
		t.cfg.Logger.Info("the audit file can be written again")
	}
	if t.failure = err; err != nil {
		t.counts.Failures++
		return
	}
	whole, rest := 0, len(c.entries)
	for ; rest > 0 && rest >= len(t.queue[whole].entries); whole++ {
		rest -= len(t.queue[whole].entries)
	}
	if t.queue = slices.Delete(t.queue, 0, whole); rest > 0 {
		t.queue[0] = chunk{c.last(), t.queue[0].entries[rest:]}
	}
	t.waiting -= len(c.entries)
	t.counts.Written += uint64(len(c.entries))
	if t.waiting <= t.cfg.Most/2 {
		t.dropping = false
	}
}
