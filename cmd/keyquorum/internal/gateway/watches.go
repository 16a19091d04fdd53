package gateway

import (
	"errors"
	"fmt"
	"sync"
)

// maxUserWatches keeps one user from taking all watches.
const maxUserWatches = 100

var (
	errWatches     = errors.New("the gateway has too many watches: see --max-watches")
	errUserWatches = fmt.Errorf("the user has %d watches already: close some", maxUserWatches)
)

// watches counts and limits the open requests to /watch.
type watches struct {
	limit int
	// draining is closed when the gateway begins to shut down.
	draining chan struct{}
	drain    sync.Once

	mu     sync.Mutex
	total  int
	byUser map[string]int // has no zeros
}

func newWatches(limit int) *watches {
	return &watches{limit: limit, draining: make(chan struct{}), byUser: make(map[string]int)}
}

func (w *watches) add(user string) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case w.total >= w.limit:
		return errWatches
	case w.byUser[user] >= maxUserWatches:
		return errUserWatches
	}
	w.total++
	w.byUser[user]++
	return nil
}

func (w *watches) remove(user string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.total--
	if w.byUser[user]--; w.byUser[user] == 0 {
		delete(w.byUser, user)
	}
}

func (w *watches) count() float64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	return float64(w.total)
}

// Drain ends present and future watches, for which a server's shutdown would wait.
func (g *Gateway) Drain() { g.watches.drain.Do(func() { close(g.watches.draining) }) }
