package datadir

import (
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// Backend is everything that raft stores on disk, except snapshots.
type Backend interface {
	raft.LogStore
	raft.StableStore
}

// Watchdog passes all calls on to a Backend, and reports a write that does not return. raft's main loop waits for the disk,
// while a leader's heartbeats are sent by other goroutines. So a leader whose disk hangs stays leader, serves nobody, and there
// is no election (hashicorp/raft issue 503). Only ending the node helps.
//
// It is as safe for concurrent use as its Backend.
type Watchdog struct {
	Backend
	limit  time.Duration
	onHang func(error)
}

var _ Backend = (*Watchdog)(nil)

// Watch returns a Watchdog for b. It calls onHang once, in a new goroutine, when a write has taken longer than limit. The error
// says which write, and the limit. The write itself is not cancelled.
func Watch(b Backend, limit time.Duration, onHang func(error)) *Watchdog {
	return &Watchdog{Backend: b, limit: limit, onHang: once(onHang)}
}

func once(f func(error)) func(error) {
	var o sync.Once
	return func(err error) { o.Do(func() { f(err) }) }
}

// The limit is counted down in this many steps. A pause of the process or machine then costs only one step, however
// long it lasts, and is not blamed on the disk.
const steps = 10

// guard watches one write, until the returned function is called.
func (w *Watchdog) guard(format string, args ...any) (done func()) {
	g := &guarded{left: steps}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.timer = time.AfterFunc(w.limit/steps, func() {
		if g.step(w.limit / steps) {
			w.onHang(fmt.Errorf("%s has taken longer than %s: the disk hangs or is far too slow: "+
				"this node must end, so that the others can elect a leader", fmt.Sprintf(format, args...), w.limit))
		}
	})
	return g.end
}

// guarded is a write that is being watched.
type guarded struct {
	mu    sync.Mutex
	timer *time.Timer
	left  int // remaining steps; zero once the write is done
}

// step counts down one step, and reports whether it was the last.
func (g *guarded) step(length time.Duration) (over bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.left == 0 {
		return false
	}
	g.left--
	if g.left > 0 {
		g.timer.Reset(length)
	}
	return g.left == 0
}

func (g *guarded) end() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.left = 0
	g.timer.Stop()
}

// StoreLog stores one entry.
func (w *Watchdog) StoreLog(l *raft.Log) error { return w.StoreLogs([]*raft.Log{l}) }

// StoreLogs stores entries durably.
func (w *Watchdog) StoreLogs(logs []*raft.Log) error {
	defer w.guard("storing %d log entries", len(logs))()
	return w.Backend.StoreLogs(logs)
}

// DeleteRange deletes the entries from lo to hi, both included.
func (w *Watchdog) DeleteRange(lo, hi uint64) error {
	defer w.guard("deleting the log entries %d to %d", lo, hi)()
	return w.Backend.DeleteRange(lo, hi)
}

// Set stores a value durably.
func (w *Watchdog) Set(key, val []byte) error {
	defer w.guard("saving %q", key)()
	return w.Backend.Set(key, val)
}

// SetUint64 stores a number durably.
func (w *Watchdog) SetUint64(key []byte, val uint64) error {
	defer w.guard("saving %q", key)()
	return w.Backend.SetUint64(key, val)
}
