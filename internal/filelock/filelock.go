// Package filelock locks files against other processes. It is separate from plainfile, so that programs that import
// the client do not depend on golang.org/x/sys.
package filelock

import "errors"

// ErrInUse means that another open file has the lock, of this process or of another.
var ErrInUse = errors.New("in use")
