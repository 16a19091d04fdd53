package raftstore

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"github.com/hashicorp/raft"
)

// label returns the first line of a snapshot's content, with what Raft believes about the snapshot. The store keeps the same
// beside the content, and both have to agree.
//
// The format is this package's own, so it stays the same when the library's structs change.
func label(m *raft.SnapshotMeta) ([]byte, error) {
	type member struct {
		ID, Address string
		Suffrage    int
	}
	var members []member
	for _, s := range m.Configuration.Servers {
		members = append(members, member{string(s.ID), string(s.Address), int(s.Suffrage)})
	}
	b, err := json.Marshal(struct {
		ID                              string
		Index, Term, ConfigurationIndex uint64
		Members                         []member
	}{m.ID, m.Index, m.Term, m.ConfigurationIndex, members})
	return append(b, '\n'), err
}

// Open implements raft.SnapshotStore. It fails if the store's description of the snapshot is not what was written.
func (s *Snapshots) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	kept, content, err := s.SnapshotStore.Open(id)
	if err != nil {
		return nil, nil, err
	}
	want, err := label(kept)
	if err == nil {
		got := make([]byte, len(want))
		if _, err = io.ReadFull(content, got); err == nil && !bytes.Equal(got, want) {
			err = errors.New("its position in the log, or its list of members, is not what was written")
		}
	}
	if err != nil {
		return nil, nil, errors.Join(fmt.Errorf("snapshots/%s: %w", id, err), content.Close())
	}
	m := *kept
	m.Size -= int64(len(want))
	return &m, content, nil
}

// List implements raft.SnapshotStore. It returns only the newest complete snapshot, so that Raft does not choose an older one by
// itself.
func (s *Snapshots) List() ([]*raft.SnapshotMeta, error) {
	m, _, err := s.newest()
	if err != nil || m.Index == 0 {
		return nil, err
	}
	return []*raft.SnapshotMeta{&m}, nil
}

// named is a store that knows its newest snapshot even if that cannot be read.
type named interface {
	// Newest returns the last entry of the newest snapshot that was ever completed and is still there; zeros for none.
	Newest() (index, term uint64, err error)
}

// newest returns the newest snapshot that can be read, or zeros for none, and whether it is the newest of all. An older one is
// only good if the log has all entries up to the end of the newest.
func (s *Snapshots) newest() (m raft.SnapshotMeta, whole bool, err error) {
	var index, term uint64
	store, ok := s.SnapshotStore.(named)
	if ok { // before the list, as another can be finished meanwhile
		if index, term, err = store.Newest(); err != nil {
			return m, false, fmt.Errorf("list the snapshots: %w", err)
		}
	}
	all, err := s.SnapshotStore.List()
	if err != nil {
		return m, false, fmt.Errorf("list the snapshots: %w", err)
	}
	if !ok && len(all) > 0 {
		index, term = all[0].Index, all[0].Term
	}
	var damaged error
	for _, listed := range all {
		found, content, err := s.Open(listed.ID)
		if err == nil {
			m = *found
			_ = content.Close()
			break
		}
		damaged = errors.Join(damaged, err)
	}
	if m.Index >= index {
		return m, true, nil
	}
	if damaged == nil {
		damaged = fmt.Errorf("snapshots/%d-%d-…: its metadata cannot be read", term, index)
	}
	if err := s.checkLogCovers(m.Index, index, term); err != nil {
		return m, false, damagedError(errors.Join(damaged, err))
	}
	s.log.Error("a snapshot is damaged, and an older one is used with the log: nothing is lost, but check this node's disk",
		"error", damaged, "used", m.Index)
	return m, false, nil
}

// checkLogCovers returns an error unless the log has the entries after from up to index, which is of term.
func (s *Snapshots) checkLogCovers(from, index, term uint64) error {
	first, err := s.logs.FirstIndex()
	if err != nil {
		return err
	}
	last, err := s.logs.LastIndex()
	if err != nil {
		return err
	}
	switch {
	case last == 0:
		return fmt.Errorf("the log needs entries %d to %d in its place, and has none", from+1, index)
	case first > from+1, last < index:
		return fmt.Errorf("the log needs entries %d to %d in its place, and has %d to %d", from+1, index, first, last)
	}
	var entry raft.Log
	if err := s.logs.GetLog(index, &entry); err != nil {
		return err
	}
	if entry.Term != term {
		return fmt.Errorf("the log has another entry %d than the snapshot ends with", index)
	}
	return nil
}

// checkLogAfter returns an error unless the log has, and can read, all entries after from.
func (s *Snapshots) checkLogAfter(from uint64) error {
	last, err := s.logs.LastIndex()
	if err != nil {
		return fmt.Errorf("the log: %w", err)
	}
	for i := from + 1; i <= last; i++ {
		switch err := s.logs.GetLog(i, new(raft.Log)); {
		case errors.Is(err, raft.ErrLogNotFound):
			return damagedError(fmt.Errorf("the snapshot ends with entry %d, and entry %d is missing in the log, which ends with %d", from, i, last))
		case err != nil:
			return err
		}
	}
	return nil
}

func damagedError(cause error) error {
	return fmt.Errorf("the snapshots and the log are %w: %w: stop the node, empty its data directory and let it join "+
		"as a new member", ErrDamaged, cause)
}
