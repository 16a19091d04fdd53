package raftnet

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"
)

// StateMachine is a raft.BatchingFSM that can read a snapshot before its state changes.
type StateMachine interface {
	raft.BatchingFSM
	// Prepare reads a snapshot from r without changing the state. The function that it returns does what Restore would do with that
	// snapshot. Any goroutine may call Prepare; the function is called as Restore is.
	Prepare(r io.Reader) (restore func() error, err error)
}

var errReplaced = errors.New("the leader has begun to send another snapshot")

// incoming receives snapshots from other nodes beside Raft's main loop. Raft alone reads them on that loop, and neither votes nor follows
// meanwhile. Here a snapshot is first written to the snapshot store and read by the state machine. When Raft installs it, it only uses
// the results.
type incoming struct {
	store   raft.SnapshotStore
	machine StateMachine

	mu sync.Mutex
	// latest is the snapshot that was begun last, while it is being read.
	latest *received
	// installing is the snapshot that Raft installs now; nil for none.
	installing *received
}

// received is a snapshot from another node.
type received struct {
	raft.SnapshotSink
	req      *raft.InstallSnapshotRequest
	size     atomic.Int64
	replaced atomic.Bool
	restore  func() error
}

// Write implements io.Writer.
func (r *received) Write(b []byte) (int, error) {
	if r.replaced.Load() {
		return 0, errReplaced
	}
	n, err := r.SnapshotSink.Write(b)
	r.size.Add(int64(n))
	return n, err
}

// receive reads a whole snapshot. It fails when another one begins: the leader has cancelled this one then, or there is a new leader. After
// an error nothing of it is stored.
func (in *incoming) receive(req *raft.InstallSnapshotRequest, from io.Reader, trans raft.Transport) (*received, error) {
	if req.SnapshotVersion != raft.SnapshotVersionMax {
		return nil, fmt.Errorf("unsupported snapshot version %d", req.SnapshotVersion)
	}
	sink, err := in.store.Create(req.SnapshotVersion, req.LastLogIndex, req.LastLogTerm,
		raft.DecodeConfiguration(req.Configuration), req.ConfigurationIndex, trans)
	if err != nil {
		return nil, err
	}
	r := &received{SnapshotSink: sink, req: req}
	in.begin(r)
	defer in.end(r)
	if r.restore, err = in.machine.Prepare(io.TeeReader(from, r)); err == nil && r.size.Load() != req.Size {
		err = fmt.Errorf("%d of %d bytes: %w", r.size.Load(), req.Size, io.ErrUnexpectedEOF)
	}
	if err != nil {
		return nil, errors.Join(err, sink.Cancel())
	}
	return r, nil
}

func (in *incoming) begin(r *received) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.latest != nil {
		in.latest.replaced.Store(true)
	}
	in.latest = r
}

func (in *incoming) end(r *received) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.latest == r {
		in.latest = nil
	}
}

// Receiving returns how many bytes of a snapshot this node has received, and its size; false if none is arriving.
func (t *Transport) Receiving() (got, size int64, ok bool) {
	t.incoming.mu.Lock()
	defer t.incoming.mu.Unlock()
	r := cmp.Or(t.incoming.latest, t.incoming.installing)
	if r == nil {
		return 0, 0, false
	}
	return r.size.Load(), r.req.Size, true
}

func (in *incoming) setInstalling(r *received) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.installing = r
}

func (in *incoming) beingInstalled() *received {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.installing
}

// request returns the request for Raft. It has no content, as that was received already.
func (r *received) request(header raft.RPC) raft.RPC {
	req := *r.req
	req.Size = 0
	header.Command, header.Reader = &req, strings.NewReader("")
	return header
}

// Snapshots returns the store that Raft must use instead of inner. It already has the snapshots from other nodes that Raft installs.
func (t *Transport) Snapshots(inner raft.SnapshotStore) raft.SnapshotStore {
	t.incoming.store = inner
	return store{inner, &t.incoming}
}

type store struct {
	raft.SnapshotStore
	incoming *incoming
}

// Create implements raft.SnapshotStore. For a received snapshot it returns the sink with its content.
func (s store) Create(version raft.SnapshotVersion, index, term uint64, configuration raft.Configuration,
	configurationIndex uint64, trans raft.Transport,
) (raft.SnapshotSink, error) {
	if r := s.incoming.beingInstalled(); r != nil && r.req.LastLogIndex == index && r.req.LastLogTerm == term {
		return r.SnapshotSink, nil
	}
	return s.SnapshotStore.Create(version, index, term, configuration, configurationIndex, trans)
}

// Open implements raft.SnapshotStore. A received snapshot is empty here: the state machine has read it, and reading it again would block
// Raft.
func (s store) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	if r := s.incoming.beingInstalled(); r != nil && r.ID() == id {
		return &raft.SnapshotMeta{ID: id, Index: r.req.LastLogIndex, Term: r.req.LastLogTerm}, io.NopCloser(strings.NewReader("")), nil
	}
	return s.SnapshotStore.Open(id)
}
