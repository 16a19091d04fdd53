package datadir

import (
	"os"

	"golang.org/x/sys/unix"
)

// syncData makes the content of a file durable. It leaves out the file's times, which would cost another write.
func syncData(f *os.File) error {
	for {
		if err := unix.Fdatasync(int(f.Fd())); err != unix.EINTR { //nolint:errorlint // it is not wrapped
			return os.NewSyscallError("fdatasync", err)
		}
	}
}
