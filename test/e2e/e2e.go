//go:build unix

// Package e2e runs clusters of the real binary. Each node is a process with its own data directory and sockets. Tests use the
// package to kill the leader, pause a node, empty its directory, or move it to other ports.
//
// The tests run in real time. They wait for conditions, with a timeout, and never sleep for a fixed time.
package e2e

import (
	"os"
	"testing"

	"github.com/keyquorum/keyquorum/internal/testkit"
)

// Main runs the tests, several at a time, and returns their exit code. A package that uses StartServices must call it from
// TestMain.
func Main(m *testing.M) int {
	if clients := os.Getenv(servicesKey); clients != "" {
		return serve(clients)
	}
	return testkit.RealTime(m)
}
