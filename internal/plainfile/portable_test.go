package plainfile

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"testing/fstest"
)

// These are the modes that os.Stat reports on Windows, without an owner.
func TestAModeWithoutAnOwnerIsNotChecked(t *testing.T) {
	for name, mode := range map[string]fs.FileMode{
		"writable": 0o666, "read-only": 0o444, "reparse point": fs.ModeIrregular | 0o666,
	} {
		info, err := fstest.MapFS{name: {Mode: mode}}.Stat(name)
		if err != nil {
			t.Fatal(err)
		}
		err = errors.Join(Check(name, info), Private(name, info), PrivateToGroup(name, info))
		if err != nil || Others(info) != 0 {
			t.Errorf("%s: others may %o: %v", name, Others(info), err)
		}
	}
}

func TestASecretIsWrittenReplacedAndRead(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "secrets")
	path := filepath.Join(dir, "key")
	err := errors.Join(MakeDir(dir), WriteNew(path, []byte("old"), 0o600), Replace(path, []byte("new")), Sync(path))
	if err != nil {
		t.Fatal(err)
	}
	if got, err := Read(path, 100, Private); string(got) != "new" || err != nil {
		t.Errorf("got %q, %v", got, err)
	}
	if err := WriteNew(path, nil, 0o600); !errors.Is(err, os.ErrExist) {
		t.Errorf("writing over it: %v", err)
	}
}
