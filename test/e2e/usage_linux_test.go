package e2e_test

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/keyquorum/keyquorum/internal/datadir"
	"github.com/keyquorum/keyquorum/test/e2e"
)

// log returns the indexes of the first and the last entry in the log of a stopped node.
func log(t *testing.T, n *e2e.Node) (first, last uint64) {
	t.Helper()
	store, err := datadir.OpenStore(filepath.Join(n.Dir, "raft.db"), datadir.StoreOptions{})
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	if first, err = store.FirstIndex(); err != nil {
		t.Fatal(err)
	}
	if last, err = store.LastIndex(); err != nil {
		t.Fatal(err)
	}
	return first, last
}

// memory returns a value from the memory statistics of a node's process, in bytes.
func memory(t *testing.T, n *e2e.Node, name string) int64 {
	t.Helper()
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", n.PID()))
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(text)) {
		if fields := strings.Fields(line); len(fields) == 3 && fields[0] == name+":" {
			kilobytes, err := strconv.ParseInt(fields[1], 10, 64)
			if err != nil {
				t.Fatal(err)
			}
			return kilobytes << 10
		}
	}
	t.Fatalf("%s tells no %s", n.Name, name)
	return 0
}

// size returns the size of a file, or of all files below a folder.
func size(t *testing.T, path string) int64 {
	t.Helper()
	var sum int64
	err := filepath.WalkDir(path, func(_ string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		info, err := entry.Info()
		if err == nil {
			sum += info.Size()
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return sum
}
