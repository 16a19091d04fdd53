//go:build !darwin && !linux && !windows

package filelock

import (
	"errors"
	"os"
)

// Lock returns an error that wraps errors.ErrUnsupported.
func Lock(f *os.File) error {
	return &os.PathError{Op: "lock", Path: f.Name(), Err: errors.ErrUnsupported}
}

// Unlock returns errors.ErrUnsupported.
func Unlock(*os.File) error { return errors.ErrUnsupported }
