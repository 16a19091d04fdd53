package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/keyquorum/keyquorum/internal/plainfile"
)

// Recheck returns why the next start would refuse the directory, or would not find this member in it. A running member does
// not notice by itself, as its files stay open. Recheck changes nothing, does not read the store or the snapshots, and can be called
// concurrently with all methods.
func (d *Dir) Recheck() error {
	if err := d.recheck(); err != nil {
		return fmt.Errorf("data directory %s: %w", d.path, err)
	}
	return nil
}

func (d *Dir) recheck() error {
	d.idMu.Lock()
	self, needed := d.id.ID, d.storeFiles()
	d.idMu.Unlock()
	info, err := os.Stat(d.path)
	if err != nil {
		return fmt.Errorf("%w: put it back, or mount its disk again", err)
	}
	if err := checkVolume(d.path, info); err != nil {
		return err
	}
	switch id, err := readIdentity(d.file(identityFile)); {
	case errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("%s is missing: put it back, or the node must join as a new member, with an empty directory", identityFile)
	case err != nil:
		return err
	case id.ID != self:
		return fmt.Errorf("%s is that of another member: put this member's directory back", identityFile)
	}
	for _, name := range needed {
		if _, err := os.Lstat(d.file(name)); errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("%s is missing: the node must join as a new member, with an empty directory", name)
		}
	}
	for _, name := range []string{".", lockFile, storeFile, journalFile, snapshotsDir, auditDir} {
		if err := d.recheckEntry(name); err != nil && !errors.Is(err, fs.ErrNotExist) { // a start creates what is missing
			return err
		}
	}
	return nil
}

// storeFiles returns the files without which a start refuses the directory. idMu is held.
func (d *Dir) storeFiles() []string {
	switch {
	case d.journaled:
		return []string{storeFile, journalFile}
	case d.id.Store:
		return []string{storeFile}
	}
	return nil
}

// recheckEntry does not open the entry: on some file systems, closing it would release this process's lock on it.
func (d *Dir) recheckEntry(name string) error {
	path := d.file(name)
	info, err := os.Lstat(path)
	switch {
	case err != nil:
	case name == lockFile, name == storeFile, name == journalFile:
		err = checkFile(path, info)
	case name == snapshotsDir:
		return checkFolder(path) // a start corrects its mode
	}
	if err != nil {
		return err
	}
	if err := plainfile.CheckWritable(path); err != nil {
		return fmt.Errorf("%s cannot be written to: %w: let this process's user write to it", path, err)
	}
	return nil
}
