package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft"

	"github.com/keyquorum/keyquorum/internal/filelock"
)

var errReadOnly = errors.New("the data directory is open for reading only")

// ReadOnly is the data directory of a stopped node. It is checked as at a start and locked, but never changed, so it
// can be on a read-only file system.
type ReadOnly struct {
	dir   Dir
	store *checked
}

// OpenReadOnly opens an existing data directory. Its errors are those of Open and OpenStore.
func OpenReadOnly(path string) (*ReadOnly, error) {
	abs, err := filepath.Abs(path)
	if err != nil {
		return nil, fmt.Errorf("data directory %s: %w", path, err)
	}
	r := &ReadOnly{dir: Dir{path: abs}}
	if err := r.open(); err != nil {
		return nil, fmt.Errorf("data directory %s: %w", abs, errors.Join(err, r.Close()))
	}
	return r, nil
}

func (r *ReadOnly) open() (err error) {
	r.dir.id, err = readIdentity(r.dir.file(identityFile))
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%s: %w: name the directory that the node had as --data-dir", identityFile, fs.ErrNotExist)
	}
	if err != nil {
		return err
	}
	if err := r.hold(); err != nil {
		return err
	}
	file, err := openOwn(r.dir.file(storeFile), os.O_RDONLY)
	if err != nil {
		return err
	}
	r.store = &checked{path: r.dir.file(storeFile), file: file, alarm: func(error) {}, readOnly: true}
	return r.store.load()
}

// hold takes the directory's lock. A copy may lack the lock file; the store's own lock then keeps a node out.
func (r *ReadOnly) hold() (err error) {
	r.dir.lock, err = openOwn(r.dir.file(lockFile), os.O_RDONLY)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err == nil {
		err = filelock.Lock(r.dir.lock)
	}
	if errors.Is(err, ErrInUse) {
		return fmt.Errorf("it is %w by %s: stop the node first", ErrInUse, holderOf(r.dir.lock))
	}
	return err
}

// ID returns the member's UUID.
func (r *ReadOnly) ID() string { return r.dir.ID() }

// CheckKeyring returns an error that wraps fault.ErrKeyring if the node ran with another keyring.
func (r *ReadOnly) CheckKeyring(k Keyring) error {
	if err := r.dir.checkProofs(k); err != nil {
		return fmt.Errorf("data directory %s: name the keyring that the node ran with: %w", r.dir.path, err)
	}
	return nil
}

// Store returns the log, term and vote. Writes fail, except that DeleteRange hides entries from later reads, so that
// raftstore.Open can discard a log that a snapshot has replaced.
func (r *ReadOnly) Store() Backend { return readOnlyStore{r.store} }

// Snapshots returns the snapshots.
func (r *ReadOnly) Snapshots() raft.SnapshotStore {
	return readOnlySnapshots{Snapshots{path: r.dir.file(snapshotsDir)}}
}

// Close closes the store and unlocks the directory.
func (r *ReadOnly) Close() (err error) {
	if r.store != nil {
		err = r.store.close()
	}
	return errors.Join(err, r.dir.Close())
}

type readOnlyStore struct{ *checked }

// DeleteRange hides entries.
func (s readOnlyStore) DeleteRange(lo, hi uint64) error {
	rest := s.log.Load().without(lo, hi)
	s.log.Store(&rest)
	return nil
}
