package server

import (
	"time"

	"golang.org/x/sys/unix"
)

// monotonic returns a monotonic clock that includes the time that the machine was asleep. Go's own clock stops then, so a node that wakes
// up would accept expired tokens.
func monotonic() func() time.Duration {
	if _, err := bootTime(); err != nil {
		return nil // fall back to Go's clock
	}
	return func() time.Duration {
		d, _ := bootTime() // it has worked before
		return d
	}
}

func bootTime() (time.Duration, error) {
	var t unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &t); err != nil {
		return 0, err
	}
	return time.Duration(t.Nano()), nil
}
