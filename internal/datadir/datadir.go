// Package datadir has everything that a member stores on its disk: its identity, Raft's log, term and vote, and the snapshots.
// Raft is safe only if a member never forgets a vote or an entry that it has acknowledged. So a data directory is either
// intact, or it is refused:
//
//   - Only one process at a time uses it.
//   - node.json has the format and the member's UUID, with a checksum. An empty directory gets a new UUID: a member that has
//     lost its directory joins as a new one. A directory in which only node.json or only the store is missing is refused.
//   - Proofs, one for each master key, show whether the keyring is the same as at earlier starts.
//   - The directory and its files belong to this process's user, and others (see plainfile.Others) cannot write to them. Links
//     out of the directory are not followed.
//
// Nothing is changed in a directory that is refused, except for the lock file and a log line. A directory with a newer format
// is not even locked.
//
// The order at a start is Open, CheckKeyring, OpenStore, Snapshots, and then node/consensus/raftstore, which checks that
// snapshots and log fit together.
package datadir

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/keyquorum/keyquorum/internal/filelock"
	"github.com/keyquorum/keyquorum/internal/plainfile"
)

// Names inside the directory.
const (
	lockFile     = "lock"
	identityFile = "node.json"
	storeFile    = "raft.db"
	journalFile  = storeFile + journalSuffix
	auditDir     = "audit"
	snapshotsDir = "snapshots" // the name that raft.FileSnapshotStore uses
)

var (
	// ErrInUse means that another process uses the directory, or another Store the file.
	ErrInUse = filelock.ErrInUse
	// ErrFormat means that a newer version of this program wrote the directory or the store. Nothing was changed in it.
	ErrFormat = errors.New("of a newer format")
	// ErrDamaged means that the directory or the store is not as this member left it.
	ErrDamaged = errors.New("damaged")
	// ErrPermissions means that the directory, or a file in it, belongs to another user, or that others can write to it.
	ErrPermissions = errors.New("open to others")
)

// Options configure a Dir. The zero value is valid.
type Options struct {
	// Logger receives messages for the operator; nil for none.
	Logger *slog.Logger
}

// Dir is a data directory that this process has locked. Its methods are not safe for concurrent use, except ID and those that
// return paths.
type Dir struct {
	path  string
	lock  *os.File
	log   *slog.Logger
	idMu  sync.Mutex // serializes changes of id while the node runs
	id    identity
	store *Store // nil before OpenStore
	// journaled is set once the store has a journal.
	journaled bool
	closed    bool
}

// Open opens the data directory at path, and creates it if it is missing. Its parent must exist. The error says what is wrong
// and what to do, and wraps ErrInUse, ErrFormat, ErrDamaged or ErrPermissions if one of them is the reason.
func Open(path string, o Options) (*Dir, error) {
	o.Logger = cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
	abs, err := filepath.Abs(path)
	if err != nil {
		return nil, fmt.Errorf("data directory %s: %w", path, err)
	}
	d := &Dir{path: abs, log: o.Logger}
	if err := d.open(); err != nil {
		return nil, fmt.Errorf("data directory %s: %w", abs, errors.Join(err, d.Close()))
	}
	return d, nil
}

func (d *Dir) open() error {
	if err := d.ensure(); err != nil {
		return err
	}
	// Check the format first, since a newer one may use another lock.
	if _, err := readIdentity(d.file(identityFile)); errors.Is(err, ErrFormat) {
		return err
	}
	if err := d.hold(); err != nil {
		return err
	}
	id, err := readIdentity(d.file(identityFile))
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return d.createIdentity()
	case err != nil:
		return err
	}
	d.id = id
	return d.checkStore()
}

// ensure creates the directory, or checks the existing one.
func (d *Dir) ensure() error {
	info, err := os.Stat(d.path)
	if errors.Is(err, fs.ErrNotExist) {
		return d.make()
	}
	if err != nil {
		return fmt.Errorf("it cannot be read: %w", err)
	}
	if !info.IsDir() {
		return errors.New("it is not a directory: name one, or a path where it can be made")
	}
	if err := checkVolume(d.path, info); err != nil {
		return err
	}
	if owner, _ := plainfile.Owner(info); owner == os.Geteuid() && plainfile.Others(info) != 0 {
		d.log.Warn("other users can read the data directory: mode 0700 is enough", "path", d.path)
	}
	return nil
}

func (d *Dir) make() error {
	if err := os.Mkdir(d.path, 0o700); err != nil {
		return fmt.Errorf("it cannot be created, and its parent must exist: %w", err)
	}
	return plainfile.Sync(filepath.Dir(d.path))
}

// createIdentity gives an empty directory an identity.
func (d *Dir) createIdentity() error {
	entries, err := os.ReadDir(d.path)
	if err != nil {
		return fmt.Errorf("it cannot be read: %w", err)
	}
	for _, e := range entries {
		if isContent(e.Name()) {
			return fmt.Errorf("it is %w: %s is missing, although %s exists: put %[2]s back, or, if this is a former member, "+
				"empty the directory and let it join as a new member; if it is not Keyquorum's, name another directory",
				ErrDamaged, identityFile, e.Name())
		}
	}
	id, err := uuid.NewRandom()
	if err != nil {
		return err
	}
	return d.save(identity{Format: 1, ID: id.String(), Created: time.Now().UTC().Truncate(time.Second)})
}

// checkStore checks that a member that has had a store still has it.
func (d *Dir) checkStore() error {
	info, err := os.Lstat(d.file(storeFile))
	switch {
	case err == nil:
		if err := checkFile(d.file(storeFile), info); err != nil {
			return err
		}
		return d.storeCreated() // a crash may have prevented this
	case !errors.Is(err, fs.ErrNotExist):
		return err
	case d.id.Store:
		return fmt.Errorf("it is %w: %s is missing, and with it this member's votes and log: put it back, or "+
			"empty the directory and let it join as a new member", ErrDamaged, storeFile)
	}
	return nil
}

// OpenStore opens Raft's store, or creates it in a new directory. From then on, the directory is refused without it.
func (d *Dir) OpenStore(o StoreOptions) (*Store, error) {
	s, err := OpenStore(d.file(storeFile), o)
	if err != nil {
		return nil, err
	}
	if err := d.storeCreated(); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	d.store, d.journaled = s, s.checked.journal != nil
	return s, nil
}

func (d *Dir) storeCreated() error {
	if d.id.Store {
		return nil
	}
	next := d.id
	next.Store = true
	return d.save(next)
}

// ID returns the member's UUID.
func (d *Dir) ID() string { return d.id.ID }

// Audit returns the path of the folder for audit files.
func (d *Dir) Audit() string { return d.file(auditDir) }

func (d *Dir) file(name string) string { return filepath.Join(d.path, name) }

// Close unlocks the directory. All other files in it must be closed before.
func (d *Dir) Close() error {
	if d.lock == nil || d.closed {
		return nil
	}
	d.closed = true
	return d.lock.Close()
}
