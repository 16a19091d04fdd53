//go:build lifecycle && unix

// Package lifecycle starts, upgrades, migrates and recovers clusters of real processes, including released builds.
// Run it with "make lifecycle", which builds those from the git history.
package lifecycle

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/keyquorum/keyquorum/test/e2e"
)

// releases has a checkout of each released commit.
var releases = os.Getenv("KEYQUORUM_RELEASES")

func TestMain(m *testing.M) {
	os.Unsetenv("KEYQUORUM_RELEASES") // keyquorum warns of variables that it does not know
	os.Exit(e2e.Main(m))
}

// released returns the checkout of a commit, with bin/keyquorum built.
func released(t testing.TB, commit string) string {
	t.Helper()
	dir := filepath.Join(releases, commit)
	if _, err := os.Stat(filepath.Join(dir, "bin", "keyquorum")); err != nil {
		t.Fatalf(`%v: run this test with "make lifecycle"`, err)
	}
	return dir
}

// documented returns the commands in a section of a page in docs.
func documented(t testing.TB, page, heading string, want int) []string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("..", "..", "docs", page))
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(text), "# "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n#")
	commands := regexp.MustCompile(`(?m)^    .+$`).FindAllString(section, -1)
	if len(commands) != want {
		t.Fatalf("%s, %s: want %d commands, got %q", page, heading, want, commands)
	}
	return commands
}
