package freshness

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/internal/pace"
	"github.com/keyquorum/keyquorum/node/peers"
	peerv1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/peer/v1"
	"github.com/keyquorum/keyquorum/rpc/gen/keyquorum/peer/v1/peerv1connect"
)

// Service is how the nodes of a cluster ask each other for ticks, and for positions of the log that they have applied. It
// implements peerv1connect.FreshnessServiceHandler. All fields but Restarts are required.
type Service struct {
	// Self is this node's id.
	Self  string
	FSM   *fsm.FSM
	Ticks *Ticks
	Peers *peers.Peers
	// Leader returns the id of the node that leads; empty if none is known.
	Leader func() string
	// Settle answers requests that ask for no report: leases.Book.Confirm.
	Settle func(ctx context.Context, position uint64) uint64
	// Holders answers requests that ask for a report; nil to use Settle for those too.
	Holders Holders
	// Same reports whether this node's state at a position has the digest, or one of the two is not known.
	Same func(position, digest uint64) bool
	// Restarts may be nil.
	Restarts Restarts
}

// Holders reports which users' logouts still wait for lease holders. leases.Book implements it.
type Holders interface {
	Report(ctx context.Context, position uint64) (done, through uint64, pending []*peerv1.PendingUser)
}

var _ peerv1connect.FreshnessServiceHandler = (*Service)(nil)

// Tick implements peerv1connect.FreshnessServiceHandler, on the leader.
func (s *Service) Tick(ctx context.Context, req *peerv1.TickRequest) (*peerv1.TickResponse, error) {
	if last := req.GetGoodbye(); last != 0 {
		return &peerv1.TickResponse{}, s.Ticks.Goodbye(req.GetNodeId(), last)
	}
	term := s.Ticks.cfg.Term()
	silence := s.silence(req.GetNodeId())
	position, err := s.Ticks.Tick(ctx, req.GetNodeId(), req.GetWaited())
	if err != nil {
		return nil, err
	}
	if s.Ticks.cfg.Term() != term {
		silence = 0
	}
	return &peerv1.TickResponse{Position: position, Digest: s.FSM.Digest(position), SilenceNanos: int64(silence)}, nil
}

// maxAppliedWait limits how long Applied waits for a position. The leader then asks again.
const maxAppliedWait = time.Second

// Applied implements peerv1connect.FreshnessServiceHandler. It is a member's side of the wait in package revocation, and
// also compares digests. If this node or its lease holders do not reach the position in time, it returns an earlier one.
func (s *Service) Applied(ctx context.Context, req *peerv1.AppliedRequest) (*peerv1.AppliedResponse, error) {
	bounded, cancel := context.WithTimeout(ctx, maxAppliedWait)
	defer cancel()
	_, err := s.FSM.Wait(bounded, func(v *fsm.View) bool { return v.Position() >= req.GetPosition() })
	if err != nil && !errors.Is(err, context.DeadlineExceeded) {
		return nil, err
	}
	s.Same(req.GetPosition(), req.GetDigest()) // if they differ, this node asks the others as well
	res := &peerv1.AppliedResponse{NodeId: s.Self, Digest: s.FSM.Digest(req.GetPosition())}
	switch {
	case err != nil, req.GetDigest() != 0:
	case req.GetReport() && s.Holders != nil:
		res.Position, res.ReportedThrough, res.Pending = s.Holders.Report(bounded, req.GetPosition())
	default:
		res.Position = s.Settle(bounded, req.GetPosition())
	}
	return res, nil
}

// RequestApplied sends a member the request. It fails if another node answers.
func (s *Service) RequestApplied(ctx context.Context, m fsm.Member, req *peerv1.AppliedRequest) (*peerv1.AppliedResponse, error) {
	if m.ID == s.Self {
		return s.Applied(ctx, req)
	}
	url := s.Peers.URLOf(m)
	res, err := peerv1connect.NewFreshnessServiceClient(s.Peers.HTTP, url).Applied(ctx, req)
	if err == nil && res.GetNodeId() != m.ID {
		return nil, fmt.Errorf("%s is node %s, not %s", url, res.GetNodeId(), m.ID)
	}
	return res, err
}

// RequestTick asks the leader for a tick, and returns its position once it is applied here. It fails if this node's state at the tick
// is not the leader's: nothing may be verified from it then.
func (s *Service) RequestTick(ctx context.Context, waited bool) (uint64, error) {
	tick, err := s.request(ctx, &peerv1.TickRequest{NodeId: s.Self, Waited: waited})
	if err != nil {
		return 0, err
	}
	_, err = s.FSM.Wait(ctx, func(v *fsm.View) bool { return v.Position() >= tick.GetPosition() })
	s.wasSilent(time.Duration(tick.GetSilenceNanos()))
	if err == nil && !s.Same(tick.GetPosition(), tick.GetDigest()) {
		return 0, fmt.Errorf("%w: it differs from the leader's at position %d of the log", fault.ErrDiverged, tick.GetPosition())
	}
	return tick.GetPosition(), nil // if Wait failed, the caller's own wait for the position fails too
}

// Goodbye tells the leader that this node has ended, so that no revocation waits for it. The node must already have stopped
// verifying for good. Goodbye tries until ctx ends, unless this node leads itself.
func (s *Service) Goodbye(ctx context.Context) {
	for ctx.Err() == nil && s.Leader() != s.Self {
		last, err := s.request(ctx, &peerv1.TickRequest{NodeId: s.Self, Waited: true})
		if err == nil {
			_, err = s.request(ctx, &peerv1.TickRequest{NodeId: s.Self, Goodbye: last.GetPosition()})
		}
		if err == nil {
			return
		}
		pace.Sleep(ctx, retryAfter)
	}
}

// leaderCheckInterval is how often a request to the leader checks that it still leads.
const leaderCheckInterval = 50 * time.Millisecond

// request sends the request to the leader, and gives up when another node leads.
func (s *Service) request(ctx context.Context, req *peerv1.TickRequest) (*peerv1.TickResponse, error) {
	leader := s.Leader()
	switch leader {
	case "":
		return nil, fault.ErrNoLeader
	case s.Self:
		return s.Tick(ctx, req)
	}
	url, ok := s.Peers.URL(leader)
	if !ok {
		return nil, fmt.Errorf("%w that this node has an address for", fault.ErrNoLeader)
	}
	ctx, cancel := s.whileLeads(ctx, leader)
	defer cancel(nil)
	res, err := peerv1connect.NewFreshnessServiceClient(s.Peers.HTTP, url).Tick(ctx, req)
	if err != nil {
		return nil, fmt.Errorf("ask the leader at %s for a tick: %w", url, err)
	}
	return res, nil
}

// LeaderPosition implements Leader.
func (s *Service) LeaderPosition(ctx context.Context) (uint64, error) {
	leader := s.Leader()
	if leader == s.Self {
		return s.FSM.View().Position(), nil
	}
	member, ok := s.FSM.View().Member(leader)
	if !ok {
		return 0, fault.ErrNoLeader
	}
	ctx, cancel := s.whileLeads(ctx, leader)
	defer cancel(nil)
	res, err := s.Peers.NodeStatus(ctx, member)
	if err != nil {
		return 0, fmt.Errorf("ask the leader %s for its position: %w", member.Name, err)
	}
	// An older leader reports only Raft's index. The state reaches that with the next tick at the latest.
	return cmp.Or(res.GetPosition(), res.GetAppliedIndex()), nil
}

// whileLeads returns a context that ends when leader no longer leads.
func (s *Service) whileLeads(ctx context.Context, leader string) (context.Context, context.CancelCauseFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	go func() {
		for range pace.Every(ctx, leaderCheckInterval) {
			if s.Leader() != leader {
				cancel(fault.ErrNoLeader)
			}
		}
	}()
	return ctx, cancel
}
