package main

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// layOut creates etc/k.yaml and empty files, or directories if they end in a slash, and changes to the directory cwd.
func layOut(t *testing.T, settings, paths string) (root string) {
	t.Helper()
	root = t.TempDir()
	var err error
	for path := range strings.FieldsSeq("etc/ cwd/ " + paths) {
		dir, file := filepath.Split(path)
		err = errors.Join(err, os.MkdirAll(filepath.Join(root, dir), 0o700))
		if file != "" {
			err = errors.Join(err, os.WriteFile(filepath.Join(root, path), nil, 0o600))
		}
	}
	if err := errors.Join(err, os.WriteFile(filepath.Join(root, "etc", "k.yaml"), []byte(settings), 0o600)); err != nil {
		t.Fatal(err)
	}
	t.Chdir(filepath.Join(root, "cwd"))
	return root
}

func TestRelativePathsInASettingsFile(t *testing.T) {
	for _, c := range []struct{ files, data, keyring, message string }{
		{"etc/data/node.json etc/ring", "etc", "etc", ""},
		{"etc/data/node.json cwd/data/", "etc", "cwd", ""},
		{"etc/data/lost+found/", "etc", "cwd", ""},
		{"etc/ring cwd/data/unrelated", "etc", "etc", ""},
		{"cwd/data/node.json etc/data/node.json", "cwd", "cwd", "depends on the working directory"},
		{"cwd/data/", "cwd", "cwd", "depends on the working directory"},
		{"cwd/ring etc/ring", "cwd", "cwd", "keyring: using"},
		{"elsewhere/data/node.json", "cwd", "cwd", "data-dir: there is no node in"},
	} {
		t.Run(c.files, func(t *testing.T) {
			root := layOut(t, "data-dir: data\nkeyring: ring\ninsecure: yes\n", c.files)
			var all commands
			messages := new(shell).parse(&all, "serve", "--config", "../etc/k.yaml")
			if wants(t, messages, c.message); c.message == "" && messages != "" {
				t.Error(messages)
			}
			data, _ := filepath.Abs(all.Serve.DataDir)
			keyring, _ := filepath.Abs(all.Serve.Keyring)
			if data != filepath.Join(root, c.data, "data") || keyring != filepath.Join(root, c.keyring, "ring") {
				t.Errorf("got %s and %s, want them in %s and %s", data, keyring, c.data, c.keyring)
			}
		})
	}
}

func TestANodeIsFoundFromAnotherDirectory(t *testing.T) {
	root := layOut(t, "data-dir: n1\ninsecure: true\n", "")
	etc := filepath.Join(root, "etc")
	sh := &shell{t: t, env: map[string]string{
		"KEYQUORUM_KEYRING": filepath.Join(etc, "keyring"), "KEYQUORUM_CONFIG": filepath.Join(etc, "k.yaml"),
	}}
	sh.must(0, "keyring", "init", filepath.Join(etc, "keyring"))
	var all commands
	if _, _, err := sh.session(t.Output(), t.Output()).Parse(&all, []string{"serve"}); err == nil {
		t.Errorf("a new node would be created in %s", all.Serve.DataDir)
	}
	serveNode(t, etc, "n1").end(t)
	if messages := sh.parse(&all, "serve"); messages != "" || all.Serve.DataDir != filepath.Join(etc, "n1") {
		t.Errorf("got %s\n%s", all.Serve.DataDir, messages)
	}
}

func TestATildeIsTheHomeDirectoryUnlessThePathExists(t *testing.T) {
	root := layOut(t, "", "cwd/~/old/")
	t.Setenv("HOME", root)
	t.Setenv("USERPROFILE", root)
	for typed, want := range map[string]string{"~/new": filepath.Join(root, "new"), "~/old": "~/old"} {
		var all commands
		if new(shell).parse(&all, "serve", "--data-dir="+typed); all.Serve.DataDir != want {
			t.Errorf("%s is %s, want %s", typed, all.Serve.DataDir, want)
		}
	}
}

func TestListsOfFilesInAVariable(t *testing.T) {
	layOut(t, "", "cwd/a cwd/b cwd/c,d")
	for text, want := range map[string]string{"a, b": "a|b", "c,d": "c,d", "a,": "a|"} {
		var all commands
		messages := (&shell{env: map[string]string{"KEYQUORUM_RULES": text}}).parse(&all, "gateway")
		refused := strings.Contains(messages, "KEYQUORUM_RULES: the list has an empty item")
		if got := strings.Join(all.Gateway.Rules, "|"); got != want || refused != (text == "a,") {
			t.Errorf("%q is %q, want %q\n%s", text, got, want, messages)
		}
	}
}

func TestAGatewayDoesNotTakeANodesProbeAddress(t *testing.T) {
	for text, want := range map[string]string{"probe-listen: a:1": "a:1", "probe-listen: a:1\ndata-dir: /d": ""} {
		var all commands
		if new(shell).parse(&all, "gateway", "--config", settingsIn(t, text)); all.Gateway.ProbeListen != want {
			t.Errorf("%q: got %q, want %q", text, all.Gateway.ProbeListen, want)
		}
	}
}

func TestClaimsFromTheHomeDirectory(t *testing.T) {
	root := layOut(t, `{"city": "Bonn"}`, "")
	t.Setenv("HOME", root)
	t.Setenv("USERPROFILE", root)
	sh := atDev(t)
	token := sh.must(0, "issue", "ada", "--claims", "@~/etc/k.yaml").out // shells do not expand ~ after @
	wants(t, sh.must(0, "verify", token).out, "Bonn")
}
