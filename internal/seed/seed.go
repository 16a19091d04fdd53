// Package seed gives an empty node the first state of a recovered cluster, as a Raft snapshot in which the node is the
// only voter. The cluster exists once that snapshot is complete, so an interrupted attempt can simply be repeated.
package seed

import (
	"errors"
	"fmt"
	"log/slog"

	"github.com/hashicorp/raft"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/node/consensus/raftnet"
	"github.com/keyquorum/keyquorum/node/consensus/raftstore"
)

// Meta describes the snapshot of a successor's state.
func Meta(s *fsm.Successor) raft.SnapshotMeta {
	founder := s.State.Members()[0]
	id := raft.ServerID(founder.ID)
	voter := raft.Server{ID: id, Address: raftnet.Address(id, raft.ServerAddress(founder.RaftAddress))}
	return raft.SnapshotMeta{
		Version: raft.SnapshotVersionMax, Index: s.State.Position(), Term: 1,
		Configuration: raft.Configuration{Servers: []raft.Server{voter}}, ConfigurationIndex: s.State.Position(),
	}
}

// Stores seeds the empty stores of a node that is not running.
func Stores(logs raft.LogStore, stable raft.StableStore, snapshots raft.SnapshotStore, s *fsm.Successor) error {
	switch used, err := raft.HasExistingState(logs, stable, snapshots); {
	case err != nil:
		return err
	case used:
		return errors.New("the node's stores are not empty")
	}
	_, labeled, err := raftstore.Open(logs, stable, snapshots, slog.New(slog.DiscardHandler))
	if err != nil {
		return err
	}
	if err := SaveReceipt(stable, s, ""); err != nil {
		return err
	}
	m := Meta(s)
	_, encoder := raft.NewInmemTransport("") // a snapshot store only encodes addresses with it
	sink, err := labeled.Create(m.Version, m.Index, m.Term, m.Configuration, m.ConfigurationIndex, encoder)
	if err != nil {
		return fmt.Errorf("create a snapshot: %w", err)
	}
	if err := s.State.WriteSnapshot(sink); err != nil {
		return errors.Join(err, sink.Cancel())
	}
	return sink.Close()
}
