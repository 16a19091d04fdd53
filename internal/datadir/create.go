package datadir

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"

	"github.com/keyquorum/keyquorum/internal/plainfile"
)

// tailIndex is the tail's key in the log's bucket: higher than that of any entry.
const tailIndex = math.MaxUint64

// tail returns the record with the index of the last entry; 0 for none. With a journal, the checkpoint follows.
func tail(last uint64, at checkpoint) (*raft.Log, error) {
	b := binary.BigEndian.AppendUint64(nil, last)
	if at.id != 0 {
		b = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(b, at.id), at.generation)
	}
	return wrap(&raft.Log{Index: tailIndex, Data: b})
}

// wrap returns the entry that raft-boltdb stores for l. It has l's index, and everything else in the envelope.
func wrap(l *raft.Log) (*raft.Log, error) {
	b, err := encodeEntry(l)
	return &raft.Log{Index: l.Index, Data: b}, err
}

// boltOptions sets a fixed page size, so that the survey finds the second meta page. The freelist is not stored, which saves a
// write in each commit: bbolt computes it from the used pages when it opens the file.
func boltOptions() *bbolt.Options {
	return &bbolt.Options{
		Timeout:        time.Second,
		NoFreelistSync: true,
		FreelistType:   bbolt.FreelistMapType,
		PageSize:       pageSize,
	}
}

// create creates an empty store at path. After a crash there is either a complete file or none.
func create(path string) error {
	tmp := path + ".new"
	if err := os.Remove(tmp); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := fill(tmp); err != nil {
		return fmt.Errorf("create %s: %w", path, err)
	}
	if err := os.Rename(tmp, path); err != nil {
		return fmt.Errorf("create %s: %w", path, err)
	}
	return plainfile.Sync(filepath.Dir(path))
}

func fill(path string) error {
	conn, err := raftboltdb.New(raftboltdb.Options{Path: path, BoltOptions: boltOptions()})
	if err != nil {
		return err
	}
	t, err := tail(0, checkpoint{})
	if err == nil {
		err = conn.StoreLog(t)
	}
	if err == nil {
		err = conn.Set([]byte(stableKey), stable{}.encode())
	}
	return errors.Join(err, conn.Close())
}
