// Package raftnet wraps a transport of hashicorp/raft 1.8.0 and repairs what that version does to the safety of a cluster. A node's TCP
// transport and a simulated network both use the same wrapper.
//
// The faults, and the repairs:
//
//   - Raft answers heartbeats beside its main loop. So a heartbeat can raise the term while entries of an older leader are still
//     appended, and that append is then acknowledged (hashicorp/raft issue 695). Here heartbeats take the main loop too, and wait for a
//     follower's fsync. Raft's timeouts must leave time for that.
//   - A follower commits up to the leader's commit index or its own last entry, whichever is lower, although the request only confirmed
//     the entries that it carried and those before. So it can apply entries that the leader does not have. Here both ends lower the
//     commit index (commit.go).
//   - An InstallSnapshot that arrives late resets a follower to an older state. Here it is answered, but not installed (snapshot.go).
//   - A snapshot also resets the configuration, although the log may keep a later one. Here a snapshot is not installed if the log has
//     its last entry (snapshot.go).
//   - Raft reads a snapshot from the connection on its main loop, and neither votes nor follows meanwhile. Here the snapshot is received
//     beside the loop (incomingsnapshot.go).
//   - A node that receives a snapshot while it takes an older one of itself can record the older one as its last (issue 248). It then
//     refuses the entries after the newer one, and the leader sends that for ever. Here the node's own snapshot is cancelled (ownsnapshot.go).
//   - A refused append can block a follower while appends are pipelined (issue 612). Here there is no pipelining.
//   - A vote is stored with the candidate's address, and repeated for any node at that address in the same term, whatever its log. Two
//     members that exchanged addresses could both lead in one term. Here a node is identified by its id.
//   - After a snapshot, a follower refuses the entries that follow if its log lacks the snapshot's last entry, or has another one there.
//     Here the first is repaired. The second is repaired at a start (raftstore), so the node ends (append.go).
//   - A leader goes back over entries that a follower has only in its snapshot, one by one, and never comes to an end, as late snapshots
//     are not installed. Here the follower accepts those entries (append.go).
//   - A leader pauses for up to 10 s between appends to a follower that was unreachable. Here replication resumes with
//     the first heartbeat that is answered (backoff.go).
//   - A leader deletes the entries that follow a snapshot while it still sends it. Here they are kept (retain.go).
//   - Raft reads hundreds of entries for a follower, and tens of thousands for the state machine, whatever their size. Here it reads only
//     their headers, and the commands are loaded in parts as they are sent (send.go) or applied (apply.go).
//
// The wrapper also keeps a node from becoming the leader (SetUnfit), makes one of two simultaneous candidates give way (rivals.go), tells
// Raft early that an entry is committed (unconfirmed.go), and knows which members have caught up, so that leadership goes only to them
// (progress.go).
package raftnet

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/keyquorum/keyquorum/node/internal/raftlog"
)

// Inner is a transport that can be wrapped. Raft works without pre-votes, and says nothing, if the transport does not have them.
type Inner interface {
	raft.Transport
	raft.WithPreVote
	raft.WithClose
}

// Config is what a Transport works with. The zero value works.
type Config struct {
	// Halt is called once, with the reason, when this node has to end: its log contradicts its own snapshot, the leader's
	// log contradicts what this node has applied, or a committed entry cannot be read. It must not block. Nil for nothing.
	Halt func(error)
	// Addresses returns a node's address by its id. If it fails, or is nil, the address in Raft's configuration is used. It is called
	// before each request, from any goroutine.
	Addresses raft.ServerAddressProvider
	// Replicated is called with the result of each AppendEntries that this node sent; nil for an answer. It must not block. Nil for
	// nothing.
	Replicated func(id raft.ServerID, err error)
	// Logger gets the messages of Raft's transport and of this package; none if nil.
	Logger hclog.Logger
}

func (c Config) withDefaults() Config {
	if c.Halt == nil {
		c.Halt = func(error) {}
	}
	if c.Replicated == nil {
		c.Replicated = func(raft.ServerID, error) {}
	}
	if c.Logger == nil {
		c.Logger = hclog.NewNullLogger()
	}
	return c
}

// Transport is a raft.Transport with the repairs. Its methods are safe for concurrent use.
type Transport struct {
	cfg   Config
	inner Inner
	// sendsRecipient is set if connections begin with the id of the node that they are for.
	sendsRecipient bool

	committed atomic.Pointer[func() uint64]
	state     atomic.Pointer[state]
	halting   sync.Once             // for Config.Halt
	unfit     atomic.Pointer[error] // why this node must not lead; nil if it may
	rivals    rivals
	own       own
	progress  progress
	followers followers

	log atomic.Pointer[raftlog.Log] // nil unless Raft uses the result of Logs
	// skipped is set while the state machine lacks entries that Raft counts as applied.
	skipped atomic.Bool

	unconfirmed unconfirmed
	confirm     chan *raft.AppendEntriesRequest // for receive
	incoming    incoming
	received    chan func() // each installs a snapshot that has been received

	out     chan raft.RPC // to Raft's main loop
	stop    chan struct{}
	close   sync.Once
	running sync.WaitGroup
}

// Raft looks for these by type assertion, and says nothing if they are missing.
var (
	_ raft.Transport   = (*Transport)(nil)
	_ raft.WithPreVote = (*Transport)(nil)
	_ raft.WithClose   = (*Transport)(nil)
	_ Inner            = (*raft.NetworkTransport)(nil)
)

// Wrap returns a Transport that owns inner. Close must be called; Raft does so when the error of its shutdown future is read.
func Wrap(inner Inner, cfg Config) *Transport {
	t := &Transport{
		cfg:      cfg.withDefaults(),
		inner:    inner,
		out:      make(chan raft.RPC),
		confirm:  make(chan *raft.AppendEntriesRequest, 1),
		received: make(chan func()),
		stop:     make(chan struct{}),
		progress: progress{last: make(map[raft.ServerID]answered)},
	}
	t.running.Go(t.receive)
	return t
}

// bind sets the function that returns the index of the last entry that this node knows to be committed.
func (t *Transport) bind(committed func() uint64) { t.committed.Store(&committed) }

// BindRaft sets the Raft that uses the transport, and its log. Until then snapshots from other nodes are refused, and the leader sends them
// again.
func (t *Transport) BindRaft(r *raft.Raft, logs raft.LogStore) {
	s := &state{raft: r, logs: logs}
	t.bind(s.committed)
	t.state.Store(s)
}

// Close closes the inner transport and waits for this package's goroutines. Requests that wait for Raft are answered with
// raft.ErrTransportShutdown. Close can be called more than once.
func (t *Transport) Close() error {
	err := t.Cut()
	t.running.Wait()
	return err
}

// Cut is Close without the wait, for a node whose disk may never answer. Close must follow.
func (t *Transport) Cut() error {
	var err error
	t.close.Do(func() {
		close(t.stop)
		err = t.inner.Close()
	})
	return err
}

// Consumer returns the requests of other nodes.
func (t *Transport) Consumer() <-chan raft.RPC { return t.out }

// SetHeartbeatHandler does nothing: heartbeats that are answered beside the main loop break Raft's safety.
func (t *Transport) SetHeartbeatHandler(func(raft.RPC)) {}

// AppendEntriesPipeline always fails: there is no pipelining.
func (t *Transport) AppendEntriesPipeline(raft.ServerID, raft.ServerAddress) (raft.AppendPipeline, error) {
	return nil, raft.ErrPipelineReplicationNotSupported
}

// RequestVote implements raft.Transport.
func (t *Transport) RequestVote(id raft.ServerID, target raft.ServerAddress, args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	return t.inner.RequestVote(id, t.resolve(id, target), args, resp)
}

// RequestPreVote implements raft.WithPreVote. A node that must not lead sends no request. One that has given way to another candidate
// meanwhile ignores a vote.
func (t *Transport) RequestPreVote(id raft.ServerID, target raft.ServerAddress, args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	if t.unfit.Load() != nil {
		*resp = raft.RequestPreVoteResponse{Term: args.Term}
		return nil
	}
	sent := t.rivals.sent(id, args)
	err := t.inner.RequestPreVote(id, t.resolve(id, target), args, resp)
	resp.Granted = t.rivals.answered(id, sent, err == nil && resp.Granted)
	return err
}

var errNoAnswer = errors.New("no answer in time")

// transferTimeout is how long TimeoutNow waits for an answer.
const transferTimeout = 2 * time.Second

// TimeoutNow tells a node to start an election. Raft accepts no writes until TimeoutNow returns, so the timeout is shorter than that of
// other requests.
func (t *Transport) TimeoutNow(id raft.ServerID, target raft.ServerAddress, args *raft.TimeoutNowRequest, resp *raft.TimeoutNowResponse) error {
	done := make(chan error, 1)
	var answer raft.TimeoutNowResponse // resp is the caller's again if there is none in time
	go func() { done <- t.inner.TimeoutNow(id, t.resolve(id, target), args, &answer) }()
	select {
	case err := <-done:
		*resp = answer
		return err
	case <-time.After(transferTimeout):
		return errNoAnswer
	}
}

// LocalAddr returns the address at which other nodes reach this one.
func (t *Transport) LocalAddr() raft.ServerAddress { return t.inner.LocalAddr() }

// EncodePeer returns how a node is written in requests and votes: by its id.
func (t *Transport) EncodePeer(id raft.ServerID, _ raft.ServerAddress) []byte { return []byte(id) }

// DecodePeer reads what EncodePeer wrote. Raft only compares and logs it.
func (t *Transport) DecodePeer(b []byte) raft.ServerAddress { return raft.ServerAddress(b) }

func (t *Transport) resolve(id raft.ServerID, fallback raft.ServerAddress) raft.ServerAddress {
	addr := fallback
	if t.cfg.Addresses != nil {
		if known, err := t.cfg.Addresses.ServerAddr(id); err == nil && known != "" {
			addr = known
		}
	}
	if t.sendsRecipient {
		return Address(id, addr)
	}
	return addr
}

// SetUnfit keeps this node from becoming the leader, for a reason; nil allows it again. The node then requests no pre-votes, and refuses
// leadership that is transferred to it. It still votes and follows. The only voter of a cluster needs no pre-votes, and leads.
func (t *Transport) SetUnfit(why error) {
	if why == nil {
		t.unfit.Store(nil)
		return
	}
	err := fmt.Errorf("this node must not become the leader: %w", why)
	t.unfit.Store(&err)
}
