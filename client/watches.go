package client

import (
	"context"
	"sync"
	"time"

	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// maxLeaseWait is how long a new watch waits for the poller to get a lease.
const maxLeaseWait = time.Second

// watches has a client's open watches, and applies the poller's responses to them. docs/internals/protocol.md has the rules.
type watches struct {
	memory *memory

	mu   sync.Mutex
	open map[*watch]struct{}
	// cluster and seen say through which log position the poller's responses have been applied.
	cluster string
	seen    uint64
	// seeking is closed and set to nil when the poller has got a lease, or was refused one.
	seeking chan struct{}
	// polling is set while poll runs.
	polling, closed bool
}

func newWatches(m *memory) *watches {
	return &watches{memory: m, open: make(map[*watch]struct{}), seeking: make(chan struct{})}
}

func (ws *watches) add(w *watch) error {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if ws.closed {
		return errWatchClosed
	}
	w.doubt(ws.seen) // the responses so far were not applied to it
	ws.open[w] = struct{}{}
	if !ws.polling {
		ws.polling = true
		ws.memory.goroutines.Go(ws.poll)
	}
	return nil
}

func (ws *watches) remove(w *watch) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	delete(ws.open, w)
}

// end cancels a watch. The lock is held.
func (ws *watches) end(w *watch, cause error) {
	w.cover.Store(nil)
	w.cancel(cause)
	delete(ws.open, w)
}

func (ws *watches) isEmpty() bool {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	return len(ws.open) == 0
}

// apply cancels the watches that a response ends, and returns those about which a node must be asked. Call it before
// using the response's lease, and call resolve before acknowledging the response.
func (ws *watches) apply(res *v1.FollowResponse) (doubtful []*watch) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	ws.cluster, ws.seen = res.GetClusterId(), max(ws.seen, res.GetThrough())
	if len(ws.open) == 0 {
		return nil
	}
	named, now := make(map[string]bool), res.GetTime().AsTime()
	for _, id := range res.GetEndedKeyIds() {
		named[id] = true
	}
	for w := range ws.open {
		switch isNamed := named[w.of.GetId()]; {
		case isNamed && w.of.GetExpiresAt() == nil:
			ws.end(w, errWatchEnded)
		case isNamed, // in strict mode, a key is also named if its end has only moved closer
			res.GetEverything(),
			w.cover.Load() != nil && !w.coveredAt(now):
			w.doubt(ws.seen)
			doubtful = append(doubtful, w)
		}
	}
	return doubtful
}

// forget marks all watches as uncovered, because the poller starts over, possibly with another cluster.
func (ws *watches) forget() {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	ws.cluster, ws.seen = "", 0
	for w := range ws.open {
		w.doubt(0)
	}
}

// notedFor reports whether the node that knows the client by id has recorded all watches.
func (ws *watches) notedFor(id *callerID) bool {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	for w := range ws.open {
		if !w.notedFor(id) {
			return false
		}
	}
	return true
}

// setSeeking says whether the poller is about to get a lease that new watches should wait for.
func (ws *watches) setSeeking(seeking bool) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if seeking && ws.seeking == nil {
		ws.seeking = make(chan struct{})
	} else if !seeking && ws.seeking != nil {
		close(ws.seeking)
		ws.seeking = nil
	}
}

// release reports whether the lease can be returned, because nothing is watched. Later watches wait for the next one.
func (ws *watches) release() bool {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if len(ws.open) == 0 && ws.seeking == nil {
		ws.seeking = make(chan struct{})
	}
	return len(ws.open) == 0
}

func (ws *watches) awaitLease(ctx context.Context) {
	ws.mu.Lock()
	seeking := ws.seeking
	ws.mu.Unlock()
	if seeking != nil {
		select {
		case <-seeking:
		case <-ctx.Done():
		case <-time.After(maxLeaseWait):
		}
	}
}

func (ws *watches) close() {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	ws.closed = true
	for w := range ws.open {
		ws.end(w, errWatchClosed)
	}
}
