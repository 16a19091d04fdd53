package main

import (
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/keyquorum/keyquorum/internal/certs"
	"github.com/keyquorum/keyquorum/internal/testkit"
)

// Only the owner can read secret files that setup writes. The nodes' folders do not have the CA's key.
func TestSecretFilesOfSetupAreOnlyForTheirOwner(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "cluster")
	(&shell{t: t}).must(0, "setup", dir)
	keys := 0
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := d.Info()
		if err != nil {
			return err
		}
		open := info.Mode().Perm()&0o077 != 0
		text := ""
		if !d.IsDir() {
			b, err := os.ReadFile(path)
			if err != nil {
				return err
			}
			text = string(b)
		}
		secret := d.IsDir() || strings.Contains(text, "PRIVATE KEY") || d.Name() == "keyring"
		if secret && open {
			t.Errorf("%s has mode %v", path, info.Mode())
		}
		if d.Name() == "ca.key" {
			keys++
		}
		return nil
	})
	if err != nil || keys != 1 {
		t.Errorf("found %d CA keys (%v), want 1", keys, err)
	}
}

// If other users could read or replace the keyring, setup refuses to copy it.
func TestSetupDoesNotCopyAKeyringThatOthersCanRead(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "cluster")
	sh := &shell{t: t}
	sh.must(0, "setup", dir)
	if err := os.Chmod(filepath.Join(dir, "root", "keyring"), 0o644); err != nil {
		t.Fatal(err)
	}
	if err := os.Remove(filepath.Join(dir, "n1", "keyring")); err != nil {
		t.Fatal(err)
	}
	r := sh.run("setup", "--if-missing", dir)
	if _, err := os.Stat(filepath.Join(dir, "n1", "keyring")); r.code == 0 || err == nil {
		t.Errorf("the keyring was copied: exit %d, %s", r.code, r.errors)
	}
	wants(t, r.errors, "chmod 600")
}

// The folder root has the cluster's keyring and CA. If they are missing or replaced, a new node would not match the existing
// ones, and a backup of root could not open the users' keys.
func TestSetupAddsNoNodeWithoutTheClustersOwnKeyringAndCA(t *testing.T) {
	sh := &shell{t: t}
	temp := t.TempDir()
	dir, other, apart := filepath.Join(temp, "cluster"), filepath.Join(temp, "other"), filepath.Join(temp, "apart")
	root := filepath.Join(dir, "root")
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	grow := func(code int) string {
		t.Helper()
		errors := sh.must(code, "setup", "--if-missing", dir, "--node", "n1=127.0.0.1", "--node", "n4=127.0.0.1").errors
		if _, err := os.Stat(filepath.Join(dir, "n4")); (err == nil) != (code == 0) {
			t.Errorf("exit %d, and the folder of n4: %v", code, err)
		}
		return errors
	}
	sh.must(0, "setup", dir)
	sh.must(0, "setup", other)

	must(os.Rename(root, apart))
	wants(t, grow(1), root, "missing", "put it back")
	if _, err := os.Stat(root); err == nil {
		t.Error("setup created a second root")
	}
	for _, file := range []string{"keyring", certs.CACertFile} {
		must(os.CopyFS(root, os.DirFS(apart)))
		must(os.Chmod(filepath.Join(root, "keyring"), 0o600))
		must(os.Chmod(filepath.Join(root, certs.CAKeyFile), 0o600))
		must(os.Rename(filepath.Join(other, "root", file), filepath.Join(root, file)))
		wants(t, grow(1), filepath.Join(dir, "n1", file), "put")
		must(os.RemoveAll(root))
	}
	must(os.Rename(apart, root))
	sh.must(0, "keyring", "rotate", filepath.Join(dir, "n1", "keyring"))
	grow(0)
}

// In a folder such as /tmp, another user can create a node's folder first, with other settings.
func TestSetupRefusesAFolderThatOthersCanWriteTo(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "cluster")
	planted := filepath.Join(dir, "n1")
	if err := errors.Join(os.MkdirAll(planted, 0o700), os.Chmod(planted, 0o777)); err != nil {
		t.Fatal(err)
	}
	wants(t, (&shell{t: t}).must(1, "setup", "--if-missing", dir).errors, planted, "open to others")
}

// For nodes on separate machines, the settings files have everything from the command line.
func TestSetupForSeparateMachinesWritesCompleteSettings(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "cluster")
	sh := &shell{t: t}
	out := sh.must(0, "setup", dir, "--node", "n1=n1.internal,10.0.0.1", "--node", "n2=[fd00::2]").out
	wants(t, out, dir+"/n1  to n1.internal", dir+"/n2  to fd00::2", " push "+dir+" --start",
		"export KEYQUORUM_CONFIG="+dir+"/operator/client.yaml\n  "+os.Args[0]+" init --wait 60s")
	for name, want := range map[string][]string{
		"n1/serve.yaml": {
			`advertise: "n1.internal"`, `join: "n1.internal:7402,[fd00::2]:7402"`, `listen: "0.0.0.0:7400"`, `keyring: "/etc/keyquorum/keyring"`, `data-dir: "/var/lib/keyquorum"`,
			`audit-keep-size: "4GiB"`,
		},
		"n2/serve.yaml":        {`advertise: "fd00::2"`, `gossip-listen: "[::]:7402"`},
		"operator/client.yaml": {`addr: "n1.internal:7400,[fd00::2]:7400"`, `tls-key: "` + dir + `/operator/tls.key"`},
	} {
		text, err := os.ReadFile(filepath.Join(dir, name))
		if err != nil {
			t.Fatal(err)
		}
		wants(t, string(text), want...)
	}
	for _, name := range []string{"n1", "n2"} { // the settings are valid; only the files do not exist here
		settings, missing := filepath.Join(dir, name, "serve.yaml"), "no such file"
		wants(t, sh.must(1, "serve", "--config", settings, "--keyring", filepath.Join(dir, name, "keyring")).errors, missing)
	}
	wants(t, sh.must(3, "status", "--config", filepath.Join(dir, "operator", "client.yaml"), "--addr", "127.0.0.1:1").errors, "127.0.0.1:1")
}

func TestSetupAddsAndReplacesNodes(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "cluster")
	sh := &shell{t: t}
	setup := func(code int, args ...string) result {
		t.Helper()
		return sh.must(code, append([]string{"setup", dir}, args...)...)
	}
	setup(0, "--node", "n1=10.0.0.1", "--node", "n2=10.0.0.2", "--node", "n3=10.0.0.3")
	wants(t, setup(1, "--node", "n4=10.0.0.4").errors, dir+" already has files, and none was changed", "--if-missing")

	wants(t, setup(1, "--if-missing", "--node", "n4=10.0.0.4").errors, "so that the new nodes can find the cluster")
	out := setup(0, "--if-missing", "--node", "n1=10.0.0.1", "--node", "n4=10.0.0.4").out
	wants(t, out, dir+"/n4  to 10.0.0.4", dir+"/operator/client.yaml", os.Args[0]+" status --config "+dir, "once the cluster is founded")
	if strings.Contains(out, " init ") || strings.Contains(out, dir+"/n1") {
		t.Errorf("for a fourth node, it prints\n%s", out)
	}

	successor := []string{"--if-missing", "--node", "n1=10.0.0.1", "--node", "n2=10.0.0.9"}
	wants(t, setup(1, successor...).errors, "n2/tls.crt is not for the host 10.0.0.9", "delete the folder "+dir+"/n2")
	if err := os.RemoveAll(filepath.Join(dir, "n2")); err != nil {
		t.Fatal(err)
	}
	wants(t, setup(0, successor...).out, dir+"/n2  to 10.0.0.9")
	wants(t, setup(0, successor...).out, "Nothing is missing")
	settings, _ := os.ReadFile(filepath.Join(dir, "operator", "client.yaml"))
	wants(t, string(settings), `addr: "10.0.0.1:7400,10.0.0.9:7400,10.0.0.3:7400,10.0.0.4:7400"`)
}

func TestGitIgnoresTheFilesOfSetup(t *testing.T) {
	testkit.Program(t, "git")
	repository := t.TempDir()
	git := func(args ...string) string {
		t.Helper()
		out, err := exec.CommandContext(t.Context(), "git", append([]string{"-C", repository}, args...)...).CombinedOutput()
		if err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		return string(out)
	}
	git("init", "--quiet")
	sh := &shell{t: t}
	sh.must(0, "setup", filepath.Join(repository, "cluster"))
	sh.must(0, "setup", repository) // an existing folder has other files, which git must not ignore
	sh.must(0, "cert", "ops", "--role", "operator", "--ca", filepath.Join(repository, "cluster", "root"), "--out", filepath.Join(repository, "ops"))
	empty := filepath.Join(repository, "secrets")
	if err := os.Mkdir(empty, 0o755); err != nil {
		t.Fatal(err)
	}
	sh.must(0, "cert", "ops", "--role", "operator", "--ca", filepath.Join(repository, "cluster", "root"), "--out", empty)
	sh.must(0, "keyring", "init", filepath.Join(empty, "keyring"))
	if listed := git("add", "--dry-run", "."); listed != "" {
		t.Errorf("git would add\n%s", listed)
	}
}

func TestSetupAddsAClientWithOnlyItsRoles(t *testing.T) {
	sh, dir := &shell{t: t}, filepath.Join(t.TempDir(), "cluster")
	sh.must(0, "setup", dir)
	add := func(code int, client string) result {
		return sh.must(code, "setup", dir, "--if-missing", "--client", client)
	}
	wants(t, add(0, "shop=Verifier, issuer").out, filepath.Join(dir, "shop"))
	add(0, "shop=issuer,verifier")
	wants(t, add(1, "shop=operator").errors, "has the roles [issuer verifier]")
	for _, wrong := range []string{"shop", "shop=node", "n1=verifier", "root=verifier", "..=verifier", "=verifier"} {
		wants(t, add(2, wrong).errors, "--client: ")
	}
	if messages := sh.parse(new(commands), "verify", "--config", filepath.Join(dir, "shop", "client.yaml")); messages != "" {
		t.Error(messages)
	}
	if _, err := os.Stat(filepath.Join(dir, "shop", "keyring")); err == nil {
		t.Error("the client got the keyring")
	}
}
