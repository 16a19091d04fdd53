package raftnet

import (
	"cmp"
	"errors"
	"io"

	"github.com/hashicorp/raft"
)

// Seed is a state that is in memory already.
type Seed interface {
	WriteSnapshot(w io.Writer) error
	// Restore does what the state machine would do with that snapshot.
	Restore() error
}

// Seed installs a snapshot in a running node that has never been in a cluster, as if a leader had sent it. Unlike
// bootstrapping followed by raft.Restore, that is one atomic step, and it leaves the term unchanged.
func (t *Transport) Seed(m raft.SnapshotMeta, state Seed) error {
	sink, err := t.incoming.store.Create(m.Version, m.Index, m.Term, m.Configuration, m.ConfigurationIndex, t)
	if err != nil {
		return err
	}
	if err := state.WriteSnapshot(sink); err != nil {
		return errors.Join(err, sink.Cancel())
	}
	r := &received{SnapshotSink: sink, restore: state.Restore, req: &raft.InstallSnapshotRequest{
		RPCHeader:       raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax},
		SnapshotVersion: m.Version, LastLogIndex: m.Index, LastLogTerm: m.Term,
		Configuration: raft.EncodeConfiguration(m.Configuration), ConfigurationIndex: m.ConfigurationIndex,
	}}
	done := make(chan raft.RPCResponse, 1)
	select {
	case t.received <- func() { done <- t.install(raft.RPC{}, r) }:
	case <-t.stop:
		return errors.Join(raft.ErrTransportShutdown, sink.Cancel())
	}
	resp := <-done
	if installed, ok := resp.Response.(*raft.InstallSnapshotResponse); !ok || !installed.Success {
		return cmp.Or(resp.Error, errors.New("this node has heard from a leader: empty its data directory"))
	}
	return resp.Error
}
