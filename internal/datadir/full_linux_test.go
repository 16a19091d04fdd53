package datadir_test

import (
	"bytes"
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

// The test limits the size of files, which has the same effect as a full disk. A snapshot that did not fit must be removed.
func TestASnapshotThatDoesNotFitLeavesNothing(t *testing.T) {
	m := start(t, t.TempDir())
	sink := m.sink(20)
	const limit = 16 << 20 // it also applies to the log of opened files that `go test` keeps, which has megabytes
	var was syscall.Rlimit
	must(t, syscall.Getrlimit(syscall.RLIMIT_FSIZE, &was))
	must(t, syscall.Setrlimit(syscall.RLIMIT_FSIZE, &syscall.Rlimit{Cur: limit, Max: was.Max}))
	_, err := sink.Write(bytes.Repeat([]byte("x"), 2*limit))
	_ = sink.Cancel()
	must(t, syscall.Setrlimit(syscall.RLIMIT_FSIZE, &was))
	if err == nil {
		t.Error("it was written: the test shows nothing")
	}
	if left, err := os.ReadDir(filepath.Join(m.dir.Path(), "snapshots")); len(left) > 0 || err != nil {
		t.Errorf("left: %v, %v", left, err)
	}
}
