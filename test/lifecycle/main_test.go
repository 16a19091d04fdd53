//go:build unix

// Package lifecycle starts, upgrades, migrates and recovers clusters of real processes, including released builds.
// None of its tests is quick: run them with "make lifecycle".
package lifecycle

import (
	"os"
	"testing"

	"github.com/keyquorum/keyquorum/internal/testkit"
)

func TestMain(m *testing.M) {
	if testkit.Quick() { // every test is skipped, so there is no turn to wait for
		os.Exit(m.Run())
	}
	os.Exit(testkit.RealTime(m))
}
