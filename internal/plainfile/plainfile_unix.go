//go:build unix

package plainfile

import (
	"io/fs"
	"os"
	"slices"
	"syscall"
)

const (
	nonBlock = syscall.O_NONBLOCK
	noFollow = syscall.O_NOFOLLOW
)

// Owner returns the id of the user whom a file belongs to. It returns false if the system does not say.
func Owner(info fs.FileInfo) (uid int, ok bool) {
	stat, ok := info.Sys().(*syscall.Stat_t)
	if !ok {
		return 0, false
	}
	return int(stat.Uid), true
}

// group returns the id of a file's group, or -1.
func group(info fs.FileInfo) int {
	if stat, ok := info.Sys().(*syscall.Stat_t); ok {
		return int(stat.Gid)
	}
	return -1
}

// ownGroup reports whether this process, or root, is in the group of a file.
func ownGroup(info fs.FileInfo) bool {
	gid := group(info)
	groups, _ := os.Getgroups() // without them, the process's main group counts alone
	return gid == 0 || gid == os.Getegid() || slices.Contains(groups, gid)
}

// giveTo gives f the owner and group that info has.
func giveTo(f *os.File, info fs.FileInfo) error {
	to, ok := info.Sys().(*syscall.Stat_t)
	if !ok {
		return nil
	}
	return f.Chown(int(to.Uid), int(to.Gid))
}

// CheckWritable returns why this process cannot write to a file or folder, such as its mode or a read-only file system.
func CheckWritable(path string) error {
	const write = 2 // W_OK
	return syscall.Access(path, write)
}
