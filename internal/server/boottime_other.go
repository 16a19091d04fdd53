//go:build !linux

package server

import "time"

// monotonic returns nil, for Go's own clock.
func monotonic() func() time.Duration { return nil }
