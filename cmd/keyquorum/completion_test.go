package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/keyquorum/keyquorum/internal/testkit"
)

// Each case has the words that a user has typed, and the completions of the last word.
var completions = []struct {
	typed string
	has   []string
	not   string
}{
	{"keyquorum ", []string{"serve", "issue", "keyring"}, "rotate-key"},
	{"keyquorum st", []string{"status"}, "serve"},
	{"keyquorum keyring ", []string{"init", "rotate", "drop"}, " "},
	{"keyquorum audit --f", []string{"--from", "--follow"}, "--addr"},
	{"keyquorum audit verify --", []string{"--partial"}, "--follow"},
	{"keyquorum cert n1 --", []string{"--host", "--out", "--valid-for"}, "--addr"},
	{"keyquorum serve --data-dir x --ra", []string{"--raft-listen"}, "--data-dir"},
}

func TestWordsAreCompleted(t *testing.T) {
	for _, c := range completions {
		typed := strings.Split(c.typed, " ")[1:]
		out := (&shell{t: t}).must(0, append([]string{"completion", "words", "--"}, typed...)...).out
		for _, want := range c.has {
			if !strings.Contains("\n"+out, "\n"+want+"\t") {
				t.Errorf("%q: the completion %q is missing in\n%s", c.typed, want, out)
			}
		}
		if strings.Contains("\n"+out, "\n"+c.not+"\t") {
			t.Errorf("%q: %q is among\n%s", c.typed, c.not, out)
		}
	}
}

// The script of each shell runs the program to get the completions. Here, the program is the test's binary.
func TestEachShellCompletes(t *testing.T) {
	testkit.Full(t)
	dir := t.TempDir()
	if err := os.Symlink(executable(t), filepath.Join(dir, "keyquorum")); err != nil {
		t.Fatal(err)
	}
	for name, ask := range map[string]string{
		"bash": `COMP_WORDS=(keyquorum keyring ro) COMP_CWORD=2; _keyquorum; echo "${COMPREPLY[@]}"`,
		"zsh":  `_describe() { print -l $found }; words=(keyquorum keyring ro) CURRENT=3; _keyquorum`,
		"fish": `complete -C "keyquorum keyring ro"`,
	} {
		t.Run(name, func(t *testing.T) {
			script := (&shell{t: t}).must(0, "completion", name).out
			cmd := exec.CommandContext(t.Context(), testkit.Program(t, name), "-c", "compdef() { :; }\n"+script+ask)
			if name == "fish" {
				cmd.Args[2] = script + ask
			}
			cmd.Env = append(os.Environ(), "CMD_TEST_MAIN=1", "PATH="+dir+":"+os.Getenv("PATH"))
			out, err := cmd.CombinedOutput()
			if !strings.Contains(string(out), "rotate") || strings.Contains(string(out), "drop") {
				t.Errorf("%v: %s", err, out)
			}
		})
	}
}

func TestAnUnknownShellIsRefused(t *testing.T) {
	wants(t, (&shell{t: t}).must(2, "completion", "csh").errors, "csh", "none of bash, zsh, fish")
}

func executable(t *testing.T) string {
	t.Helper()
	path, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	return path
}
