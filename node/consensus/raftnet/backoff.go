package raftnet

import (
	"slices"
	"time"

	"github.com/hashicorp/raft"
)

const (
	// quickRetries is how many failures in a row are reported to Raft at once. It retries these after 10 ms.
	quickRetries = 2
	// recheck is how often a held failure checks that this node still replicates to the follower.
	recheck = 100 * time.Millisecond
)

// holdFailure delays the return of a failed append or snapshot until the follower answers a heartbeat again.
//
// Raft doubles its pause after each failure, up to 10.24 s, and a successful heartbeat does not end the pause. With the
// failure held, an outage of any length counts as three failures. Raft sends heartbeats from another goroutine.
func (t *Transport) holdFailure(id raft.ServerID, term uint64) {
	back := t.followers.failed(id, term)
	if back == nil {
		return
	}
	ticker := time.NewTicker(recheck)
	defer ticker.Stop()
	for t.replicatesTo(id, term) {
		select {
		case <-back:
			return
		case <-t.stop:
			return
		case <-ticker.C:
		}
	}
}

// replicatesTo reports whether this node leads in the term, with id in its configuration.
func (t *Transport) replicatesTo(id raft.ServerID, term uint64) bool {
	s := t.state.Load()
	if s == nil || s.raft.State() != raft.Leader || s.raft.CurrentTerm() != term {
		return false
	}
	future := s.raft.GetConfiguration() // it is answered at once
	return future.Error() == nil &&
		slices.ContainsFunc(future.Configuration().Servers, func(s raft.Server) bool { return s.ID == id })
}
