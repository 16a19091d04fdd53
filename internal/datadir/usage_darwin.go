package datadir

import "golang.org/x/sys/unix"

func space(path string) (size, free uint64, err error) {
	var s unix.Statfs_t
	err = unix.Statfs(path, &s)
	return s.Blocks * uint64(s.Bsize), s.Bavail * uint64(s.Bsize), err
}
