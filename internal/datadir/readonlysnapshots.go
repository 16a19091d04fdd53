package datadir

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc64"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft"
)

// readOnlySnapshots reads the files of a raft.FileSnapshotStore, whose constructor would write a test file.
type readOnlySnapshots struct{ dir Snapshots }

// snapshotMeta is the content of meta.json.
type snapshotMeta struct {
	raft.SnapshotMeta
	CRC []byte
}

// Create fails.
func (readOnlySnapshots) Create(raft.SnapshotVersion, uint64, uint64, raft.Configuration, uint64, raft.Transport,
) (raft.SnapshotSink, error) {
	return nil, errReadOnly
}

// Newest is Snapshots.Newest.
func (s readOnlySnapshots) Newest() (index, term uint64, err error) {
	if index, term, err = s.dir.Newest(); errors.Is(err, fs.ErrNotExist) {
		return 0, 0, nil
	}
	return index, term, err
}

// List returns the snapshots with a readable meta.json, the newest first.
func (s readOnlySnapshots) List() ([]*raft.SnapshotMeta, error) {
	names, err := s.dir.names()
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	var all []*raft.SnapshotMeta
	for _, n := range names {
		if m, err := s.meta(n.String()); err == nil && m.ID == n.String() {
			all = append(all, &m.SnapshotMeta)
		}
	}
	return all, nil
}

// Open verifies a snapshot's checksum, and returns its content.
func (s readOnlySnapshots) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	m, err := s.meta(id)
	if err != nil {
		return nil, nil, err
	}
	f, err := os.Open(filepath.Join(s.dir.path, id, "state.bin"))
	if err != nil {
		return nil, nil, err
	}
	sum := crc64.New(crc64.MakeTable(crc64.ECMA))
	size, err := io.Copy(sum, f)
	if err == nil && (size != m.Size || !bytes.Equal(sum.Sum(nil), m.CRC)) {
		err = fmt.Errorf("%s does not have the size and checksum in meta.json", f.Name())
	}
	if err == nil {
		_, err = f.Seek(0, io.SeekStart)
	}
	if err != nil {
		return nil, nil, errors.Join(err, f.Close())
	}
	return &m.SnapshotMeta, f, nil
}

func (s readOnlySnapshots) meta(id string) (m snapshotMeta, err error) {
	b, err := os.ReadFile(filepath.Join(s.dir.path, id, "meta.json"))
	if err == nil {
		err = json.Unmarshal(b, &m)
	}
	return m, err
}
