package datadir

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"time"

	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/keyquorum/keyquorum/internal/filelock"
)

// defaultSyncLimit is much longer than a write takes on a busy disk, and short enough that a hanging disk does not leave the
// cluster without a leader for long.
const defaultSyncLimit = 10 * time.Second

// StoreOptions configure a Store. The zero value is valid.
type StoreOptions struct {
	// OnHang is called at most once, when the store cannot be used any more: a write took longer than 10 s, a write failed, or
	// a record is damaged. The error says which. The node must then end. OnHang must return soon, as it may run inside the call
	// that failed. If it is nil, the error is only logged.
	OnHang func(error)
	// Logger receives messages for the operator; nil for none.
	Logger *slog.Logger
	// Registerer receives the store's metrics; nil for none.
	Registerer prometheus.Registerer

	syncLimit time.Duration // defaultSyncLimit if zero
}

// Store is a raft.LogStore and a raft.StableStore in one bbolt file, with a journal in front of it (see journal.go).
// It is safe for concurrent use. It returns either what was stored or an error. raft-boltdb alone would return a flipped
// bit as another entry, a missing page as a shorter log, and a missing vote as no vote, and a damaged tree would end the
// process. A member that acts on such data can undo what the majority has acknowledged. So:
//
//   - Each entry is stored with its index and a checksum (CRC-64, which detects damage but not forgery).
//   - A separate record, the tail, has the last index. It is written together with the entries, so that a log that has lost its
//     end is noticed.
//   - Term and vote are in one record with a checksum, which is read only at the start.
//   - Before bbolt opens the file, the survey checks both meta pages, all used pages, all keys and all checksums. A file that
//     is damaged, from another program, or of a newer format is refused and not changed. Panics and memory faults become
//     errors.
//   - A new file is created under another name and then renamed, so an incomplete file must be damaged.
//
// If a crash interrupts a write, bbolt undoes it, as it writes the meta page last. bbolt would also ignore a damaged meta page
// and use the other one, but the store refuses the file. A disk writes the 80 bytes of a meta page at once, so a crash cannot
// be the cause, and using the older page would lose a write.
//
// After a failed write, the store accepts no more writes: the kernel may have dropped the pages and then report the next fsync
// as successful. Raft 1.8.0 panics if it cannot save a term or read a committed entry. After other errors it continues, so
// OnHang has to end the node.
//
// The store cannot notice a disk that reports a page as written but keeps the old one. bbolt refers to a page only by
// its number, so an older root page in the place of the new one gives a valid store without the latest writes.
//
// For a key that was never set, Get and GetUint64 return the error with the text "not found", as raft expects.
type Store struct {
	*Watchdog
	checked *checked
}

// OpenStore opens the store at path, or creates it; its directory must exist. A node uses Dir.OpenStore instead. The error
// wraps ErrInUse, ErrDamaged or ErrFormat if one of them is the reason. Nothing was changed then.
func OpenStore(path string, o StoreOptions) (*Store, error) {
	o.syncLimit = cmp.Or(o.syncLimit, defaultSyncLimit)
	o.Logger = cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
	alarm := once(func(err error) {
		o.Logger.Error("the Raft store cannot be used any more", "error", err)
		if o.OnHang != nil {
			o.OnHang(err)
		}
	})
	c := &checked{path: path, alarm: alarm, took: promauto.With(o.Registerer).NewHistogramVec(prometheus.HistogramOpts{
		Name:    "keyquorum_store_write_seconds",
		Help:    "Duration of writes to the Raft store, including fsync.",
		Buckets: prometheus.ExponentialBuckets(0.0001, 2, 18), // 0.1 ms to 13 s
	}, []string{"operation"})}
	for _, op := range []operation{opAppend, opDelete, opSet} {
		c.took.WithLabelValues(string(op)) // present from the start
	}
	if err := c.open(); err != nil {
		return nil, fmt.Errorf("the Raft store: %w", err)
	}
	return &Store{Watchdog: Watch(c, o.syncLimit, alarm), checked: c}, nil
}

// startJournal gives the store a journal, unless it has one. No older release can open the store afterwards.
func (s *Store) startJournal() error {
	defer s.guard("creating the journal")()
	return s.checked.startJournal()
}

// Close waits for the write in progress, and closes the file. Later calls return ErrClosed.
func (s *Store) Close() error { return s.checked.close() }

// open locks the file, surveys it, and only then opens it with bbolt.
func (c *checked) open() error {
	_, err := os.Lstat(c.path)
	if errors.Is(err, fs.ErrNotExist) {
		err = create(c.path)
	}
	if err != nil {
		return err
	}
	if c.file, err = os.OpenFile(c.path, os.O_RDWR, 0); err != nil {
		return err
	}
	if err = c.load(); err != nil {
		return errors.Join(err, c.abandon())
	}
	return nil
}

// load checks the file, and opens it with bbolt.
func (c *checked) load() error {
	if err := filelock.Lock(c.file); err != nil {
		return fmt.Errorf("%s: %w", c.path, err)
	}
	found, err := c.survey()
	switch {
	case errors.Is(err, ErrFormat):
		return fmt.Errorf("%s: %w", c.path, err)
	case err != nil:
		return damaged(c.path, "the file", err)
	}
	log, behind, err := found.entries()
	if err != nil {
		return damaged(c.path, "the end of the log", err)
	}
	c.log.Store(&log)
	c.stable.Store(&found.stable)
	c.pending.Store(new(pending))
	if err := c.replay(found.checkpoint()); err != nil {
		return err
	}
	// raft-boltdb begins with a transaction, which also syncs what a killed process has left in the file.
	if err := c.connect(); err != nil || behind == 0 || c.readOnly {
		return err
	}
	return c.drop(log.last()+1, behind)
}

// survey checks the whole file. Even a file without any valid structure must not end the process.
func (c *checked) survey() (found survey, err error) {
	err = contain(func() (err error) {
		found, err = surveyFile(c.file)
		return err
	})
	return found, err
}

// connect opens the file, which is already open and locked, with bbolt.
func (c *checked) connect() error {
	bo := boltOptions()
	bo.ReadOnly = c.readOnly
	bo.OpenFile = func(string, int, fs.FileMode) (*os.File, error) { return c.file, nil }
	err := c.bolt(func() (err error) {
		c.conn, err = raftboltdb.New(raftboltdb.Options{Path: c.path, BoltOptions: bo})
		return err
	})
	var p *panicError
	switch {
	case errors.As(err, &p):
		return damaged(c.path, "the file", err)
	case err != nil:
		return fmt.Errorf("open %s: %w", c.path, err)
	}
	return nil
}
