package filelock

import (
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"testing"
)

func TestOnlyOneHolder(t *testing.T) {
	path := filepath.Join(t.TempDir(), "lock")
	first, second := openLocked(t, path), openLocked(t, path)
	if err := Lock(first); err != nil {
		t.Fatalf("a free file: %v", err)
	}
	// bbolt takes the same lock again, except on Windows, where it locks another byte.
	if err := Lock(first); err != nil && runtime.GOOS != "windows" {
		t.Errorf("the holder asks again: %v", err)
	}
	if err := Lock(second); !errors.Is(err, ErrInUse) {
		t.Errorf("a held file: %v, want ErrInUse", err)
	}
	if err := Unlock(first); err != nil {
		t.Fatal(err)
	}
	if err := Lock(second); err != nil {
		t.Errorf("after the holder released it: %v", err)
	}
	if err := second.Close(); err != nil {
		t.Fatal(err)
	}
	if err := Lock(first); err != nil {
		t.Errorf("after the holder closed the file: %v", err)
	}
}

func openLocked(t *testing.T, path string) *os.File {
	t.Helper()
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = f.Close() })
	return f
}
