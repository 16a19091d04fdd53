package sim

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/keyquorum/keyquorum/node/consensus/raftnet"
)

// messageFaults says what happens to Raft's messages. The numbers are probabilities from 0 to 1.
type messageFaults struct {
	// lose drops a message, mute drops the answer. The sender gets an error in both cases.
	lose, mute float64
	// delay delivers a message late, repeat delivers it a second time, later.
	delay, repeat float64
	// late returns an error to the sender, and delivers the message later, after messages that were sent after it.
	late float64
	// most is the longest delay.
	most time.Duration
}

// injector applies message faults to all Raft transports of a world, and counts their effects.
type injector struct {
	now  atomic.Pointer[messageFaults]
	hits atomic.Int64
	// standstill applies to the next snapshot that is sent; nil for none.
	standstill atomic.Pointer[standstill]
	// snapshotDelay is how much longer the transfer of each snapshot takes.
	snapshotDelay atomic.Int64
	// repeatedSnapshots counts snapshots that were sent a second time, installed those that a member has installed.
	repeatedSnapshots, installed atomic.Int64

	mu    sync.Mutex
	wires map[raft.ServerID]*wire // of the running processes
}

// wire is the Raft transport of one process, with message faults. It is below the wrappers that production code has. Late
// messages go directly to the receiver, not over a connection, so that they arrive even if their sender has ended.
type wire struct {
	raftnet.Inner
	id       raft.ServerID
	injector *injector

	mu  sync.Mutex // guards rng
	rng *rand.Rand

	out     chan raft.RPC
	late    chan raft.RPC
	stop    chan struct{}
	close   sync.Once
	running sync.WaitGroup
}

var errLost = errors.New("simulated: the message was lost")

func (i *injector) wrap(id string, rng *rand.Rand, inner raftnet.Inner) *wire {
	w := &wire{
		Inner: inner, id: raft.ServerID(id), injector: i, rng: rng,
		out: make(chan raft.RPC), late: make(chan raft.RPC), stop: make(chan struct{}),
	}
	w.running.Go(w.receive)
	i.mu.Lock()
	defer i.mu.Unlock()
	i.wires[w.id] = w
	return w
}

// forget removes the transport of a process that has ended.
func (i *injector) forget(id string) {
	i.mu.Lock()
	defer i.mu.Unlock()
	delete(i.wires, raft.ServerID(id))
}

func (i *injector) find(id raft.ServerID) *wire {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.wires[id]
}

// receive merges the messages from connections with the late ones.
func (w *wire) receive() {
	for {
		var rpc raft.RPC
		select {
		case rpc = <-w.Inner.Consumer():
		case rpc = <-w.late:
		case <-w.stop:
			return
		}
		select {
		case w.out <- rpc:
		case <-w.stop:
			return
		}
	}
}

// Consumer implements raft.Transport.
func (w *wire) Consumer() <-chan raft.RPC { return w.out }

// Close implements raft.WithClose.
func (w *wire) Close() error {
	w.close.Do(func() { close(w.stop) })
	err := w.Inner.Close()
	w.running.Wait()
	return err
}

// standstill is the start of a snapshot. It blocks the reader until over is closed.
type standstill struct {
	sender chan raft.ServerID // receives the sender's ID; has a buffer for one
	over   chan struct{}
}

// Read implements io.Reader. It returns no data.
func (s *standstill) Read([]byte) (int, error) {
	<-s.over
	return 0, io.EOF
}

// fate is what happens to one message.
type fate struct {
	lost, muted, late, repeated bool
	delay                       time.Duration
}

func (w *wire) draw() fate {
	now := w.injector.now.Load()
	if now == nil {
		return fate{}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	chance := func(p float64) bool { return w.rng.Float64() < p }
	f := fate{lost: chance(now.lose), muted: chance(now.mute), late: chance(now.late), repeated: chance(now.repeat)}
	if f.late || f.repeated || chance(now.delay) {
		f.delay = time.Duration(w.rng.Int64N(int64(now.most)))
	}
	if f != (fate{}) {
		w.injector.hits.Add(1)
	}
	return f
}

// wait waits for d, and reports whether the process is still running.
func (w *wire) wait(d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-w.stop:
		return false
	}
}

// sendTimeout is how long a sender waits for an answer.
const sendTimeout = 150 * time.Millisecond

// failed waits as for an answer that never comes, and returns an error.
func (w *wire) failed() error {
	w.wait(sendTimeout)
	return errLost
}

// transmit sends one message, with the present message faults.
func transmit[Req, Res any](w *wire, to raft.ServerID, req *Req, res *Res, send func(*Req, *Res) error) error {
	f := w.draw()
	switch copied := *req; {
	case f.lost:
		return w.failed()
	case f.late:
		w.again(to, &copied, nil, f.delay)
		return w.failed()
	case f.repeated:
		w.again(to, &copied, nil, f.delay)
	case f.delay > 0 && !w.wait(f.delay):
		return errLost
	}
	if err := send(req, res); err != nil || !f.muted {
		return err
	}
	return w.failed()
}

// again delivers a message after d to the process that then runs at the destination, if any. Nobody receives the answer.
func (w *wire) again(to raft.ServerID, req any, data []byte, d time.Duration) {
	time.AfterFunc(d, func() {
		receiver := w.injector.find(to)
		if receiver == nil {
			return
		}
		answers := make(chan raft.RPCResponse, 1)
		rpc := raft.RPC{Command: req, RespChan: answers}
		if data != nil {
			rpc.Reader = bytes.NewReader(data)
		}
		select {
		case receiver.late <- rpc:
		case <-receiver.stop:
		}
	})
}

// AppendEntries implements raft.Transport.
func (w *wire) AppendEntries(id raft.ServerID, target raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	return transmit(w, id, args, resp, func(a *raft.AppendEntriesRequest, r *raft.AppendEntriesResponse) error {
		return w.Inner.AppendEntries(id, target, a, r)
	})
}

// RequestVote implements raft.Transport.
func (w *wire) RequestVote(id raft.ServerID, target raft.ServerAddress, args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	return transmit(w, id, args, resp, func(a *raft.RequestVoteRequest, r *raft.RequestVoteResponse) error {
		return w.Inner.RequestVote(id, target, a, r)
	})
}

// RequestPreVote implements raft.WithPreVote.
func (w *wire) RequestPreVote(id raft.ServerID, target raft.ServerAddress, args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	return transmit(w, id, args, resp, func(a *raft.RequestPreVoteRequest, r *raft.RequestPreVoteResponse) error {
		return w.Inner.RequestPreVote(id, target, a, r)
	})
}

// TimeoutNow implements raft.Transport.
func (w *wire) TimeoutNow(id raft.ServerID, target raft.ServerAddress, args *raft.TimeoutNowRequest, resp *raft.TimeoutNowResponse) error {
	return transmit(w, id, args, resp, func(a *raft.TimeoutNowRequest, r *raft.TimeoutNowResponse) error {
		return w.Inner.TimeoutNow(id, target, a, r)
	})
}

// InstallSnapshot implements raft.Transport. If messages are repeated, every snapshot is.
func (w *wire) InstallSnapshot(id raft.ServerID, target raft.ServerAddress, args *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader) error {
	if now := w.injector.now.Load(); now != nil && now.repeat > 0 {
		whole, err := io.ReadAll(data)
		if err != nil {
			return err
		}
		copied := *args
		w.mu.Lock()
		delay := time.Duration(w.rng.Int64N(int64(4 * now.most)))
		w.mu.Unlock()
		w.injector.hits.Add(1)
		w.injector.repeatedSnapshots.Add(1)
		w.again(id, &copied, whole, delay)
		data = bytes.NewReader(whole)
	}
	if s := w.injector.standstill.Swap(nil); s != nil {
		s.sender <- w.id
		data = io.MultiReader(s, data)
	}
	if d := w.injector.snapshotDelay.Load(); d > 0 && !w.wait(time.Duration(d)) {
		return errLost
	}
	err := w.Inner.InstallSnapshot(id, target, args, resp, data)
	if err == nil && resp.Success {
		w.injector.installed.Add(1)
	}
	return err
}
