package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestBackupCreateAndShow(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	ring, other := filepath.Join(dir, "keyring"), filepath.Join(dir, "other")
	data, file := filepath.Join(dir, "n1"), filepath.Join(dir, "last.backup")
	sh := &shell{t: t}
	sh.must(0, "keyring", "init", ring)
	sh.must(0, "keyring", "init", other)
	n := serveNode(t, dir, "n1")
	sh = at(t, n.rpc)
	sh.must(0, "init", "--wait", "20s")
	sh.must(0, "issue", "lovelace")
	id := strings.Split(sh.must(0, "api-token", "create", "--role", "issuer", "--ttl", "1h").out, "_")[1]

	sh.stdin = sh.must(0, "backup", "create").out
	if strings.Contains(sh.stdin, "lovelace") {
		t.Error("a running node has returned a session")
	}
	wants(t, sh.must(0, "backup", "show", "-").out, "add --keyring", "running node n1", "not included", id)
	wants(t, sh.must(0, "backup", "show", "-", "--keyring", ring).out, "authenticates it", "confirmed before 2")
	wants(t, sh.must(1, "backup", "show", "-", "--keyring", other).errors, "needs master key")
	sh.stdin = sh.stdin[:200]
	wants(t, sh.must(1, "backup", "show", "-").errors, "truncated")

	wants(t, sh.must(2, "backup", "create", "--with-sessions").errors, "needs --data-dir")
	wants(t, sh.must(2, "backup", "create", "--data-dir", data).errors, "--keyring: is required")
	wants(t, sh.must(1, "backup", "create", "--output", ring).errors, "is not a backup")
	offline := func(code int, more ...string) result {
		return sh.must(code, append([]string{"backup", "create", "--data-dir", data, "--output", file}, more...)...)
	}
	wants(t, offline(1, "--keyring", ring).errors, "in use")
	n.end(t)
	wants(t, offline(0, "--keyring", ring, "--json").out, `"sessions":0`, `"withSessions":false`)
	wants(t, offline(0, "--keyring", ring, "--with-sessions").out, "stopped node n1")
	wants(t, offline(1, "--keyring", other).errors, "keyring is not this cluster's")
	wants(t, sh.must(0, "backup", "show", file, "--json").out, `"sessions":1`, `"authenticated":false`, `"id":"`+id)
	if left, _ := filepath.Glob(file + ".*"); len(left) > 0 {
		t.Errorf("failed runs have left %v", left)
	}
}

func TestBackupIsNotWrittenToATerminal(t *testing.T) {
	for device, want := range map[string]string{"/dev/ptmx": "is binary", os.DevNull: "no keyring"} {
		out, err := os.OpenFile(device, os.O_WRONLY, 0)
		if err != nil {
			t.Skip(err)
		}
		var stderr strings.Builder
		missing := filepath.Join(t.TempDir(), "missing")
		runWith(t.Context(), []string{"backup", "create", "--data-dir", missing, "--keyring", missing}, nil, out, &stderr, noEnv)
		_ = out.Close()
		wants(t, stderr.String(), want)
	}
}
