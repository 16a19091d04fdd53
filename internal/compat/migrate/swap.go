package migrate

import (
	"errors"
	"os"
	"path/filepath"

	"github.com/keyquorum/keyquorum/internal/filelock"
	"github.com/keyquorum/keyquorum/internal/plainfile"
)

// A data directory can be a mount point, so it is never renamed. The new files are written to stagingDir inside it,
// and then swapped one by one with the old files, which go to originalDir.
//
// The old node.json leaves first, and the new one arrives last. Before the first move the old version can still run,
// so the next attempt discards stagingDir. Between the two, no version opens the directory, and the next attempt
// continues the swap.
const (
	stagingDir  = "migrating"
	originalDir = "before-migration"

	identityFile = "node.json"
	storeFile    = "raft.db"
	snapshotsDir = "snapshots"
	auditDir     = "audit"
	lockFile     = "lock"
)

func exists(path ...string) bool {
	_, err := os.Lstat(filepath.Join(path...))
	return err == nil
}

// interrupted reports whether the swap has begun and not ended.
func interrupted(dir string) bool {
	return !exists(dir, identityFile) && exists(dir, stagingDir, identityFile) && exists(dir, originalDir, identityFile)
}

// move moves a file or folder durably from one directory to another.
func move(name, from, to string) error {
	if err := os.Rename(filepath.Join(from, name), filepath.Join(to, name)); err != nil {
		return err
	}
	return errors.Join(plainfile.Sync(to), plainfile.Sync(from))
}

// beginSwap needs a complete stagingDir, and the directory's lock.
func beginSwap(dir string) error {
	original := filepath.Join(dir, originalDir)
	if err := errors.Join(os.MkdirAll(original, 0o700), plainfile.Sync(dir)); err != nil {
		return err
	}
	return move(identityFile, dir, original)
}

// nextMove makes one move of a swap that has begun.
func nextMove(dir string) error {
	staging := filepath.Join(dir, stagingDir)
	for _, name := range []string{storeFile, snapshotsDir, auditDir} {
		switch {
		case !exists(staging, name):
		case exists(dir, name):
			return move(name, dir, filepath.Join(dir, originalDir))
		default:
			return move(name, staging, dir)
		}
	}
	return move(identityFile, staging, dir)
}

// finishSwap locks the directory, and makes the remaining moves.
func finishSwap(dir string) error {
	lock, err := plainfile.OpenFile(filepath.Join(dir, lockFile), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	defer lock.Close()
	err = filelock.Lock(lock)
	for err == nil && interrupted(dir) {
		err = nextMove(dir)
	}
	if err != nil {
		return err
	}
	return os.RemoveAll(filepath.Join(dir, stagingDir))
}
