package cli

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/alecthomas/kong"

	"github.com/keyquorum/keyquorum/internal/plainfile"
)

// serviceCanChange is replaced by tests, on machines that lack the services' users.
var serviceCanChange = plainfile.ServiceCanChange

func isPath(f *kong.Flag) bool {
	return f != nil && slices.Contains([]string{"FILE", "DIR", "KEYRING"}, f.PlaceHolder)
}

// exists reports whether there may be something at path. Opening it reports errors such as a missing permission.
func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil || errors.Is(err, fs.ErrPermission)
}

// paths returns the files or directories that the value of a flag names.
func (s *settings) paths(f *kong.Flag, v given) (paths []string) {
	for _, text := range v.texts {
		for _, path := range s.expand(text, f.IsSlice()) {
			switch {
			case path == "" && f.IsSlice():
				s.fault(v.where, "the list has an empty item")
			case v.line > 0 && f.PlaceHolder == "KEYRING" && strings.HasPrefix(path, "command:") && serviceCanChange(s.path):
				s.fault(v.where, "root runs no program that a service's file names: run this as the service's user, or give --"+f.Name+" yourself")
			case v.line == 0 || filepath.IsAbs(path) || path == "":
			case f.Name == "data-dir":
				path = s.findDataDir(v.where, path)
			case f.PlaceHolder == "KEYRING" && strings.HasPrefix(path, "file:"):
				path = "file:" + s.findFile(v.where, strings.TrimPrefix(path, "file:"))
			default:
				path = s.findFile(v.where, path)
			}
			paths = append(paths, path)
		}
	}
	return paths
}

// expand removes quotes, replaces ~, and splits a list at commas. The name of an existing file stays as it is.
func (s *settings) expand(text string, isList bool) []string {
	if exists(text) {
		return []string{text}
	}
	paths := []string{unquote(text)}
	if isList {
		paths = split(paths[0])
	}
	for i, path := range paths {
		var err error
		if paths[i], err = expandHome(path); err != nil {
			s.fault(path, err.Error())
		}
	}
	return paths
}

// expandHome replaces a leading ~/ with the home directory, unless the path exists as it is written.
func expandHome(path string) (string, error) {
	rest, ok := strings.CutPrefix(filepath.ToSlash(path), "~/")
	if !ok || exists(path) {
		return path, nil
	}
	home, err := os.UserHomeDir()
	if err != nil {
		return path, fmt.Errorf("%w: write an absolute path", err)
	}
	return filepath.Join(home, rest), nil
}

// readings returns both meanings of a relative path in the settings file: from the working directory, and from the file's.
func (s *settings) readings(path string) (working, beside string) {
	// Without a working directory, these are empty, and nothing is found there.
	working, _ = filepath.Abs(path)
	beside, _ = filepath.Abs(filepath.Join(s.dir, path))
	return working, beside
}

func sameFile(a, b string) bool {
	one, err := os.Stat(a)
	other, otherErr := os.Stat(b)
	return err == nil && otherErr == nil && os.SameFile(one, other)
}

// findFile looks for a path of the settings file in the working directory, and then beside the settings file.
func (s *settings) findFile(where, path string) string {
	working, beside := s.readings(path)
	switch {
	case filepath.IsAbs(path) || !exists(beside):
	case !exists(path):
		return beside
	case !sameFile(path, beside):
		s.warn(where, fmt.Sprintf("using %s, not %s: write an absolute path", working, beside))
	}
	return path
}

// findDataDir is like findFile for the data directory. A wrong guess would create a second node with the same name, so
// it refuses to create one without a sign of which directory is meant.
func (s *settings) findDataDir(where, path string) string {
	if sameFile(".", s.dir) {
		return path
	}
	working, beside := s.readings(path)
	for _, sign := range []struct{ working, beside bool }{
		{HasNode(path), HasNode(beside)},
		{isEmptyDir(path), isEmptyDir(beside)},
		{s.hasKeysIn("."), s.hasKeysIn(s.dir)},
	} {
		if sign.working {
			s.warn(where, "using "+working+", which depends on the working directory: write this absolute path")
			return path
		}
		if sign.beside {
			return beside
		}
	}
	s.fault(where, fmt.Sprintf("there is no node in %s or in %s: write an absolute path; "+
		"or, for a new node, create the empty directory", beside, working))
	return path
}

// HasNode reports whether dir is a node's data directory.
func HasNode(dir string) bool { return exists(filepath.Join(dir, "node.json")) }

// isEmptyDir also accepts the root of a new file system.
func isEmptyDir(dir string) bool {
	entries, err := os.ReadDir(dir)
	return err == nil && (len(entries) == 0 || len(entries) == 1 && entries[0].Name() == "lost+found")
}

// hasKeysIn reports whether the settings file names the keyring or the private key relative to dir.
func (s *settings) hasKeysIn(dir string) bool {
	return slices.ContainsFunc(slices.Concat(s.file["keyring"].texts, s.file["tls-key"].texts), func(path string) bool {
		return filepath.IsLocal(path) && exists(filepath.Join(dir, path))
	})
}
