package migrate

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft"

	"github.com/keyquorum/keyquorum/internal/compat/migrate/logpb"
	"github.com/keyquorum/keyquorum/internal/datadir"
	"github.com/keyquorum/keyquorum/internal/plainfile"
)

// ErrNeeded means that a data directory cannot be used before Run has finished.
var ErrNeeded = errors.New("it needs a migration")

// Check returns ErrNeeded, with the command to run, if dir is from release 0.0.1 or partly migrated. It writes nothing,
// and leaves all other problems to whoever opens the directory.
func Check(dir string) error {
	why := "release 0.0.1 wrote it"
	if interrupted(dir) {
		why = "the last one was interrupted"
	} else if !isOld(dir) {
		return nil
	}
	return fmt.Errorf(`data directory %s: %w, because %s: run "keyquorum migrate --data-dir %[1]s --keyring FILE"; `+
		`in a cluster, only one node is migrated and the others join empty: see docs/operating/migrating.md`, dir, ErrNeeded, why)
}

// isOld opens the log only if there is no snapshot, so a node with a large log starts as fast as without this check.
func isOld(dir string) bool {
	if old, found := hasOldSnapshot(dir); found {
		return old
	}
	d, err := datadir.OpenReadOnly(dir)
	if err != nil {
		return false
	}
	defer d.Close()
	return hasOldFounding(d.Store())
}

// hasOldSnapshot looks at the first bytes: later versions begin the file with a line of JSON.
func hasOldSnapshot(dir string) (old, found bool) {
	paths, _ := fs.Glob(os.DirFS(dir), snapshotsDir+"/*[0-9]/state.bin") // the pattern is valid
	for _, path := range paths {
		var start [len(snapshotStart)]byte
		if f, err := plainfile.Open(filepath.Join(dir, path)); err == nil {
			_, _ = io.ReadFull(f, start[:]) // a damaged file decides nothing
			_ = f.Close()
		}
		if old := string(start[:]) == snapshotStart; old || start[0] == '{' {
			return old, true
		}
	}
	return false, false
}

// hasOldFounding looks for the limit of retiring keys: 0.0.1 required one, and later versions have no such field.
func hasOldFounding(log raft.LogStore) bool {
	var l raft.Log
	for index := uint64(1); log.GetLog(index, &l) == nil; index++ {
		var e logpb.Entry
		if l.Type == raft.LogCommand && decode(l.Data, &e) != nil {
			return false
		}
		for _, c := range e.Commands {
			if op := c.GetFound(); op != nil {
				return op.Settings.GetMaxRetiring() != 0
			}
		}
	}
	return false
}
