//go:build linux && !amd64

package server

import "time"

func vdsoBootTime() func() time.Duration { return nil }
