package revocation_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/node/revocation"
	peerv1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/peer/v1"
)

const (
	bound  = 5 * time.Second // fsm.DefaultSettings().MaxStaleness
	window = bound + bound/4
)

var errUnreachable = errors.New("unreachable")

// peer is another member.
type peer struct {
	// silent peers do not answer until heard is closed; failing ones answer with an error.
	silent  bool
	heard   chan struct{}
	failing bool

	saidGoodbye bool

	asked, inFlight, most int
}

// rig has a node's Revocation, its log, its clock and the other members.
type rig struct {
	*revocation.Revocation
	cfg revocation.Config
	t   testing.TB
	fsm *fsm.FSM

	mu      sync.Mutex
	index   uint64
	start   time.Time
	rate    float64       // how far Mono advances in a second of the timers
	zero    time.Duration // what Mono shows at the start
	atMost  time.Duration // the value at which Mono stops; 0 for none
	reading func()        // runs once after Mono was read, before the caller continues
	peers   map[string]*peer
	commits int
	leading bool
	heard   map[string]time.Duration // when each member was last heard; nil if this node does not know
	forgets []time.Duration          // times of the proposals to delete a former member, since the start
}

// newRig returns a new cluster of the nodes a (this one), b and c.
func newRig(t testing.TB) *rig {
	r := &rig{t: t, fsm: fsm.New(fsm.Config{OnHalt: func(err error) { t.Error(err) }}), start: time.Now(), rate: 1, peers: make(map[string]*peer)}
	r.append(fsm.Found{ClusterID: "c", Settings: fsm.DefaultSettings(), KeyringCheck: []byte("check")})
	for _, id := range []string{"a", "b", "c"} {
		r.append(fsm.PutMember{Member: fsm.Member{ID: id, Name: id, RPCAddress: id + ":1", RaftAddress: id + ":2", Format: fsm.Format}})
		r.peers[id] = &peer{heard: make(chan struct{})}
	}
	r.cfg = revocation.Config{
		State: r.fsm.State, Mono: r.mono, Nodes: r, Goodbyes: r, Heard: r.lastHeard, Propose: r.propose, CommitNow: r.commitNow,
		Leading: func() bool { r.mu.Lock(); defer r.mu.Unlock(); return r.leading },
	}
	r.Revocation = revocation.New(r.cfg)
	return r
}

// run runs the node's Revocation until the test ends.
func (r *rig) run(t *testing.T) *rig {
	t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- r.Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			t.Errorf("Run: %v", err)
		}
	})
	return r
}

// restart restarts the node's Revocation on the same state.
func (r *rig) restart() { r.Revocation = revocation.New(r.cfg) }

// append commits a command and applies it.
func (r *rig) append(op fsm.Op) fsm.Result {
	data, err := fsm.EncodeEntry(fsm.Entry{Commands: []fsm.Command{{Op: op}}})
	if err != nil {
		r.t.Error(err)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.index++
	return r.fsm.Apply(&raft.Log{Index: r.index, Type: raft.LogCommand, Data: data}).([]fsm.Result)[0]
}

// restore replaces the state with an earlier one.
func (r *rig) restore(before *fsm.View) {
	var snapshot bytes.Buffer
	if err := before.WriteSnapshot(&snapshot); err != nil {
		r.t.Error(err)
	}
	if err := r.fsm.Restore(io.NopCloser(&snapshot)); err != nil {
		r.t.Error(err)
	}
}

// revoke ends the sessions of a user who has none. The command is refused, but its result must hold on all nodes like any other.
func (r *rig) revoke() fsm.Result { return r.append(fsm.Revoke{User: "ada"}) }

func (r *rig) logout(ctx context.Context) (revocation.Finality, error) {
	o, err := r.Wait(ctx, r.revoke(), "ada")
	return o.Finality, err
}

func (r *rig) propose(_ context.Context, cmd fsm.Command) (fsm.Result, error) {
	r.mu.Lock()
	r.forgets = append(r.forgets, time.Since(r.start))
	r.mu.Unlock()
	res := r.append(cmd.Op)
	return res, res.Err
}

func (r *rig) commitNow() { r.set(func() { r.commits++ }) }

func (r *rig) mono() time.Duration {
	r.mu.Lock()
	now := r.zero + time.Duration(float64(time.Since(r.start))*r.rate)
	if r.atMost != 0 {
		now = min(now, r.atMost)
	}
	reading := r.reading
	r.reading = nil
	r.mu.Unlock()
	if reading != nil {
		reading()
	}
	return now
}

// RequestApplied returns the peer's answer.
func (r *rig) RequestApplied(ctx context.Context, member fsm.Member, req *peerv1.AppliedRequest) (*peerv1.AppliedResponse, error) {
	r.mu.Lock()
	p := r.peers[member.ID]
	p.asked++
	p.inFlight++
	p.most = max(p.most, p.inFlight)
	silent, failing := p.silent, p.failing
	r.mu.Unlock()
	defer r.set(func() { p.inFlight-- })
	switch {
	case failing:
		return nil, errUnreachable
	case silent:
		select {
		case <-p.heard:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	return &peerv1.AppliedResponse{Position: max(req.GetPosition(), r.fsm.View().Position())}, nil
}

func (r *rig) Ended(member string) bool { return r.peers[member].saidGoodbye }

func (r *rig) lastHeard(member string) (time.Duration, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	at, ok := r.heard[member]
	return at, ok
}

func (r *rig) set(how func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	how()
}

func (r *rig) forgotten() []time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	return append([]time.Duration(nil), r.forgets...)
}

// lasts checks the result of a revocation, and its duration by the node's clock: more than least, and at most a tenth longer,
// since timers can be slower than the clock.
func (r *rig) lasts(t *testing.T, least time.Duration, want revocation.Finality) {
	t.Helper()
	begun := r.mono()
	got, err := r.logout(t.Context())
	took := r.mono() - begun
	if err != nil || got != want || took <= least || took > least+least/10+time.Millisecond {
		t.Errorf("got %+v, %v after %v; want %+v after more than %v", got, err, took, want, least)
	}
}

// pass lets virtual time pass.
func pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}
