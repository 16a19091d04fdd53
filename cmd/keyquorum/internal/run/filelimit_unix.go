//go:build unix

package run

import "syscall"

// fileLimit returns how many files this process can open. Go has raised it to the hard limit.
func fileLimit() (files uint64, known bool) {
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		return 0, false
	}
	return uint64(limit.Cur), true //nolint:unconvert // int64 on some systems
}
