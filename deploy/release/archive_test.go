package main

import (
	"archive/zip"
	"bytes"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// stageManual returns a stage with the repository's manual, and an empty folder of completions.
func stageManual(t *testing.T) string {
	t.Helper()
	stage := t.TempDir()
	must(t, os.Mkdir(filepath.Join(stage, "completions"), 0o700))
	script := exec.CommandContext(t.Context(), "sh", "-c", `umask 077; deploy/release/manual "$0/manual" 1000000000`, stage)
	script.Dir = "../.."
	if out, err := script.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return stage
}

// The packages take modes and times from the stage.
func TestTheStagedManualDoesNotDependOnTheBuilder(t *testing.T) {
	must(t, fs.WalkDir(os.DirFS(stageManual(t)), "manual", func(name string, entry fs.DirEntry, err error) error {
		must(t, err)
		info, err := entry.Info()
		must(t, err)
		want := fs.FileMode(0o644)
		if entry.IsDir() {
			want = fs.ModeDir | 0o755
		}
		if info.Mode() != want || !info.ModTime().Equal(time.Unix(1e9, 0)) {
			t.Errorf("%s has the mode %v and the time %v", name, info.Mode(), info.ModTime())
		}
		return nil
	}))
}

var (
	code         = regexp.MustCompile("(?s)```.*?```|`[^`]*`")
	relativeLink = regexp.MustCompile(`(?:\]\(|src="|(?m)^\[.+\]: )([^)"#:\s]+)[)"#\s]`)
)

func TestAnArchiveHasTheManualAndAllThatItLinksTo(t *testing.T) {
	windows := target{
		release: release{stage: stageManual(t)}, os: "windows",
		binary: file{name: "keyquorum.exe"}, licenses: file{name: "THIRD_PARTY_LICENSES"},
	}
	var written bytes.Buffer
	must(t, windows.writeArchive(&written))
	archive, err := zip.NewReader(bytes.NewReader(written.Bytes()), int64(written.Len()))
	must(t, err)

	for _, name := range []string{"keyquorum.exe", "LICENSE", "README.md", "docs/OPERATIONS.md", "docs/runbooks/README.md"} {
		_, err := fs.Stat(archive, name)
		must(t, err)
	}
	for _, page := range archive.File {
		if !strings.HasSuffix(page.Name, ".md") {
			continue
		}
		text, err := fs.ReadFile(archive, page.Name)
		must(t, err)
		for _, link := range relativeLink.FindAllStringSubmatch(code.ReplaceAllString(string(text), ""), -1) {
			if _, err := fs.Stat(archive, path.Join(path.Dir(page.Name), link[1])); err != nil {
				t.Errorf("%s links to %s: %v", page.Name, link[1], err)
			}
		}
	}
}
