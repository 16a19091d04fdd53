package plainfile

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"
)

// services are the users, and their groups, as which the packages' units run. Root works with their files on their
// behalf: it reads them, gives them what it writes into their folders, and follows no link out of these folders.
var services = []string{"keyquorum", "keyquorum-gateway"}

// userName and groupName return the name of an id, or "". Tests replace them.
var (
	userName = func(uid int) string {
		if u, err := user.LookupId(strconv.Itoa(uid)); err == nil {
			return u.Username
		}
		return ""
	}
	groupName = func(gid int) string {
		if g, err := user.LookupGroupId(strconv.Itoa(gid)); err == nil {
			return g.Name
		}
		return ""
	}
)

// OfService reports whether this process is root, and a file belongs to the user of one of Keyquorum's services.
func OfService(info fs.FileInfo) bool {
	owner, ok := Owner(info)
	return ok && owner != 0 && os.Geteuid() == 0 && slices.Contains(services, userName(owner))
}

// ServiceCanChange reports whether this process is root, and a file or a folder above it belongs to a service.
func ServiceCanChange(path string) bool {
	top, _ := serviceFolder(path)
	info, err := os.Stat(path)
	return top != "" || err == nil && OfService(info)
}

// forService reports whether this process is root, and has a file for the group of a service to read.
func forService(info fs.FileInfo) bool {
	owner, ok := Owner(info)
	return ok && owner == 0 && os.Geteuid() == 0 && slices.Contains(services, groupName(group(info)))
}

// OwnerAdvice says what to do about a path that belongs to another user. It never tells root to take the path, nor a user to
// take one from a service, because that service could then no longer start. A service is never told to run as another user.
func OwnerAdvice(path string, owner int) string { return ownerAdvice(path, owner, os.Geteuid()) }

func ownerAdvice(path string, owner, self int) string {
	isService := func(uid int) bool { return uid != 0 && slices.Contains(services, userName(uid)) }
	take := fmt.Sprintf(`run "chown -R %d %s"`, self, path)
	if isService(self) && !isService(owner) {
		return "if it is meant for this service, " + take + " as root"
	}
	advice := fmt.Sprintf("run it as user %d", owner)
	if name := userName(owner); name != "" {
		advice += fmt.Sprintf(` ("sudo -u %s")`, name)
	}
	if self != 0 && !isService(owner) {
		advice += fmt.Sprintf("; or, if this is a copy that user %d does not need, %s", owner, take)
	}
	return advice
}

// sharedByRoot reports whether this process is root, and has given a group other than its own access to a file of root's. A
// service under any name or number can depend on that, as in a container.
func sharedByRoot(info fs.FileInfo) bool {
	owner, ok := Owner(info)
	return ok && owner == 0 && os.Geteuid() == 0 && group(info) != 0 && info.Mode().Perm()&0o040 != 0
}

// unlessShared returns advice that would lock out a file's group, with a condition if sharedByRoot holds.
func unlessShared(info fs.FileInfo, advice string) string {
	if !sharedByRoot(info) {
		return advice
	}
	return fmt.Sprintf("if a service uses it through group %d, run this command as that service's user; otherwise, %s", group(info), advice)
}

// CheckNotService returns an error if root is about to run a node with a file or folder of a service.
func CheckNotService(path string) error {
	if info, err := os.Stat(path); err == nil && OfService(info) {
		owner, _ := Owner(info)
		return fmt.Errorf("%s belongs to a service, which could not use the data that root writes: start the service, or %s",
			path, OwnerAdvice(path, owner))
	}
	return nil
}

// tree has the methods of os.Root that this package needs.
type tree interface {
	OpenFile(name string, flag int, perm fs.FileMode) (*os.File, error)
	Mkdir(name string, perm fs.FileMode) error
	Stat(name string) (fs.FileInfo, error)
	Link(from, to string) error
	Rename(from, to string) error
	Remove(name string) error
	Close() error
}

// anywhere is the tree of all paths.
type anywhere struct{}

func (anywhere) OpenFile(name string, flag int, perm fs.FileMode) (*os.File, error) {
	return os.OpenFile(name, flag, perm)
}
func (anywhere) Mkdir(name string, perm fs.FileMode) error { return os.Mkdir(name, perm) }
func (anywhere) Stat(name string) (fs.FileInfo, error)     { return os.Stat(name) }
func (anywhere) Link(from, to string) error                { return os.Link(from, to) }
func (anywhere) Rename(from, to string) error              { return os.Rename(from, to) }
func (anywhere) Remove(name string) error                  { return os.Remove(name) }
func (anywhere) Close() error                              { return nil }

// place is a path as a name in a tree.
type place struct {
	tree

	name, path string
}

// locate returns the place of a path, which the caller closes. If root uses a path below a service's folder, the tree
// is that folder, so that the service's user cannot direct root to other files, not even by changing a link meanwhile.
func locate(path string) (place, error) {
	top, name := serviceFolder(path)
	if top == "" {
		return place{anywhere{}, path, path}, nil
	}
	root, err := os.OpenRoot(top)
	if err != nil {
		return place{}, err
	}
	if _, err := root.Stat(name); err != nil && !errors.As(err, new(syscall.Errno)) { // os has no name for this error
		return place{}, errors.Join(fmt.Errorf("%s: root follows no link out of %s, which belongs to a service: "+
			"name the link's target, or run the command as the service's user", path, top), root.Close())
	}
	return place{root, name, path}, nil
}

// serviceFolder splits a path after the first folder for which OfService holds. top is empty if there is none.
func serviceFolder(path string) (top, name string) {
	abs, err := filepath.Abs(path)
	if err != nil || os.Geteuid() != 0 {
		return "", ""
	}
	for i := 1; i < len(abs); i++ {
		if abs[i] != filepath.Separator {
			continue
		}
		if info, err := os.Stat(abs[:i]); err == nil && OfService(info) {
			return abs[:i], abs[i+1:]
		}
	}
	return "", ""
}

// heir returns the folder that has the place, if new files there must get its owner; otherwise nil.
func (p *place) heir() fs.FileInfo {
	if info, err := p.Stat(filepath.Dir(p.name)); err == nil && OfService(info) {
		return info
	}
	return nil
}
