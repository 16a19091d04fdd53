package members

import (
	"context"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// watch remembers since when each non-voter has kept up, and since when each silent voter has been silent.
type watch struct {
	stable, goneAfter time.Duration
	since             map[raft.ServerID]time.Time
	lost              map[raft.ServerID]time.Time
	// absent is the number of voters that did not answer, or were behind, at the last check.
	absent int
}

func newWatch(stable, goneAfter time.Duration) *watch {
	return &watch{stable: stable, goneAfter: goneAfter, since: make(map[raft.ServerID]time.Time), lost: make(map[raft.ServerID]time.Time)}
}

// trackSince records since when a condition holds for id, and deletes the record if it does not hold.
func trackSince(times map[raft.ServerID]time.Time, id raft.ServerID, holds bool) {
	if !holds {
		delete(times, id)
	} else if _, ok := times[id]; !ok {
		times[id] = time.Now()
	}
}

// ready reports whether a non-voter has kept up for long enough to vote.
func (w *watch) ready(id raft.ServerID) bool {
	since, ok := w.since[id]
	return ok && time.Since(since) >= w.stable
}

// gone reports whether a voter has been silent for so long that another should vote in its place.
func (w *watch) gone(id raft.ServerID) bool {
	since, ok := w.lost[id]
	return ok && time.Since(since) >= w.goneAfter
}

// maxLag is how many entries a node may be behind the leader and still count as caught up. It allows for those that are
// committed while the request is in flight.
const maxLag = 256

// pollMembers asks all voters whether they answer, and all non-voters that could become one how far they are, at the same time.
func (m *Manager) pollMembers(ctx context.Context, w *watch, servers []raft.Server) {
	ctx, cancel := context.WithTimeout(ctx, checkInterval)
	defer cancel()
	view, commit := m.cfg.View(), m.cfg.Raft.CommitIndex()
	// Not peers.All: trackSince records the time of each answer, which must not depend on the slowest member.
	var mu sync.Mutex
	var asked sync.WaitGroup
	w.absent = 0
	for _, server := range servers {
		member, ok := view.Member(string(server.ID))
		voter := server.Suffrage == raft.Voter
		if server.ID == m.cfg.Self || !voter && (!ok || member.Replica) {
			continue
		}
		asked.Go(func() {
			applied, err := m.applied(ctx, member)
			mu.Lock()
			defer mu.Unlock()
			keepsUp := err == nil && applied+maxLag >= commit
			trackSince(w.since, server.ID, !voter && keepsUp)
			trackSince(w.lost, server.ID, voter && err != nil)
			if voter && !keepsUp {
				w.absent++
			}
		})
	}
	asked.Wait()
}
