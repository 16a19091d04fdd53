package raftnet

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// abandonAfter is how long a follower may be silent and still count as catching up.
const abandonAfter = 30 * time.Second

// CatchUp describes a follower that needed a snapshot, until it has all committed entries.
type CatchUp struct {
	ID raft.ServerID
	// Index is the last entry that the follower has, or will have with the snapshot.
	Index uint64
	// Sending is set until the follower has installed the snapshot, of Size bytes.
	Sending bool
	Size    int64
	// Installed counts the snapshots that it has installed without catching up.
	Installed int
}

// followers is the state of replication in the latest term in which this node led.
type followers struct {
	mu   sync.Mutex
	term uint64
	byID map[raft.ServerID]*follower
}

type follower struct {
	// failures counts the appends and snapshots that failed in a row. Heartbeats do not count.
	failures int
	// back is closed by the next response; nil unless a failure is held.
	back chan struct{}
	// heard is the time of the last response.
	heard time.Time
	// catchUp is zero unless the follower catches up from a snapshot.
	catchUp CatchUp
}

// update calls change with the lock held, unless the term is over.
func (fs *followers) update(id raft.ServerID, term uint64, change func(*follower)) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	if term < fs.term {
		return
	}
	if term > fs.term || fs.byID == nil {
		fs.term, fs.byID = term, make(map[raft.ServerID]*follower)
	}
	if fs.byID[id] == nil {
		fs.byID[id] = new(follower)
	}
	change(fs.byID[id])
}

// failed counts a failure. If it is to be held, failed returns a channel that is closed by the next response.
func (fs *followers) failed(id raft.ServerID, term uint64) (back <-chan struct{}) {
	fs.update(id, term, func(f *follower) {
		if f.failures++; f.failures > quickRetries && f.back == nil {
			f.back = make(chan struct{})
		}
		back = f.back
	})
	return back
}

// responded records the response to an append or a heartbeat. req has the leader's own commit index.
func (fs *followers) responded(id raft.ServerID, req *raft.AppendEntriesRequest, accepted bool) {
	fs.update(id, req.Term, func(f *follower) {
		f.heard = time.Now()
		if f.back != nil {
			close(f.back)
			f.back = nil
		}
		if isHeartbeat(req) {
			return
		}
		f.failures = 0
		switch last := req.PrevLogEntry + uint64(len(req.Entries)); {
		case !accepted || f.catchUp.ID == "":
		case last >= req.LeaderCommitIndex:
			f.catchUp = CatchUp{}
		default:
			f.catchUp.Index, f.catchUp.Sending = last, false
		}
	})
}

func (fs *followers) sendingSnapshot(id raft.ServerID, req *raft.InstallSnapshotRequest) {
	fs.update(id, req.Term, func(f *follower) {
		f.catchUp = CatchUp{ID: id, Index: req.LastLogIndex, Sending: true, Size: req.Size, Installed: f.catchUp.Installed}
	})
}

func (fs *followers) installedSnapshot(id raft.ServerID, term uint64) {
	fs.update(id, term, func(f *follower) {
		f.heard, f.failures, f.catchUp.Sending = time.Now(), 0, false
		f.catchUp.Installed++
	})
}

// CatchingUp returns the reachable followers that catch up from a snapshot, by id; none unless this node leads.
func (t *Transport) CatchingUp() []CatchUp {
	t.followers.mu.Lock()
	defer t.followers.mu.Unlock()
	var all []CatchUp
	for id, f := range t.followers.byID {
		reachable := f.back == nil && time.Since(f.heard) < abandonAfter
		if f.catchUp.ID != "" && reachable && t.replicatesTo(id, t.followers.term) {
			all = append(all, f.catchUp)
		}
	}
	slices.SortFunc(all, func(a, b CatchUp) int { return cmp.Compare(a.ID, b.ID) })
	return all
}
