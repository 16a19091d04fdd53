//go:build unix

package testkit

import (
	"os"
	"syscall"
)

func flock(f *os.File, mode lockMode) error {
	if mode == shared {
		return syscall.Flock(int(f.Fd()), syscall.LOCK_SH)
	}
	return syscall.Flock(int(f.Fd()), syscall.LOCK_EX)
}
