package raftnet

import (
	"errors"
	"fmt"
	"strconv"

	"github.com/hashicorp/raft"

	"github.com/keyquorum/keyquorum/internal/fault"
)

// The reasons for Config.Halt.
var (
	errOvertaken = errors.New("a snapshot replaces this node's log, which is only possible at a start: restart it")
	errLost      = fmt.Errorf("%w: the leader's log differs from entries that this node has applied. Restart this node: it then takes the leader's. %s",
		fault.ErrDiverged, lostWrites)
	errSnapshotLost = fmt.Errorf("%w: the leader's log differs from entries in this node's snapshot. Empty its data directory, "+
		"and let it join as a new member. %s", fault.ErrDiverged, lostWrites)
)

const lostWrites = "The cluster has lost writes that it had acknowledged, possibly including revocations. This happens when an old " +
	"copy of a data directory is restored. Repeat the most recent writes"

// state is what appends are checked against.
type state struct {
	raft *raft.Raft
	logs raft.LogStore
}

// append passes an append to Raft. If Raft refuses it although this node's snapshot has the entry before it, append tries to repair that:
// all entries up to the snapshot's end are committed, here and at the leader, so none of them can be missing or wrong.
//
//   - The append begins before the snapshot's end. The log may not go back that far, and Raft would refuse for ever: the leader goes back
//     one entry at a time, to an older snapshot of its own, and begins again. So the entries in the snapshot are skipped, and Raft gets the
//     rest.
//   - The log begins after the snapshot. Raft looks for the entry before the new ones in its log, and not in the snapshot. So it gets
//     them again as the first entries of a log, which have none before them.
//   - The log has another entry where the snapshot ends, so its entries were lost. Raft goes by that log and would refuse for ever. The
//     node has to end.
//
// An append that would replace entries which this node has applied does not get to Raft, which would do it: the node has to end.
func (t *Transport) append(rpc raft.RPC, req *raft.AppendEntriesRequest) raft.RPCResponse {
	s := t.state.Load()
	if s != nil {
		if err := s.replaces(req); err != nil {
			t.halt(err)
			return raft.RPCResponse{Response: &raft.AppendEntriesResponse{Term: req.Term}}
		}
	}
	rpc.Command = req
	resp := t.forward(rpc)
	if s == nil || !refused(req, resp) {
		return resp
	}
	index, term := lastSnapshot(s.raft)
	if contradicts(req, index, term) {
		t.halt(errSnapshotLost)
		return resp
	}
	if s.lost(req.PrevLogEntry, req.PrevLogTerm, index) {
		t.halt(errLost)
		return resp
	}
	if req.PrevLogEntry < index {
		req = entriesAfter(req, index, term)
		if len(req.Entries) == 0 {
			return raft.RPCResponse{Response: accepted(resp)}
		}
		rpc.Command = req
		if resp = t.forward(rpc); !refused(req, resp) {
			return resp
		}
	}
	if req.PrevLogEntry != index || req.PrevLogTerm != term {
		return resp
	}
	var last raft.Log
	switch err := s.logs.GetLog(index, &last); {
	case errors.Is(err, raft.ErrLogNotFound):
		alone := *req
		alone.PrevLogEntry, alone.PrevLogTerm = 0, 0
		rpc.Command = &alone
		return t.forward(rpc)
	case err == nil && last.Term != term:
		t.halt(errOvertaken)
	}
	return resp
}

func (t *Transport) halt(why error) { t.halting.Do(func() { t.cfg.Halt(why) }) }

// replaces returns an error if an append of the current leader has other entries than this node has committed. A leader has all committed
// entries, unless a member that acknowledged them has lost them.
func (s *state) replaces(req *raft.AppendEntriesRequest) error {
	if len(req.Entries) == 0 || req.Entries[0].Index > s.committed() || req.Term < s.raft.CurrentTerm() {
		return nil
	}
	index, term := lastSnapshot(s.raft)
	if contradicts(req, index, term) {
		return errSnapshotLost
	}
	for _, e := range req.Entries {
		if s.lost(e.Index, e.Term, index) {
			return errLost
		}
	}
	return nil
}

// lost reports whether this node has committed an entry of another term at index. The log does not show that up to the snapshot's end.
func (s *state) lost(index, term, snapshot uint64) bool {
	if index <= snapshot || index > s.committed() {
		return false
	}
	var own raft.Log
	return s.logs.GetLog(index, &own) == nil && own.Term != term
}

// committed returns the index of the last entry that this node knows to be committed.
func (s *state) committed() uint64 { return max(s.raft.CommitIndex(), s.raft.AppliedIndex()) }

// contradicts reports whether an append is from another log than a snapshot whose last entry has index and term: in a log, terms never
// decrease. This happens if other members lost committed entries, as with an old copy of a data directory.
func contradicts(req *raft.AppendEntriesRequest, index, term uint64) bool {
	if req.PrevLogEntry <= index && req.PrevLogTerm > term {
		return true
	}
	for _, e := range req.Entries {
		if e.Index < index && e.Term > term || e.Index == index && e.Term != term {
			return true
		}
	}
	return false
}

// refused reports whether Raft follows the sender, and refused the entries.
func refused(req *raft.AppendEntriesRequest, resp raft.RPCResponse) bool {
	answer, ok := resp.Response.(*raft.AppendEntriesResponse)
	return ok && resp.Error == nil && !answer.Success && answer.Term == req.Term && req.PrevLogEntry > 0
}

// entriesAfter returns req without the entries up to index, which is of term.
func entriesAfter(req *raft.AppendEntriesRequest, index, term uint64) *raft.AppendEntriesRequest {
	rest := *req
	rest.PrevLogEntry, rest.PrevLogTerm = index, term
	rest.Entries = req.Entries[min(index-req.PrevLogEntry, uint64(len(req.Entries))):]
	return &rest
}

// accepted returns the answer to an append with Success set.
func accepted(resp raft.RPCResponse) *raft.AppendEntriesResponse {
	answer := *resp.Response.(*raft.AppendEntriesResponse)
	answer.Success, answer.NoRetryBackoff = true, false
	return &answer
}

// lastSnapshot returns the last entry of r's snapshot; zeros for none. Raft has it only in its statistics.
func lastSnapshot(r *raft.Raft) (index, term uint64) {
	stats := r.Stats()
	index, _ = strconv.ParseUint(stats["last_snapshot_index"], 10, 64)
	term, _ = strconv.ParseUint(stats["last_snapshot_term"], 10, 64)
	return index, term
}
