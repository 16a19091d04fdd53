//go:build darwin || linux

package filelock

import (
	"errors"
	"os"
	"syscall"
)

// Lock locks f without waiting, and returns ErrInUse if another open file has the lock. The lock belongs to the open file
// (flock(2)): closing it, or the end of the process, releases it. A file that is mapped into memory stays open after Close.
func Lock(f *os.File) error {
	for {
		err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
		switch {
		case err == nil:
			return nil
		case errors.Is(err, syscall.EWOULDBLOCK):
			return ErrInUse
		case !errors.Is(err, syscall.EINTR):
			return &os.PathError{Op: "flock", Path: f.Name(), Err: err}
		}
	}
}

// Unlock releases the lock.
func Unlock(f *os.File) error { return syscall.Flock(int(f.Fd()), syscall.LOCK_UN) }
