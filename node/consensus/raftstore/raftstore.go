// Package raftstore wraps the stores of hashicorp/raft 1.8.0, and repairs what that version does to the safety of a node's data.
//
// The faults, and the repairs:
//
//   - After a snapshot was installed, the older entries stay in the log, although some may have been lost by the cluster. If the node
//     leads later, it sends them to other members as committed. Here the log is deleted before the snapshot exists (Snapshots).
//   - If the lost entries go past the snapshot, Raft still goes by them, and refuses the entries that follow the snapshot. It has the end
//     of its log in memory, so the log can only be deleted at a start, by Open. raftnet notices this case and ends the node.
//   - Raft stores a snapshot's last entry and members without a checksum. After one changed bit a node skips entries, such as revocations.
//     Here the snapshot's content begins with a copy (label.go).
//   - If a snapshot cannot be read, Raft uses an older one, even if the entries in between are gone. Here the node does not start then.
//   - Raft stores a vote's term before its candidate. A node that is killed in between then votes again, for the candidate of an older
//     term, without a look at its log. Here the term is stored last (Stable).
package raftstore

import (
	"errors"
	"fmt"
	"log/slog"

	"github.com/hashicorp/raft"
)

// ErrDamaged means that a node's snapshots and log lack something that the node has acknowledged.
var ErrDamaged = errors.New("damaged")

// Open wraps the stores that Raft is then started with. It fails if Raft would lose something that this node has acknowledged:
// Raft 1.8.0 ignores snapshots that it cannot read, and can start from an older state. Open reads the newest complete snapshot
// and all entries after it once.
//
// It deletes a log that the newest snapshot replaces or contradicts.
func Open(logs raft.LogStore, stable raft.StableStore, snapshots raft.SnapshotStore, log *slog.Logger) (*Stable, *Snapshots, error) {
	s := &Snapshots{SnapshotStore: snapshots, logs: logs, log: log}
	newest, whole, err := s.newest()
	if err != nil {
		return nil, nil, err
	}
	if newest.Index > 0 && whole {
		if err := s.clear(newest.Index, newest.Term); err != nil {
			return nil, nil, err
		}
	}
	if err := s.checkLogAfter(newest.Index); err != nil {
		return nil, nil, err
	}
	last, err := logs.LastIndex()
	if err != nil {
		return nil, nil, err
	}
	return &Stable{StableStore: stable, empty: last == 0 && newest.Index == 0}, s, nil
}

// Snapshots is a snapshot store that refuses what was changed on the disk, and that deletes the log if a snapshot from another
// node replaces it.
type Snapshots struct {
	raft.SnapshotStore
	logs raft.LogStore
	log  *slog.Logger
}

// Create implements raft.SnapshotStore.
func (s *Snapshots) Create(version raft.SnapshotVersion, index, term uint64, configuration raft.Configuration,
	configurationIndex uint64, trans raft.Transport,
) (raft.SnapshotSink, error) {
	inner, err := s.SnapshotStore.Create(version, index, term, configuration, configurationIndex, trans)
	if err != nil {
		return nil, err
	}
	first, err := label(&raft.SnapshotMeta{
		Version: version, ID: inner.ID(), Index: index, Term: term, Configuration: configuration, ConfigurationIndex: configurationIndex,
	})
	if err == nil {
		_, err = inner.Write(first)
	}
	if err != nil {
		return nil, errors.Join(err, inner.Cancel())
	}
	return &sink{SnapshotSink: inner, overtakes: func() error { return s.overtaken(index) }}, nil
}

// sink writes one snapshot.
type sink struct {
	raft.SnapshotSink
	overtakes func() error
}

// Close implements io.Closer: the snapshot exists from then on. If the node fails before the log is deleted, Open deletes it.
func (s *sink) Close() error {
	if err := s.SnapshotSink.Close(); err != nil {
		return err
	}
	return s.overtakes()
}

// overtaken deletes a log that ends before the snapshot does. A node's own snapshot never goes past its log.
func (s *Snapshots) overtaken(index uint64) error {
	last, err := s.logs.LastIndex()
	if err != nil || last == 0 || last >= index {
		return err
	}
	return s.drop()
}

// clear deletes a log that ends before the snapshot, or has another entry where the snapshot ends.
func (s *Snapshots) clear(index, term uint64) error {
	if err := s.overtaken(index); err != nil {
		return err
	}
	var log raft.Log
	switch err := s.logs.GetLog(index, &log); {
	case errors.Is(err, raft.ErrLogNotFound):
		return nil
	case err != nil:
		return fmt.Errorf("read log entry %d, where the snapshot ends: %w", index, err)
	case log.Term == term:
		return nil
	}
	return s.drop()
}

func (s *Snapshots) drop() error {
	first, err := s.logs.FirstIndex()
	if err != nil {
		return err
	}
	last, err := s.logs.LastIndex()
	if err != nil {
		return err
	}
	if err := s.logs.DeleteRange(first, last); err != nil {
		return fmt.Errorf("drop log entries %d to %d, which a snapshot overtook: %w", first, last, err)
	}
	return nil
}
