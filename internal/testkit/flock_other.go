//go:build !unix

package testkit

import "os"

// flock does nothing here, so packages do not take turns. go test -p 1 has the same effect.
func flock(*os.File, lockMode) error { return nil }
