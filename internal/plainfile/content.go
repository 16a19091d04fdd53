package plainfile

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
)

// TempPrefix begins the names of temporary files, which a crash can leave behind.
const TempPrefix = ".keyquorum-"

// WriteNew creates a file with the content b and this mode, whatever the umask. After a crash, the file is complete or
// does not exist. If path exists, even as a dangling link, it is left unchanged, and the error wraps fs.ErrExist.
func WriteNew(path string, b []byte, mode fs.FileMode) error {
	p, err := locate(path)
	if err != nil {
		return err
	}
	defer p.Close()
	temp, err := p.writeTemp(mode, p.heir(), content(path, b))
	if err != nil {
		return err
	}
	err = p.Link(temp, p.name) // which never replaces a file, unlike a rename
	if errors.Is(err, fs.ErrExist) {
		err = fmt.Errorf("%s exists already, and was not changed: %w", path, fs.ErrExist)
	} else if err != nil {
		err = fmt.Errorf("write %s (its file system must support hard links): %w", path, err)
	}
	if err := errors.Join(err, p.Remove(temp)); err != nil {
		return err
	}
	return Sync(filepath.Dir(path))
}

// Replace writes b to the file at path, which keeps its mode and owner; a new file is for its owner only. If path is a link, its target is
// replaced. After a crash the file has all of b, or what it had before.
func Replace(path string, b []byte) error {
	p, err := locate(path)
	if err != nil {
		return err
	}
	defer p.Close()
	info, err := p.follow()
	if errors.Is(err, fs.ErrNotExist) {
		return p.replace(0o600, p.heir(), content(path, b))
	} else if err != nil {
		return err
	}
	return p.replace(info.Mode().Perm(), info, content(path, b))
}

// Write replaces what is at path by a file for its owner only, once write has produced all of its content.
func Write(path string, write func(io.Writer) error) error {
	p, err := locate(path)
	if err != nil {
		return err
	}
	defer p.Close()
	return p.replace(0o600, p.heir(), write)
}

// Remove deletes a file. It is os.Remove, except that root follows no link out of a service's folder.
func Remove(path string) error {
	p, err := locate(path)
	if err != nil {
		return err
	}
	defer p.Close()
	return p.Remove(p.name)
}

func content(path string, b []byte) func(io.Writer) error {
	return func(w io.Writer) error {
		_, err := w.Write(b)
		return writing(path, err)
	}
}

func writing(path string, err error) error {
	if err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	return nil
}

// follow moves the place to the target of a link, which must be a regular file. In a service's folder, it refuses a link.
func (p *place) follow() (info fs.FileInfo, err error) {
	if root, confined := p.tree.(*os.Root); confined {
		if info, err = root.Lstat(p.name); err != nil {
			return nil, err
		}
		return info, Check(p.path, info)
	}
	if info, err = os.Stat(p.path); err != nil {
		return nil, err
	}
	if err := Check(p.path, info); err != nil {
		return nil, err
	}
	target, err := filepath.EvalSymlinks(p.path)
	if err == nil {
		p.name, p.path = target, target
	}
	return info, err
}

func (p *place) replace(mode fs.FileMode, owner fs.FileInfo, write func(io.Writer) error) error {
	temp, err := p.writeTemp(mode, owner, write)
	if err != nil {
		return err
	}
	if err := p.Rename(temp, p.name); err != nil {
		return errors.Join(writing(p.path, err), p.Remove(temp))
	}
	return Sync(filepath.Dir(p.path))
}

// writeTemp writes a new file beside the place durably. It gets the user and group of owner, if that is not nil.
func (p *place) writeTemp(mode fs.FileMode, owner fs.FileInfo, write func(io.Writer) error) (temp string, err error) {
	temp = filepath.Join(filepath.Dir(p.name), TempPrefix+rand.Text())
	f, err := p.OpenFile(temp, os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return "", writing(p.path, err)
	}
	if owner != nil { // before writing, so that the wrong user never owns the content
		err = giveTo(f, owner)
	}
	if err == nil {
		err = f.Chmod(mode) // after the owner, as a change of that can clear bits of the mode
	}
	if err = writing(p.path, err); err == nil {
		err = write(f)
	}
	if err == nil {
		err = writing(p.path, f.Sync())
	}
	if err := errors.Join(err, writing(p.path, f.Close())); err != nil {
		return "", errors.Join(err, p.Remove(temp))
	}
	return temp, nil
}

// MakeDir makes a folder for secrets, which only its owner can use; its parent must exist. If the folder exists, only this
// process's user and root may be able to write to it, or its owner if OfService holds; otherwise the error wraps ErrOpen.
// A new or empty folder gets a .gitignore for all its files.
func MakeDir(path string) error {
	switch err := mkdir(path); {
	case err == nil:
		if err := Sync(filepath.Dir(path)); err != nil {
			return err
		}
	case errors.Is(err, fs.ErrExist):
		if err := checkDir(path); err != nil {
			return err
		}
		if entries, err := os.ReadDir(path); err != nil || len(entries) > 0 {
			return err
		}
	default:
		return err
	}
	err := WriteNew(filepath.Join(path, ".gitignore"), []byte("# Secrets do not belong into a repository.\n*\n"), 0o644)
	if errors.Is(err, fs.ErrExist) { // by another process, just now
		return nil
	}
	return err
}

func mkdir(path string) error {
	p, err := locate(path)
	if err != nil {
		return err
	}
	defer p.Close()
	owner := p.heir()
	if err := p.Mkdir(p.name, 0o700); err != nil || owner == nil {
		return err
	}
	f, err := p.OpenFile(p.name, os.O_RDONLY|nonBlock, 0)
	if err != nil {
		return err
	}
	return errors.Join(giveTo(f, owner), f.Close())
}

// checkDir returns an error if other users can put files into a folder, where this process would trust them.
func checkDir(path string) error {
	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	owner, _ := Owner(info)
	advice := unlessShared(info, fmt.Sprintf(`if everything in it is yours, run "chmod 700 %s"`, path))
	switch {
	case !trusted(info):
		advice = OwnerAdvice(path, owner)
	case Others(info)&2 == 0:
		return nil
	case owner != os.Geteuid(): // with mode 0700, this process or a service could be locked out
		advice = fmt.Sprintf(`if everything in it is yours, run "chmod go-w %s"`, path)
	}
	return fmt.Errorf("the folder %s belongs to user %d, has mode %04o, and is %w, who can put files into it: name another one, or %s",
		path, owner, info.Mode().Perm(), ErrOpen, advice)
}

// trusted reports whether a file's owner is this process's user, root, or a service for which root acts.
func trusted(info fs.FileInfo) bool {
	owner, ok := Owner(info)
	return !ok || owner == os.Geteuid() || owner == 0 || OfService(info)
}

// ErrTooLong means that a file is longer than the limit.
var ErrTooLong = errors.New("too long")

// Read returns the content of a regular file, or of the target of a link, decoded by Text. The file may have limit bytes. check
// can refuse the opened file; nil for no check. There is no other copy of the content in memory, so the caller can clear it.
func Read(path string, limit int, check func(path string, info fs.FileInfo) error) ([]byte, error) {
	f, err := Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err == nil && check != nil {
		err = check(path, info)
	}
	if err != nil {
		return nil, err
	}
	b, err := readUpTo(f, min(info.Size(), int64(limit))+1)
	if err == nil && int64(len(b)) > info.Size() && len(b) <= limit { // it has grown, or has no size, as in /proc
		clear(b)
		b, err = readUpTo(f, int64(limit)+1)
	}
	defer clear(b)
	switch {
	case err != nil:
		return nil, err
	case len(b) > limit:
		return nil, fmt.Errorf("%s is %w: more than %d bytes", path, ErrTooLong, limit)
	}
	text, err := Text(b)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	defer clear(text)
	return bytes.Clone(text), nil
}

// readUpTo returns the first n bytes of a file, or all if it has fewer.
func readUpTo(f *os.File, n int64) ([]byte, error) {
	b := make([]byte, n)
	read, err := f.ReadAt(b, 0)
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return b[:read], err
}

// ErrOpen means that users other than a file's owner can read or change it.
var ErrOpen = errors.New("open to others")

// permissions returns the permission bits that have a meaning. On Windows, access control lists decide, and Go reports
// no owner and a mode of 0666 or 0444 for every file. So nothing is known about others there.
func permissions(info fs.FileInfo) fs.FileMode {
	if _, ok := Owner(info); !ok {
		return info.Mode().Perm() & 0o700
	}
	return info.Mode().Perm()
}

// Others returns what users other than the owner can do with a file, as the three bits of a mode: 4 to read, 2 to write, 1 to
// execute or enter. Members of this process's groups and of root's group do not count: Kubernetes (fsGroup), systemd and docker use the
// group to give files to a process that is not root. So a process needs a group of its own.
func Others(info fs.FileInfo) fs.FileMode {
	perm := permissions(info)
	if ownGroup(info) {
		return perm & 7
	}
	return (perm | perm>>3) & 7
}

// Private returns an error if anyone but the owner can read or change a file, or if it belongs neither to this process's user
// nor to root, as any other owner can change it; but see OfService. The error says what to do, and wraps ErrOpen.
func Private(path string, info fs.FileInfo) error {
	return private(path, info, permissions(info)&0o077 == 0)
}

// PrivateToGroup is Private for files that a service reads. If root owns the file, one of the groups that Others
// ignores may read it too. If the process's own user owns it, no group may, because all users could be in that group.
func PrivateToGroup(path string, info fs.FileInfo) error {
	if owner, ok := Owner(info); ok && owner == 0 && os.Geteuid() != 0 {
		return private(path, info, Others(info) == 0)
	}
	if forService(info) {
		return private(path, info, permissions(info)&0o007 == 0)
	}
	return Private(path, info)
}

// CloseToGroup makes a file of this process's user private, if only a group that Others ignores could use it besides.
// It reports whether it has changed the mode.
func CloseToGroup(path string) bool {
	f, err := OpenFile(path, os.O_RDONLY, 0)
	if err != nil {
		return false
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil || permissions(info)&0o070 == 0 || Others(info) != 0 {
		return false
	}
	owner, _ := Owner(info)
	return owner == os.Geteuid() && f.Chmod(info.Mode().Perm()&0o700) == nil
}

func private(path string, info fs.FileInfo, closed bool) error {
	self := os.Geteuid()
	owner, _ := Owner(info)
	if !trusted(info) {
		return fmt.Errorf("%s belongs to user %d, not to this process's user %d or root, and so is %w: %s",
			path, owner, self, ErrOpen, OwnerAdvice(path, owner))
	}
	if closed {
		return nil
	}
	return fmt.Errorf("%s has mode %04o and is %w: %s (in a container, set that mode and group on the mount), "+
		"and assume that its content has leaked", path, info.Mode().Perm(), ErrOpen, closingAdvice(path, info))
}

// closingAdvice says how to close a file to others, so that the service that needs it can still read it.
func closingAdvice(path string, info fs.FileInfo) string {
	run := func(format string, args ...any) string { return fmt.Sprintf("run %q", fmt.Sprintf(format, args...)) }
	owner, ok := Owner(info)
	top, _ := serviceFolder(path)
	switch {
	case !ok || owner != 0:
	case forService(info), sharedByRoot(info) && info.Mode().Perm()&0o007 != 0:
		return run("chmod 440 %s", path)
	case os.Geteuid() != 0: // this process reads it through its group
		return run("chgrp %d %s && chmod 440 %[2]s", os.Getegid(), path)
	case top != "": // root has copied it into a service's folder
		return run("chown --reference=%s %s && chmod 600 %[2]s", top, path)
	}
	return unlessShared(info, run("chmod 600 %s", path))
}
