//go:build !linux || race

package gateway

import "net"

// direct returns c. The race detector has to see reads and writes, as they order the events of two goroutines.
func direct(c net.Conn) net.Conn { return c }
