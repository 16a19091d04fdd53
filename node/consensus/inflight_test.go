package consensus_test

import (
	"sync"
	"testing"
	"testing/synctest"
)

// Backups of stopped nodes infer from this limit which entries are committed, so raising it needs a new format.
func TestAtMostTwoEntriesAreUncommitted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := &log{hold: make(chan struct{})}
		p := start(t, l, nil)
		var callers sync.WaitGroup
		for range 5 {
			callers.Go(func() { _, _ = p.Propose(t.Context(), deletion("ada")) })
			synctest.Wait()
		}
		if len(l.entries) != 2 {
			t.Errorf("%d entries are in flight, and internal/backup/stopped relies on 2", len(l.entries))
		}
		close(l.hold)
		callers.Wait()
	})
}
