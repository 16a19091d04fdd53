// Package auditing stores a node's audit records. It gets them from the replicated state as the log is applied, writes them in
// the background, gets missing ones from other nodes, and serves them. It implements the service AuditService.
//
// The log does not wait long for the audit files. If too many records are queued, the node drops new ones, and gets them from
// other nodes later, as after a snapshot. A snapshot of the state is written only after its records: the log entries that they
// come from can be deleted afterwards, on all nodes at once.
package auditing

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/audit"
	"github.com/keyquorum/keyquorum/internal/fault"
)

// Store stores records. Its methods are safe for concurrent use. auditfile.Store is one, on disk.
type Store interface {
	// Head returns the head after the last stored record.
	Head() audit.Head
	// Append stores entries that follow the head before them: all of them durably, or none. It skips those that are stored
	// already. There is a gap if others are missing before them. It must not keep the slice.
	Append(before audit.Head, entries []audit.Entry) error
	// Fill stores missing entries.
	Fill(before audit.Head, entries []audit.Entry) error
	// Gaps returns what is missing before the head, the newest first.
	Gaps() []audit.Gap
	// Read returns consecutive entries, from the one with the number on or the first after it, and the head before them: about as
	// many as take up most bytes.
	Read(from uint64, most int) (before audit.Head, entries []audit.Entry, err error)
}

// Request gets entries from another node, as Store.Read returns them.
type Request func(ctx context.Context, id string, from uint64) (before audit.Head, entries []audit.Entry, err error)

// Space tells a Trail when to save disk space.
type Space interface {
	// SkipRecords reports whether to leave new records to other nodes, and fetch them later.
	SkipRecords() bool
	// MayFetch reports whether there is space for missing records.
	MayFetch() bool
}

// Config configures a Trail. All fields except Most and Space are required.
type Config struct {
	Store Store
	// Block makes Failing return an error if the store fails, so that no change is made without a record.
	Block bool
	// Peers returns the ids of the other members, and Ask asks one of them.
	Peers   func() []string
	Request Request
	// Most limits the queue of entries; 65536 if zero.
	Most   int
	Logger *slog.Logger
	Space  Space
}

const (
	// appendTimeout is how long Append waits for space in the queue, and flushTimeout how long Flush waits for the store.
	appendTimeout = 100 * time.Millisecond
	flushTimeout  = 30 * time.Second
)

// chunk is a sequence of entries and the head before them.
type chunk struct {
	before  audit.Head
	entries []audit.Entry
}

func (c *chunk) last() audit.Head { return c.entries[len(c.entries)-1].Head() }

// Trail stores a node's audit records. Its methods are safe for concurrent use.
type Trail struct {
	cfg Config

	mu sync.Mutex
	// queue has the entries to write, and waiting is their number. The first ones may be being written.
	queue   []chunk
	waiting int
	// dropping is true from when the queue was full until it is half empty.
	dropping bool
	// skipped is the last record that bypassed the queue, in a restored snapshot or for lack of space. Records up to it
	// can be missing after the last stored one.
	skipped audit.Head
	// failure is the error of the last write, or nil.
	failure error
	ended   bool
	// changed is closed when one of these fields or the store has changed.
	changed chan struct{}
	// counts has only the counters.
	counts Health
	// unfilled has the ends of the gaps that no node could fill, and when they were asked.
	unfilled map[uint64]time.Time
}

var _ fsm.Audit = (*Trail)(nil)

// New returns a Trail, which writes nothing until Run.
func New(cfg Config) *Trail {
	cfg.Most = cmp.Or(cfg.Most, 65536)
	return &Trail{cfg: cfg, changed: make(chan struct{}), unfilled: make(map[uint64]time.Time)}
}

// broadcast wakes everything that waits for a change. The lock is held.
func (t *Trail) broadcast() {
	close(t.changed)
	t.changed = make(chan struct{})
}

// await waits until ready returns true or done can be read. Then it returns what ready returns. The lock is held, except while it
// waits.
func await[T any](t *Trail, done <-chan T, ready func() bool) bool {
	for !ready() {
		changed := t.changed
		t.mu.Unlock()
		select {
		case <-changed:
			t.mu.Lock()
		case <-done:
			t.mu.Lock()
			return ready()
		}
	}
	return true
}

// Append implements fsm.Audit. If the queue is full, it waits a little, and then drops the entries.
func (t *Trail) Append(before audit.Head, entries []audit.Entry) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.cfg.Space != nil && t.cfg.Space.SkipRecords() {
		t.counts.Dropped += uint64(len(entries))
		t.skipped = entries[len(entries)-1].Head()
		return
	}
	if t.dropping || t.waiting >= t.cfg.Most && !t.awaitSpace() {
		t.counts.Dropped += uint64(len(entries))
		return
	}
	t.queue = append(t.queue, chunk{before, entries})
	t.waiting += len(entries)
	t.broadcast()
}

// awaitSpace waits for space in the queue. If there is none in time, the Trail drops new entries until the queue is half empty.
func (t *Trail) awaitSpace() bool {
	if await(t, time.After(appendTimeout), func() bool { return t.waiting < t.cfg.Most }) {
		return true
	}
	t.cfg.Logger.Error("audit records come faster than they can be written: some are dropped here, and fetched from other nodes later", "waiting", t.waiting)
	t.dropping = true
	return false
}

// Restored implements fsm.Audit.
func (t *Trail) Restored(head audit.Head) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.skipped = head
	t.broadcast()
}

var errEnded = errors.New("the node is shutting down")

// Flush implements fsm.Audit. It returns nil without waiting if the store fails and Config.Block is false.
func (t *Trail) Flush(head audit.Head) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	flushed := func() bool { return len(t.queue) == 0 || t.queue[0].before.Sequence >= head.Sequence }
	await(t, time.After(flushTimeout), func() bool { return flushed() || t.ended || t.failure != nil })
	switch {
	case flushed():
		return nil
	case t.ended:
		return errEnded
	case t.failure == nil:
		return fmt.Errorf("%d audit records wait to be written", t.waiting)
	case t.cfg.Block:
		return t.failure
	}
	return nil
}

// Failing returns an error that wraps fault.ErrAudit if no change that needs a record should be made now.
func (t *Trail) Failing() error {
	if !t.cfg.Block {
		return nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case t.failure != nil:
		return fmt.Errorf("%w: %w", fault.ErrAudit, t.failure)
	case t.waiting > t.cfg.Most/2:
		return fmt.Errorf("%w: it is slow, and %d records wait", fault.ErrAudit, t.waiting)
	}
	return nil
}

// Warnings returns what an operator should know about the audit files.
func (t *Trail) Warnings() []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case t.failure != nil:
		return []string{fmt.Sprintf("audit records cannot be written (%v): free space, or check the disk", t.failure)}
	case t.waiting > t.cfg.Most/2:
		return []string{fmt.Sprintf("%d audit records are waiting to be written: check the disk's speed", t.waiting)}
	}
	return nil
}

// Run writes entries and fills gaps until ctx ends. Then it writes the rest of the queue. It returns nil.
func (t *Trail) Run(ctx context.Context) error {
	var all sync.WaitGroup
	all.Go(func() { t.write(ctx) })
	all.Go(func() { t.fill(ctx) })
	all.Wait()
	return nil
}

// Store returns the store.
func (t *Trail) Store() Store { return t.cfg.Store }

// Health is the state of a Trail, for metrics.
type Health struct {
	// Head is the number of the last stored record. Waiting and Missing are numbers of records that are not stored yet: those in
	// the queue, and those to get from other nodes.
	Head, Waiting, Missing uint64
	// Failing reports whether the last write failed.
	Failing bool
	// Written, Filled and Dropped count records, and Failures failed writes, since the start.
	Written, Filled, Dropped, Failures uint64
}

// Health returns the present state.
func (t *Trail) Health() Health {
	head, gaps := t.cfg.Store.Head(), t.gaps()
	t.mu.Lock()
	defer t.mu.Unlock()
	h := t.counts
	h.Head, h.Waiting, h.Failing = head.Sequence, uint64(t.waiting), t.failure != nil
	for _, g := range gaps {
		h.Missing += g.Len()
	}
	return h
}
