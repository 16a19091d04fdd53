package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/keyquorum/keyquorum/internal/filelock"
	"github.com/keyquorum/keyquorum/internal/plainfile"
)

// asidePrefix begins the names of the folders that SetAside creates.
const asidePrefix = "set-aside-"

// isContent reports whether a directory with an entry of this name is not empty.
func isContent(name string) bool {
	return name != lockFile && name != identityFile+tmpSuffix && name != "lost+found" && !strings.HasPrefix(name, asidePrefix)
}

// SetAside empties the data directory of a stopped member, and returns the folder that now has its content; "" if it
// had none. That folder is inside the directory, which may be a mount point. The directory must belong to the user owner.
func SetAside(path string, owner int) (aside string, err error) {
	root, err := os.OpenRoot(path)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	} else if err != nil {
		return "", err
	}
	defer root.Close()
	names, err := dataEntries(root, owner)
	if err == nil && len(names) > 0 {
		aside = asidePrefix + time.Now().UTC().Format("20060102T150405.000Z")
		err = moveInto(root, aside, names, owner)
	}
	if err != nil {
		return "", fmt.Errorf("data directory %s: %w", path, err)
	} else if aside == "" {
		return "", nil
	}
	return filepath.Join(path, aside), nil
}

// dataEntries returns the names to set aside. The store is the last: a directory that was emptied half way is refused at
// a start, and is still recognized here.
func dataEntries(root *os.Root, owner int) (names []string, err error) {
	info, err := root.Stat(".")
	if err != nil {
		return nil, err
	}
	entries, err := fs.ReadDir(root.FS(), ".")
	if err != nil {
		return nil, err
	}
	var last []string
	for _, e := range entries { // sorted, so identityFile comes before storeFile
		if name := e.Name(); name == identityFile || name == storeFile {
			last = append(last, name)
		} else if isContent(name) {
			names = append(names, name)
		}
	}
	switch uid, known := plainfile.Owner(info); {
	case len(names)+len(last) == 0:
	case known && uid != owner:
		return nil, fmt.Errorf("it belongs to user %d, and the node's files to user %d: check the setting data-dir", uid, owner)
	case len(last) == 0:
		return nil, fmt.Errorf("it has %s, but neither %s nor %s: check the setting data-dir, or empty it yourself", names[0], identityFile, storeFile)
	}
	return slices.Concat(last[:max(len(last)-1, 0)], names, last[max(len(last)-1, 0):]), nil
}

func moveInto(root *os.Root, aside string, names []string, owner int) error {
	if lock, err := root.OpenFile(lockFile, os.O_RDWR, 0); err == nil { // for writing too, so that a named pipe does not block
		defer lock.Close()
		if err := filelock.Lock(lock); err != nil {
			return fmt.Errorf("it is %w: stop the node first", err)
		}
	} else if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	err := root.Mkdir(aside, 0o700)
	if err == nil && os.Geteuid() == 0 {
		err = root.Lchown(aside, owner, -1)
	}
	for _, name := range names {
		if err == nil {
			err = root.Rename(name, filepath.Join(aside, name))
		}
	}
	if err != nil {
		return err
	}
	return errors.Join(plainfile.Sync(filepath.Join(root.Name(), aside)), plainfile.Sync(root.Name()))
}
