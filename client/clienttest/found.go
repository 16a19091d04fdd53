package clienttest

import (
	"fmt"
	"log/slog"

	"github.com/google/uuid"
	"github.com/hashicorp/raft"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/seal"
	"github.com/keyquorum/keyquorum/node/consensus/raftstore"
)

const (
	// version is the version in the member records. It must be that of the nodes, which would otherwise write new records.
	version = "clienttest"
	// purpose is the purpose of the proof with which nodes check that they have the cluster's keyring.
	purpose = "cluster"
	// founded is the index of the log entry that founds the cluster.
	founded = 2
)

// found writes a snapshot for each member, of a cluster that has all of them as members. Founding and joining as usual would take
// seconds.
func found(members []*member, keyring *seal.Keyring, settings fsm.Settings) error {
	state, err := foundedState(members, keyring, settings)
	if err != nil {
		return err
	}
	_, transport := raft.NewInmemTransport("") // only encodes the configuration in an old format, which nobody reads
	for _, m := range members {
		if err := m.Logs.SetUint64([]byte("CurrentTerm"), 1); err != nil {
			return err
		}
		_, snapshots, err := raftstore.Open(m.Logs, m.Logs, m.Snapshots, slog.New(slog.DiscardHandler))
		if err != nil {
			return err
		}
		sink, err := snapshots.Create(raft.SnapshotVersionMax, founded, 1, configuration(members), founded-1, transport)
		if err != nil {
			return err
		}
		if err := state.Persist(sink); err != nil {
			return err
		}
	}
	return nil
}

// configuration makes all members voters, except the last one of an even number.
func configuration(members []*member) (c raft.Configuration) {
	for i, m := range members {
		suffrage := raft.Voter
		if i > 0 && i == len(members)-1 && len(members)%2 == 0 {
			suffrage = raft.Nonvoter
		}
		c.Servers = append(c.Servers, raft.Server{
			ID: raft.ServerID(m.ID), Address: raft.ServerAddress(m.raft), Suffrage: suffrage,
		})
	}
	return c
}

// foundedState returns the state of a new cluster.
func foundedState(members []*member, keyring *seal.Keyring, settings fsm.Settings) (raft.FSMSnapshot, error) {
	id := uuid.NewString()
	check, err := keyring.Prove(purpose, id)
	if err != nil {
		return nil, err
	}
	found := fsm.Found{ClusterID: id, Settings: settings, KeyringCheck: check}
	entry := fsm.Entry{Commands: []fsm.Command{{Op: found.InFormat(fsm.NewestFormat)}}}
	for _, m := range members {
		entry.Commands = append(entry.Commands, fsm.Command{Op: fsm.PutMember{Member: fsm.Member{
			ID: m.ID, Name: m.Name, RPCAddress: m.rpc, RaftAddress: m.raft, Version: version, Format: fsm.NewestFormat,
		}}})
	}
	data, err := fsm.EncodeEntry(entry)
	if err != nil {
		return nil, err
	}
	var halted error
	state := fsm.New(fsm.Config{OnHalt: func(err error) { halted = err }})
	results, _ := state.Apply(&raft.Log{Index: founded, Term: 1, Type: raft.LogCommand, Data: data}).([]fsm.Result)
	for _, r := range results {
		if r.Err != nil {
			return nil, fmt.Errorf("apply: %w", r.Err)
		}
	}
	if halted != nil {
		return nil, halted
	}
	return state.Snapshot()
}
