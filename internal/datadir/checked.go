package datadir

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/keyquorum/keyquorum/internal/filelock"
)

// operation is a kind of write, as named in the metrics.
type operation string

const (
	opAppend operation = "append"
	opDelete operation = "delete"
	opSet    operation = "set"
)

// checked is raft-boltdb's store with checksums for everything.
type checked struct {
	path  string
	file  *os.File // the file that bbolt has open
	conn  *raftboltdb.BoltStore
	alarm func(error)
	took  *prometheus.HistogramVec

	readOnly bool

	log    atomic.Pointer[spans]
	stable atomic.Pointer[stable]
	closed atomic.Bool
	// An entry leaves pending only once it is in bbolt.
	pending atomic.Pointer[pending]

	writing sync.Mutex // held during a write
	failed  error      // the error of the first write that failed; there are no more writes after it
	journal *journal   // nil before journalFormat

	broken atomic.Pointer[panicError]
}

// bolt calls f, which uses bbolt. If f panics, bbolt is never called again: it may hold its locks forever, for example if the
// kernel cannot read the meta page with which a transaction begins.
func (c *checked) bolt(f func() error) error {
	if p := c.broken.Load(); p != nil {
		return p
	}
	err := contain(f)
	if p, ok := errors.AsType[*panicError](err); ok {
		c.broken.Store(p)
	}
	return err
}

// FirstIndex returns the index of the first entry; 0 for none.
func (c *checked) FirstIndex() (uint64, error) { return c.log.Load().first(), c.alive() }

// LastIndex returns the index of the last entry; 0 for none.
func (c *checked) LastIndex() (uint64, error) { return c.log.Load().last(), c.alive() }

func (c *checked) alive() error {
	if c.closed.Load() {
		return ErrClosed
	}
	return nil
}

// GetLog reads the entry at index into l. It returns raft.ErrLogNotFound if the entry was never stored or was deleted, and an
// error that wraps ErrDamaged if the entry is not what was stored.
func (c *checked) GetLog(index uint64, l *raft.Log) error {
	if !c.log.Load().has(index) {
		return raft.ErrLogNotFound
	}
	err := c.read(index, l)
	if errors.Is(err, raft.ErrLogNotFound) && !c.log.Load().has(index) {
		return raft.ErrLogNotFound // deleted meanwhile
	}
	if err != nil && !errors.Is(err, ErrClosed) {
		err = damaged(c.path, fmt.Sprintf("log entry %d", index), err)
		c.alarm(err)
	}
	return err
}

// read reads the entry with this key, and decodes its envelope.
func (c *checked) read(key uint64, l *raft.Log) error {
	if err := c.alive(); err != nil {
		return err
	}
	if envelope := c.pending.Load().find(key); envelope != nil {
		return decodeEntry(bytes.Clone(envelope), key, l)
	}
	var raw raft.Log
	err := c.bolt(func() error { return c.conn.GetLog(key, &raw) })
	switch {
	case err == nil:
		return decodeEntry(raw.Data, key, l)
	case c.closed.Load():
		return ErrClosed
	}
	return err
}

// StoreLog stores one entry.
func (c *checked) StoreLog(l *raft.Log) error { return c.StoreLogs([]*raft.Log{l}) }

// StoreLogs stores entries durably: either all of them or none.
func (c *checked) StoreLogs(logs []*raft.Log) error {
	if len(logs) == 0 {
		return nil
	}
	c.writing.Lock()
	defer c.writing.Unlock()
	log, batch := *c.log.Load(), make([]*raft.Log, 0, len(logs)+1)
	for _, l := range logs {
		if l.Index == 0 || l.Index == tailIndex {
			return fmt.Errorf("no entry can have the index %d", l.Index)
		}
		w, err := wrap(l)
		if err != nil {
			return err
		}
		log, batch = log.add(l.Index), append(batch, w)
	}
	return c.store(batch, log)
}

// append stores the pending entries, more wrapped entries and the tail in bbolt, which empties the journal. log has
// the entries that the log then contains.
func (c *checked) append(batch []*raft.Log, log spans) error {
	next := c.journal.next()
	t, err := tail(log.last(), next)
	if err != nil {
		return err
	}
	err = c.write(opAppend, func() error { return c.conn.StoreLogs(slices.Concat(*c.pending.Load(), batch, pending{t})) })
	if err != nil {
		return err
	}
	c.pending.Store(new(pending))
	c.log.Store(&log)
	if c.journal != nil {
		c.journal.checkpoint, c.journal.used = next, 0
	}
	return nil
}

// DeleteRange deletes the entries from lo to hi, both included.
//
// If that changes the end of the log, or the journal has entries, the tail is updated first. After a crash between the
// two steps, the entries after the tail are deleted when the store is opened.
func (c *checked) DeleteRange(lo, hi uint64) error {
	c.writing.Lock()
	defer c.writing.Unlock()
	log := *c.log.Load()
	lo, hi = max(lo, log.first()), min(hi, log.last())
	if len(log) == 0 || lo > hi {
		return nil
	}
	rest := log.without(lo, hi)
	if rest.last() != log.last() || len(*c.pending.Load()) > 0 {
		if err := c.append(nil, rest); err != nil {
			return err
		}
	}
	c.log.Store(&rest)
	return c.drop(lo, hi)
}

func (c *checked) drop(lo, hi uint64) error {
	return c.write(opDelete, func() error { return c.conn.DeleteRange(lo, hi) })
}

// Set stores a value durably.
func (c *checked) Set(key, val []byte) error {
	c.writing.Lock()
	defer c.writing.Unlock()
	next, err := c.stable.Load().with(key, val)
	if err != nil {
		return err
	}
	err = c.write(opSet, func() error { return c.conn.Set([]byte(stableKey), next.encode()) })
	if err == nil {
		c.stable.Store(&next)
	}
	return err
}

// Get returns the value of key. The caller may keep and change it.
func (c *checked) Get(key []byte) ([]byte, error) {
	if err := c.alive(); err != nil {
		return nil, err
	}
	v, ok := (*c.stable.Load())[string(key)]
	if !ok {
		return nil, raftboltdb.ErrKeyNotFound
	}
	return append([]byte{}, v...), nil
}

// SetUint64 stores a number durably.
func (c *checked) SetUint64(key []byte, val uint64) error {
	return c.Set(key, binary.BigEndian.AppendUint64(nil, val))
}

// GetUint64 returns the number stored under key.
func (c *checked) GetUint64(key []byte) (uint64, error) {
	v, err := c.Get(key)
	if err != nil {
		return 0, err
	}
	if len(v) != 8 {
		return 0, fmt.Errorf("%q holds %d bytes, which are not a number", key, len(v))
	}
	return binary.BigEndian.Uint64(v), nil
}

// write runs one write. After the first one that fails, all others fail too; see Store. c.writing must be held.
func (c *checked) write(op operation, f func() error) error {
	if c.readOnly {
		return errReadOnly
	}
	if c.failed != nil || c.closed.Load() {
		return errors.Join(c.failed, c.alive())
	}
	start := time.Now()
	err := c.bolt(f)
	c.took.WithLabelValues(string(op)).Observe(time.Since(start).Seconds())
	if err == nil {
		return nil
	}
	c.failed = fmt.Errorf("%s: writing (%s) failed, and the store accepts no more writes until the node is restarted: %w",
		c.path, op, err)
	c.alarm(c.failed)
	return c.failed
}

// close closes the store. After a panic, bbolt is not called again, and its memory stays mapped until the process ends.
func (c *checked) close() error {
	if c.closed.Swap(true) {
		return nil
	}
	c.writing.Lock()
	defer c.writing.Unlock()
	return c.abandon()
}

// abandon closes the file, whether or not it was opened completely.
func (c *checked) abandon() error {
	if c.journal != nil {
		_ = c.journal.file.Close() // each write was synced
	}
	if c.conn != nil && c.broken.Load() == nil {
		return c.bolt(c.conn.Close)
	}
	// bbolt may have closed the file. While memory is still mapped, closing does not release the lock.
	err := errors.Join(filelock.Unlock(c.file), c.file.Close())
	if errors.Is(err, os.ErrClosed) {
		return nil
	}
	return err
}
