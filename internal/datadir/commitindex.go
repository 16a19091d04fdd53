package datadir

import (
	"errors"

	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
)

// commitIndexKey is a key of the stable record. Versions that do not know it keep it, and an old value stays true.
const commitIndexKey = "KeyquorumCommitIndex"

// SaveCommitIndex records that the log is committed up to index, unless a higher index is recorded. Only backups use
// it. Calls must not overlap.
func (s *Store) SaveCommitIndex(index uint64) error {
	if saved, err := s.checked.commitIndex(); err != nil || index <= saved {
		return err
	}
	return s.SetUint64([]byte(commitIndexKey), index)
}

// CommitIndex returns what Store.SaveCommitIndex has recorded; 0 if nothing.
func (r *ReadOnly) CommitIndex() (uint64, error) { return r.store.commitIndex() }

func (c *checked) commitIndex() (uint64, error) {
	index, err := c.GetUint64([]byte(commitIndexKey))
	if errors.Is(err, raftboltdb.ErrKeyNotFound) {
		return 0, nil
	}
	return index, err
}
