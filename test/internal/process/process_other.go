//go:build unix && !linux

package process

import (
	"os/exec"
	"syscall"
)

// signalIfOrphaned has no effect on this system: a test that is killed leaves its processes running.
func signalIfOrphaned(*exec.Cmd, syscall.Signal) {}

// standsStill assumes that the signal has taken effect, since this system does not show it.
func standsStill(int) bool { return true }
