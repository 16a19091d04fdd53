package datadir

import (
	"os"

	"golang.org/x/sys/unix"
)

// syncData makes the content of a file durable. It leaves out the file's times, which would cost another write.
func syncData(f *os.File) error {
	for {
		if err := unix.Fdatasync(int(f.Fd())); err != unix.EINTR {
			return os.NewSyscallError("fdatasync", err)
		}
	}
}

// dropCache makes the next reads of a synced file come from the disk, where the file system allows that.
func dropCache(f *os.File) { _ = unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED) }
