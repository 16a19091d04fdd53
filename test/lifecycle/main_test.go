//go:build unix

// Package lifecycle starts, upgrades, migrates and recovers clusters of real processes, including released builds.
// None of its tests is quick: run them with "make lifecycle".
package lifecycle

import (
	"os"
	"strings"
	"testing"

	"github.com/keyquorum/keyquorum/internal/testkit"
)

func TestMain(m *testing.M) {
	if testkit.Quick() { // every test is skipped, so there is no turn to wait for
		os.Exit(m.Run())
	}
	os.Exit(testkit.RealTime(m))
}

// documented returns the indented commands in a section of a page in docs.
func documented(t testing.TB, page, heading string, want int) []string {
	t.Helper()
	text := strings.Join(testkit.ReadPage(t, "docs/"+page).Code(t, heading, ""), "")
	commands := strings.Split(strings.TrimSpace(text), "\n")
	if len(commands) != want {
		t.Fatalf("%s, %s: want %d commands, got %q", page, heading, want, commands)
	}
	return commands
}
