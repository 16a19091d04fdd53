package leases

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/rpc"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// Reasons for withholding a lease, which clients log.
const (
	becauseOff       = "the cluster setting leases is false"
	becauseProbation = "processes with this credential and address have delayed logouts, so this one waits up to a " +
		"minute for a lease: look for one that hangs, crashes or exits without Close"
)

// selectiveFormat is the first format in which a response leaves out keys that the holder cannot have. Before it, the
// holder could move to an older node, whose Keep relies on the holder having heard of all keys.
const selectiveFormat = 3

// Follow implements keyquorumv1connect.LeaseServiceHandler.
func (b *Book) Follow(ctx context.Context, req *v1.FollowRequest) (*v1.FollowResponse, error) {
	if err := b.cfg.Reading(); err != nil {
		return nil, err
	}
	id, arrived := holderID{rpc.CallerName(ctx), string(req.GetCallerId())}, b.cfg.Mono()
	if req.GetGoodbye() {
		b.forget(id)
		return &v1.FollowResponse{NodeId: b.cfg.Self}, nil
	}
	if req.GetNodeId() != b.cfg.Self || req.GetSeen() == 0 {
		return b.greet(req.GetSeen())
	}
	poll, err := b.record(id, rpc.OriginOf(ctx).Source, req)
	if err == nil && poll != nil {
		err = b.hold(ctx, poll)
	}
	if err != nil || !b.enabled() { // the setting can have changed while the request was held
		return b.disabled(), err
	}
	if err := b.mark(); err != nil {
		return nil, err
	}
	if err := rpc.Reauthorize(ctx); err != nil { // no revocation should wait for a lease that is never sent
		return nil, err
	}
	return b.grant(id, req.GetSeen(), arrived)
}

// Keep records that a holder may cache a key that was valid at a log position. If it returns false, the holder must
// not: this node does not know the holder, is behind the holder's previous node, or the key may have ended since.
func (b *Book) Keep(ctx context.Context, callerID []byte, key fsm.KeyID, position uint64) bool {
	b.mu.Lock()
	h := b.holders[holderID{rpc.CallerName(ctx), string(callerID)}]
	if h != nil {
		h.cached.add(key, b)
	}
	b.mu.Unlock()
	if h == nil || position < h.began { // its previous node may have left this key out of a response
		return false
	}
	ended, all := b.cfg.Ended(position) // only now: a later revocation finds the record
	return !all && !slices.ContainsFunc(ended, func(e fsm.EndedKey) bool { return e.ID == key })
}

func (b *Book) enabled() bool { return b.cfg.State().View().Settings().Leases }

func (b *Book) disabled() *v1.FollowResponse {
	return &v1.FollowResponse{NodeId: b.cfg.Self, NoLeaseBecause: new(becauseOff)}
}

func (b *Book) forget(id holderID) {
	b.mu.Lock()
	defer b.mu.Unlock()
	delete(b.holders, id)
	b.signalAcknowledged()
}

// greet responds to a client's first request to this node. It grants no lease, so no revocation waits for the client.
func (b *Book) greet(seen uint64) (*v1.FollowResponse, error) {
	switch {
	case b.isDraining():
		return nil, fault.ErrShuttingDown
	case !b.enabled():
		return b.disabled(), nil
	}
	state := b.cfg.State()
	if _, err := b.length(state); err != nil {
		return nil, err
	}
	return b.news(state, seen, nil)
}

// record registers a request and its acknowledgement. If the response can wait, it returns a channel that is closed
// when there is news.
func (b *Book) record(id holderID, address string, req *v1.FollowRequest) (poll <-chan struct{}, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	h, now := b.holders[id], b.cfg.Mono()
	if h == nil {
		if !req.GetBegins() {
			return nil, nil //nolint:nilnil // it gets no lease: this node has forgotten what it has cached
		}
		if !b.makeRoom(now) {
			return nil, fmt.Errorf("%w: this node has leases for %d callers already", fault.ErrOverloaded, maxHolders)
		}
		h = &holder{source: source{b.withName(id.credential), address}, unknownCache: true, affected: b.scanned}
		h.began, h.probationEnds = req.GetSeen(), now+probation
		b.holders[id] = h
	}
	h.lastRequest, h.unknownCache = now, h.unknownCache && !req.GetNoted()
	if seen := req.GetSeen(); seen > h.acknowledged {
		h.acknowledged = seen
		b.signalAcknowledged()
	}
	h.expire(now)
	needsLease := len(h.leases) == 0 && h.standing != onProbation
	if needsLease || len(h.pending) > 0 && !b.wakeScheduled || b.draining {
		return nil, nil //nolint:nilnil // the response does not wait
	}
	h.release() // the holder has abandoned its previous request
	h.poll = make(chan struct{})
	return h.poll, nil
}

// makeRoom reports whether another holder fits. If necessary, it forgets those without a lease. The lock is held.
func (b *Book) makeRoom(now time.Duration) bool {
	if len(b.holders) >= maxHolders {
		b.expire(now)
		maps.DeleteFunc(b.holders, func(_ holderID, h *holder) bool { return len(h.leases) == 0 })
	}
	return len(b.holders) < maxHolders
}

// hold delays a response until there is news, or for three quarters of a lease, so that it arrives before the lease
// expires. It returns an error if the holder has disconnected, and so must get no lease.
func (b *Book) hold(ctx context.Context, poll <-chan struct{}) error {
	select {
	case <-poll:
	case <-time.After(maxLease(b.cfg.State().View()) * 3 / 4):
	case <-ctx.Done():
	}
	return ctx.Err()
}

// grant returns a response with a lease, if the holder may have one. It holds the lock from reading the state until
// the lease is recorded, so that no revocation overlooks the lease.
func (b *Book) grant(id holderID, seen uint64, arrived time.Duration) (*v1.FollowResponse, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	h, state := b.holders[id], b.cfg.State()
	if h == nil || b.draining {
		return b.news(state, seen, h)
	}
	now := b.cfg.Mono()
	length, err := b.length(state)
	if err != nil {
		return nil, err
	}
	res, err := b.news(state, seen, h)
	if err != nil {
		return nil, err
	}
	if !b.admit(h, now) { // with no lease at all, the client would go to another node
		res.Lease, res.NoLeaseBecause = durationpb.New(0), new(becauseProbation)
		return res, nil
	}
	h.leases = append(h.leases, lease{arrived, now + withDrift(length), res.GetThrough(), res.GetTime().AsTime()})
	// The holder counts from when it sent the request, so add the time held, less a fifth for clock drift.
	res.Lease = durationpb.New(length + (now-arrived)*4/5)
	return res, nil
}

// length returns how long a lease can be now. It is shorter if the state is older.
func (b *Book) length(state *fsm.State) (time.Duration, error) {
	age, proved := b.cfg.Age(state)
	view := state.View()
	length := min(maxLease(view), view.Settings().MaxStaleness-age)
	if !proved || length <= 0 {
		return 0, fmt.Errorf("%w: this node cannot give a lease; ask another node", fault.ErrStale)
	}
	return length, nil
}

// news returns the cluster's time, and the keys that ended after the position that the holder has seen, if it may have
// them. The lock is held, unless h is nil: that stands for a client that may have any key.
func (b *Book) news(state *fsm.State, seen uint64, h *holder) (*v1.FollowResponse, error) {
	now, known := b.cfg.Now()
	if !known {
		return nil, fault.ErrTimeUnknown
	}
	view := state.View()
	if view.Time().After(now) { // as for verifications here
		now = view.Time()
	}
	res := &v1.FollowResponse{
		Through: view.Position(), Time: timestamppb.New(now), ClusterId: view.ClusterID(), NodeId: b.cfg.Self,
	}
	if view.Format() < selectiveFormat {
		h = nil
	}
	ended, all := b.cfg.Ended(h.newsAfter(seen))
	if res.Everything = all || seen == 0; res.Everything {
		return res, nil
	}
	for _, key := range ended {
		if h == nil || h.mayHave(key.ID) { // Keep refuses any other from now on
			res.EndedKeyIds = append(res.EndedKeyIds, key.ID.String())
		}
	}
	return res, nil
}
