package datadir

import (
	"fmt"
	"os"
	"path/filepath"
)

// Space returns the size of the directory's file system and how much of it is available, in bytes. The error wraps
// errors.ErrUnsupported on systems that cannot tell.
func (d *Dir) Space() (size, free uint64, err error) {
	if size, free, err = space(d.path); err != nil {
		return 0, 0, fmt.Errorf("free space of %s: %w", d.path, err)
	}
	return size, free, nil
}

// SnapshotSizes returns the size of each snapshot in bytes, including unfinished ones. It skips those that it cannot
// read, as Raft renames and deletes them at any time.
func (d *Dir) SnapshotSizes() []uint64 {
	var sizes []uint64
	entries, _ := os.ReadDir(d.file(snapshotsDir))
	for _, e := range entries {
		if info, err := os.Stat(filepath.Join(d.file(snapshotsDir), e.Name(), "state.bin")); err == nil {
			sizes = append(sizes, uint64(info.Size()))
		}
	}
	return sizes
}
