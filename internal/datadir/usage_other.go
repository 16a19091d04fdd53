//go:build !darwin && !linux && !windows

package datadir

import "errors"

func space(string) (size, free uint64, err error) { return 0, 0, errors.ErrUnsupported }
