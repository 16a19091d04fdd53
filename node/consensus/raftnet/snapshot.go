package raftnet

import (
	"errors"
	"fmt"
	"io"

	"github.com/hashicorp/raft"
)

var errNotBound = errors.New("this node does not know yet what it has committed: send the snapshot again")

// handleSnapshot receives a snapshot on another goroutine, if this node lacks something of it. When it is complete, install passes it
// to Raft.
func (t *Transport) handleSnapshot(rpc raft.RPC, req *raft.InstallSnapshotRequest) {
	resp, wanted := t.judge(req)
	t.running.Go(func() {
		if !wanted {
			t.answer(rpc, drained(rpc.Reader, req.Size, resp))
			return
		}
		r, err := t.incoming.receive(req, rpc.Reader, t)
		if err != nil {
			t.cfg.Logger.Warn("a snapshot from the leader was not received completely: the leader sends it again", "snapshot-index", req.LastLogIndex, "error", err)
			resp.Error = fmt.Errorf("receive the snapshot: %w", err)
			t.answer(rpc, drained(rpc.Reader, req.Size, resp))
			return
		}
		select {
		case t.received <- func() { t.answer(rpc, t.install(rpc, r)) }:
		case <-t.stop:
			_ = r.Cancel()
		}
	})
}

// install makes Raft install a received snapshot, if it is still wanted and this node is not finishing one of its own.
func (t *Transport) install(rpc raft.RPC, r *received) raft.RPCResponse {
	resp, wanted := t.judge(r.req)
	if wanted {
		if err := t.own.cancel(); err != nil {
			resp.Error = err
		} else {
			t.incoming.setInstalling(r)
			if resp = t.forward(r.request(rpc)); errors.Is(resp.Error, raft.ErrTransportShutdown) {
				return resp // Raft may still be installing it
			}
			t.incoming.setInstalling(nil)
			t.own.resume()
		}
	}
	if wanted && t.skipped.Load() { // the snapshot has deleted the log, and then was not restored
		t.halt(errOvertaken)
	}
	_ = r.Cancel()  // does nothing if it was installed
	r.restore = nil // it refers to the whole state
	return resp
}

// judge reports whether a snapshot is to be installed, and returns the answer to the leader if not.
//
// It first passes a heartbeat with the snapshot's term and sender to Raft. So Raft checks the term, follows the leader and delays its next
// election, even if the snapshot is not installed. This also makes the check of the index final: once Raft follows that term, its commit
// index changes only by requests that pass through this goroutine. If Raft becomes a candidate meanwhile, it has a newer term and refuses
// the snapshot.
func (t *Transport) judge(req *raft.InstallSnapshotRequest) (resp raft.RPCResponse, wanted bool) {
	term, follows, err := t.announce(req)
	committed := t.committed.Load()
	switch {
	case err != nil || !follows:
	case committed == nil:
		err = errNotBound
	case req.LastLogIndex <= (*committed)():
		t.cfg.Logger.Info("snapshot not installed: all of it is committed here", "snapshot-index", req.LastLogIndex, "snapshot-term", req.Term)
	case t.logHas(req.LastLogIndex, req.LastLogTerm):
		t.cfg.Logger.Info("snapshot not installed: all of it is in the log here", "snapshot-index", req.LastLogIndex, "snapshot-term", req.Term)
	default:
		wanted = true
	}
	return raft.RPCResponse{Response: &raft.InstallSnapshotResponse{Term: term, Success: follows}, Error: err}, wanted
}

// logHas reports whether the log has a snapshot's last entry, and thus all that the snapshot was made of. Raft would install it all the
// same, go back to its configuration, and keep the later entries. A change of members among them would then never take effect here.
func (t *Transport) logHas(index, term uint64) bool {
	s := t.state.Load()
	var own raft.Log
	return s != nil && s.logs.GetLog(index, &own) == nil && own.Term == term
}

// announce passes a heartbeat from the sender of a snapshot to Raft. It returns Raft's term, and whether Raft follows that leader.
func (t *Transport) announce(req *raft.InstallSnapshotRequest) (term uint64, follows bool, err error) {
	resp := t.forward(raft.RPC{Command: &raft.AppendEntriesRequest{
		RPCHeader: req.RPCHeader,
		Term:      req.Term,
		Leader:    req.Leader, //nolint:staticcheck // members that do not know RPCHeader.Addr send it alone
	}})
	if resp.Error != nil {
		return 0, false, resp.Error
	}
	heartbeat, ok := resp.Response.(*raft.AppendEntriesResponse)
	if !ok {
		return 0, false, fmt.Errorf("raft answered a heartbeat with %T", resp.Response)
	}
	return heartbeat.Term, heartbeat.Success, nil
}

// drained discards a snapshot, so that the next request on the connection can be read, and returns resp.
func drained(from io.Reader, size int64, resp raft.RPCResponse) raft.RPCResponse {
	n, err := io.Copy(io.Discard, from)
	if err == nil && n != size {
		err = fmt.Errorf("%d of %d bytes: %w", n, size, io.ErrUnexpectedEOF)
	}
	if err != nil && resp.Error == nil {
		resp.Error = fmt.Errorf("read a snapshot that is not installed: %w", err)
	}
	return resp
}
