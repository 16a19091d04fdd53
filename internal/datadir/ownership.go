package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/keyquorum/keyquorum/internal/plainfile"
)

// openOwn opens a file in the directory, after checking that only this process's user can have written to it. Root may
// read the files of a service.
func openOwn(path string, flag int) (*os.File, error) {
	f, err := plainfile.OpenFile(path, flag, 0o600)
	if errors.Is(err, plainfile.ErrNotRegular) {
		return nil, foreignFile(err)
	}
	if err != nil {
		return nil, err
	}
	info, err := f.Stat()
	if err == nil && flag == os.O_RDONLY && plainfile.OfService(info) {
		err = checkOthers(path, info)
	} else if err == nil {
		err = checkOwn(path, info)
	}
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// checkOwn returns an error unless path, with the given info, belongs to this process's user and others cannot write to it.
func checkOwn(path string, info fs.FileInfo) error {
	self := os.Geteuid()
	if owner, ok := plainfile.Owner(info); ok && owner != self {
		return fmt.Errorf("%w: %s belongs to user %d, and this process runs as user %d: %s",
			ErrPermissions, path, owner, self, plainfile.OwnerAdvice(path, owner))
	}
	return checkOthers(path, info)
}

// checkVolume is like checkOwn, for the data directory itself. That can be the root of a volume that Kubernetes has mounted: it
// belongs to root, and the process can write to it through its group.
func checkVolume(path string, info fs.FileInfo) error {
	if owner, ok := plainfile.Owner(info); ok && owner == 0 && info.Mode().Perm()&0o020 != 0 {
		return checkOthers(path, info)
	}
	return checkOwn(path, info)
}

func checkOthers(path string, info fs.FileInfo) error {
	if plainfile.Others(info)&2 == 0 {
		return nil
	}
	repair := fmt.Sprintf("chmod %s %s", map[bool]string{true: "0700", false: "0600"}[info.IsDir()], path)
	if owner, _ := plainfile.Owner(info); owner == 0 && os.Geteuid() != 0 { // the mode alone would lock this process out
		repair = fmt.Sprintf("chown %d %s && %s", os.Geteuid(), path, repair)
	}
	return fmt.Errorf("%w: the mode %04o of %s lets other users write to it: %s", ErrPermissions, info.Mode().Perm(), path, repair)
}

// checkFile checks that path is a regular file, and then the same as checkOwn.
func checkFile(path string, info fs.FileInfo) error {
	if err := plainfile.Check(path, info); err != nil {
		return foreignFile(err)
	}
	return checkOwn(path, info)
}

// checkFolder checks that path is a directory and not a link to one, and then the same as checkOwn.
func checkFolder(path string) error {
	info, err := os.Lstat(path)
	if err != nil {
		return err
	}
	if !info.IsDir() {
		return foreignFile(fmt.Errorf("%s is not a directory", path))
	}
	return checkOwn(path, info)
}

// foreignFile says what to do about a file that this program cannot have created.
func foreignFile(err error) error {
	return fmt.Errorf("%w: %w: find out who put it there, and remove it or restore the member's own file", ErrDamaged, err)
}
