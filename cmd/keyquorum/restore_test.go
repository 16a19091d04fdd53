package main

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// entry is a file of a hand-made archive, or a link if its content begins with "->".
type entry struct{ name, content string }

func archiveOf(entries ...entry) string {
	var file bytes.Buffer
	zipped, _ := gzip.NewWriterLevel(&file, gzip.BestSpeed)
	w := tar.NewWriter(zipped)
	for _, e := range entries {
		if target, ok := strings.CutPrefix(e.content, "->"); ok {
			w.WriteHeader(&tar.Header{Name: e.name, Typeflag: tar.TypeSymlink, Linkname: target})
			continue
		}
		w.WriteHeader(&tar.Header{Name: e.name, Size: int64(len(e.content)), Mode: 0o4777})
		w.Write([]byte(e.content))
	}
	w.Close()
	zipped.Close()
	return file.String()
}

// filesIn lists all but the folders and their .gitignore.
func filesIn(dir string) (names []string) {
	fs.WalkDir(os.DirFS(dir), ".", func(name string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() && d.Name() != ".gitignore" {
			names = append(names, name)
		}
		return nil
	})
	return names
}

func TestRestoreChecksTheArchiveAndTheFolder(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	(&shell{t: t}).must(0, "keyring", "init", filepath.Join(dir, "keyring"))
	old := at(t, serveNode(t, dir, "old").rpc)
	old.must(0, "init", "--wait", "20s")
	saved := old.must(0, "backup", "create").out
	good := []entry{
		{"c/keyquorum.backup", saved},
		{"c/root/ca.crt", "ours"},
		{"c/operator/client.yaml", "tls-cert: /old/operator/tls.crt\n"},
		{"c/n1/serve.yaml", "name: n1\n"},
		{"c/n2/serve.yaml", "name: n2\n"},
	}
	with := func(more ...entry) string { return archiveOf(slices.Concat(good, more)...) }
	target := filepath.Join(t.TempDir(), "cluster")
	line := "restore - " + target
	sh := &shell{t: t, env: map[string]string{"KEYQUORUM_CONFIG": filepath.Join(target, "operator", "client.yaml")}} // one of the lost files
	var many []entry
	for i, full := 0, strings.Repeat("x", 1<<20); i < 65; i++ {
		many = append(many, entry{fmt.Sprint("c/", i), full})
	}

	for want, archive := range map[string]string{
		`"c/../../x" is not in`:      with(entry{"c/../../x", "x"}),
		`"/c/x" is not in`:           with(entry{"/c/x", "x"}),
		`"d/x" is not in`:            with(entry{"d/x", "x"}),
		`"root/ca.crt" twice`:        with(entry{"c/root/ca.crt", "theirs"}),
		"its files have more than":   with(many...),
		"no FOLDER/keyquorum.backup": archiveOf(good[1:]...),
		"truncated":                  archiveOf(entry{"c/keyquorum.backup", saved[:len(saved)-1]}),
		"unexpected EOF":             with()[:len(with())-1],
		"has no cluster's folder":    saved,
	} {
		wants(t, sh.pipe(1, archive, line).errors, want)
	}
	wants(t, sh.pipe(2, with(), line+" --old-cluster-is-off").errors, "has 2 nodes")
	if names := filesIn(filepath.Dir(target)); len(names) > 0 {
		t.Fatalf("a refused restore wrote %q", names)
	}

	sh.pipe(0, with(entry{"c/link", "->" + dir}, entry{"c/.recovery.json", "{}"}, entry{"c/n1/data/raft.db", "x"},
		entry{"c/n1/data.old/audit/1", "x"}, entry{"c/moved/lock", "x"}, entry{"c/moved/node.json", "x"}), line)
	if got, want := filesIn(target), []string{"n1/serve.yaml", "n2/serve.yaml", "operator/client.yaml", "root/ca.crt"}; !slices.Equal(got, want) {
		t.Errorf("restored %q, want %q", got, want)
	}
	client, _ := os.ReadFile(filepath.Join(target, "operator", "client.yaml"))
	wants(t, string(client), filepath.Base(target), "tls.crt")

	wants(t, strings.Join(strings.Fields(sh.pipe(0, with(), line).out), " "), "NAME --empty --start")
	single := sh.pipe(0, archiveOf(good[:4]...), "restore - "+filepath.Join(t.TempDir(), "single")).out
	wants(t, strings.Join(strings.Fields(single), " "), "founds a second cluster", "restore-single-node.md")

	newer := filepath.Join(target, "n2", "serve.yaml")
	os.WriteFile(newer, []byte("name: edited\n"), 0o600)
	sh.pipe(0, with(), line)
	kept, _ := os.ReadFile(newer)
	wants(t, string(kept), "edited")
	os.WriteFile(filepath.Join(target, "root", "ca.crt"), []byte("theirs"), 0o600)
	wants(t, sh.pipe(1, with(), line).errors, "another CA")
	wants(t, sh.pipe(1, with(), "restore - "+filepath.Join(target, "n1")).errors, "has other files")
	os.WriteFile(filepath.Join(target, "node.json"), nil, 0o600)
	wants(t, sh.pipe(1, with(), line).errors, "has a node's data")

	archive := filepath.Join(dir, "cluster.tar.gz")
	os.WriteFile(archive, []byte(with()), 0o600)
	wants(t, old.must(0, "backup", "show", archive).out, "in an archive, with 4 files")
	wants(t, old.must(1, "backup", "create", "--output", archive).errors, "name another file")
}
