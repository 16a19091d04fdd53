// Package arch checks rules that no compiler checks: which package may import which, that the replicated state is a pure
// function of its log, and that the documentation has no dead links. Each finding says what is wrong and why it matters.
package arch

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/keyquorum/keyquorum/internal/testkit"
)

const module = "github.com/keyquorum/keyquorum"

// pkg is a package as reported by `go list`, without the imports of its tests, which are not restricted.
type pkg struct {
	ImportPath string
	Name       string
	GoFiles    []string // without tests
	Imports    []string // direct
	Deps       []string // transitive
}

// path returns the package's folder within the module; ok is false for a package of another module.
func path(importPath string) (folder string, ok bool) {
	if importPath == module {
		return ".", true
	}
	return strings.CutPrefix(importPath, module+"/")
}

// packages returns the module's packages with their imports.
//
// go test reuses a cached result if the files that the test itself opened have not changed, and it does not see what go list
// opens. So packages reads the folders too.
func packages(t *testing.T) []pkg {
	t.Helper()
	dir := testkit.Root()
	if err := filepath.WalkDir(dir, noteFolder); err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), "go", "list", "-json=ImportPath,Name,GoFiles,Imports,Deps", "./...")
	cmd.Dir = dir
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("go list: %v\n%s", err, stderr.String())
	}
	pkgs, err := decode(bytes.NewReader(out))
	if err != nil {
		t.Fatalf("go list's answer cannot be read: %v", err)
	}
	if len(pkgs) == 0 {
		t.Fatal("go list found no package")
	}
	return pkgs
}

func noteFolder(_ string, d fs.DirEntry, err error) error {
	if err == nil && d.IsDir() && (d.Name() == ".git" || d.Name() == "bin") {
		return filepath.SkipDir
	}
	return err
}

func decode(r io.Reader) ([]pkg, error) {
	var pkgs []pkg
	for dec := json.NewDecoder(r); ; {
		var p pkg
		switch err := dec.Decode(&p); {
		case errors.Is(err, io.EOF):
			return pkgs, nil
		case err != nil:
			return nil, err
		}
		pkgs = append(pkgs, p)
	}
}
