package main

import (
	"path/filepath"
	"strings"
	"testing"
)

func TestANewNodeInARelativeDirectoryGetsAWarning(t *testing.T) {
	root := layOut(t, "", "")
	(&shell{t: t}).must(0, "keyring", "init", filepath.Join(root, "keyring"))
	for _, c := range []struct {
		cwd, dir string
		warns    bool
	}{
		{"cwd", "data", true},
		{"cwd", "data", false}, // a restart
		{"etc", "data", true},
		{"etc", filepath.Join(root, "absolute"), false},
	} {
		t.Chdir(filepath.Join(root, c.cwd))
		n := serveNode(t, root, "n1", "--data-dir", c.dir)
		n.end(t)
		abs, _ := filepath.Abs(c.dir)
		log := n.log.String()
		wants(t, log, "data_dir="+abs+" probes=")
		if strings.Contains(log, "creating a new node in "+abs) != c.warns {
			t.Errorf("%+v:\n%s", c, log)
		}
	}
}

func TestServeWarnsOfFlagsWithoutAnEffect(t *testing.T) {
	t.Chdir(t.TempDir())
	const secure = " --tls-ca ca --tls-cert cert --tls-key key"
	for flags, want := range map[string]string{
		"--insecure --snapshot-threshold 0": "--snapshot-threshold: 0 selects",
		"--insecure --trailing-logs 0":      "--trailing-logs: 0 selects",
		"--allow-host a" + secure:           "--allow-host: has no effect with TLS",

		"--insecure --allow-host a --trailing-logs 1":        "",
		"--allow-host a --probe-listen 127.0.0.1:0" + secure: "",
	} {
		// The missing keyring stops the node before it listens.
		r := (&shell{t: t}).must(1, strings.Fields("serve --data-dir data --keyring missing "+flags)...)
		if wants(t, r.errors, want); want == "" && strings.Contains(r.errors, "warning") {
			t.Errorf("%s: %s", flags, r.errors)
		}
	}
}
