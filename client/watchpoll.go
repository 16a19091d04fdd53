package client

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

const (
	// Every watchTick the client looks for watches that no lease covers. It asks about each one every watchPoll.
	watchTick, watchPoll = 200 * time.Millisecond, time.Second
	// watchPatience is how long a watch survives while no node gives a verdict. It outlasts an election.
	watchPatience = 5 * time.Second
	// A batch has up to aliveBatch watches and times out after aliveTimeout. aliveRequests batches run at a time.
	aliveTimeout, aliveRequests, aliveBatch = watchPatience / 2, 8, 256
)

// aliveCall is a finished call of Alive.
type aliveCall struct {
	sent   time.Time
	caller *callerID
	res    *v1.AliveResponse
	err    error
}

// verdict returns nil if the i-th watch is alive, and ErrInvalidToken if it has ended.
func (a *aliveCall) verdict(i int) error {
	if a.err != nil {
		return a.err
	}
	switch r := a.res.GetResults()[i]; {
	case r.GetUntil() != nil:
		return nil
	case r.GetEnded() == v1.VerifyResponse_KEY_NOT_FOUND:
		return errWatchEnded
	case r.GetEnded() != v1.VerifyResponse_NONE:
		return invalid(r.GetEnded())
	default:
		return &Error{kind: ErrUnavailable, cause: errors.New("the node cannot tell whether the session is alive: " + r.GetError())}
	}
}

// poll asks about the watches that no lease covers. It returns when there are no watches.
func (ws *watches) poll() {
	for {
		sleep(ws.memory.life, watchTick)
		due, more := ws.due()
		if !more {
			return
		}
		ws.askAll(due)
	}
}

// due returns the watches to ask about now, including those that the polled node has not recorded yet.
func (ws *watches) due() (due []*watch, more bool) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	clusterTime, leased := ws.memory.leasedTime()
	now, id := time.Now(), ws.memory.id.Load()
	for w := range ws.open {
		covered := leased && w.coveredAt(clusterTime)
		if covered {
			w.failing = time.Time{}
		}
		if (!covered || !w.notedFor(id)) && !now.Before(w.next) {
			due = append(due, w)
		}
	}
	ws.polling = len(ws.open) > 0
	return due, ws.polling
}

// resolve returns once each of the watches is cancelled, or a new request has found it alive.
func (ws *watches) resolve(doubtful []*watch) {
	for len(doubtful) > 0 {
		if doubtful = ws.askAll(doubtful); len(doubtful) > 0 {
			sleep(ws.memory.life, watchTick)
		}
	}
}

// askAll asks in batches, and returns the open watches that got no verdict. After a batch has failed, the remaining
// ones share its error, so that an outage takes no longer to notice with many watches.
func (ws *watches) askAll(all []*watch) (undecided []*watch) {
	batches := watchBatches(all)
	var requests sync.WaitGroup
	var failed atomic.Pointer[aliveCall]
	slots := make(chan struct{}, aliveRequests)
	for i, batch := range batches {
		slots <- struct{}{}
		requests.Go(func() {
			defer func() { <-slots }()
			ctx, cancel := context.WithTimeout(ws.memory.life, aliveTimeout)
			defer cancel()
			call := failed.Load()
			if call == nil {
				call = ws.send(ctx, ws.request(batch))
			}
			if call.err != nil {
				failed.Store(call)
			}
			batches[i] = ws.record(call, batch)
		})
	}
	requests.Wait()
	return slices.Concat(batches...)
}

// watchBatches splits watches so that each part fits into a request.
func watchBatches(all []*watch) (batches [][]*watch) {
	first, size := 0, 0
	for i, w := range all {
		if size += proto.Size(w.of); size >= fullBatch || i+1-first == aliveBatch || i+1 == len(all) {
			batches = append(batches, all[first:i+1])
			first, size = i+1, 0
		}
	}
	return batches
}

// ask asks about one watch, and returns the verdict.
func (ws *watches) ask(ctx context.Context, w *watch) error {
	batch := []*watch{w}
	call := ws.send(ctx, ws.request(batch))
	if call.err == nil { // a caller's short deadline must not count towards watchPatience
		ws.record(call, batch)
	}
	return call.verdict(0)
}

func (ws *watches) request(batch []*watch) *v1.AliveRequest {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	req := &v1.AliveRequest{Watches: make([]*v1.Watch, len(batch))}
	for i, w := range batch {
		req.Watches[i], req.MinPosition = w.of, max(req.GetMinPosition(), w.doubted)
	}
	return req
}

func (ws *watches) send(ctx context.Context, req *v1.AliveRequest) *aliveCall {
	call := &aliveCall{sent: time.Now(), caller: ws.memory.holder()}
	if call.caller != nil {
		req.CallerId = call.caller[:]
	}
	if call.res, call.err = ws.memory.nodes.Alive(ctx, req); call.err != nil {
		call.err = ws.memory.log.record(ctx, wrapError("Watch", call.err))
	}
	return call
}

// record applies the results of a call, and returns the open watches that got no verdict.
func (ws *watches) record(call *aliveCall, batch []*watch) (undecided []*watch) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	for i, w := range batch {
		if _, open := ws.open[w]; !open {
			continue
		}
		switch err := call.verdict(i); {
		case err == nil:
			ws.confirm(w, call, call.res.GetResults()[i])
		case errors.Is(err, ErrInvalidToken):
			ws.end(w, err)
		case !w.failing.IsZero() && time.Since(w.failing) >= watchPatience: // one failure can be a pause of the process
			ws.end(w, &Error{kind: ErrUnavailable, cause: err})
		default:
			w.failing = cmp.Or(w.failing, call.sent)
			undecided = append(undecided, w)
		}
	}
	return undecided
}

// confirm records that a watch is alive, and covers it if Follow will report an early end. The lock is held.
func (ws *watches) confirm(w *watch, call *aliveCall, r *v1.AliveResponse_Result) {
	until := r.GetUntil().AsTime()
	w.failing, w.next = time.Time{}, call.sent.Add(min(watchPoll, until.Sub(call.res.GetTime().AsTime())))
	noted := r.GetNoted() && call.caller == ws.memory.id.Load()
	current := call.res.GetClusterId() == ws.cluster && call.res.GetPosition() >= w.doubted
	if noted && current {
		w.cover.Store(&cover{until, call.caller})
	}
}
