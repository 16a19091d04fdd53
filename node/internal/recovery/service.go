// Package recovery founds a cluster from a backup. It implements the service RecoveryService.
//
// A backup can be too large for one request, so it arrives in parts and is parsed meanwhile. Nothing is stored until
// all of it is authenticated. The new state is then installed in one step (package seed).
package recovery

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/hashicorp/raft"
	"golang.org/x/sync/semaphore"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/internal/seed"
	"github.com/keyquorum/keyquorum/node/members"
	"github.com/keyquorum/keyquorum/rpc"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// maxHold is how long a request waits for progress.
const maxHold = 500 * time.Millisecond

// Service handles one upload at a time. It is safe for concurrent use.
type Service struct {
	members *members.Service
	stable  raft.StableStore
	wall    func() time.Time
	log     *slog.Logger
	uploads chan *upload // to Run

	lock    *semaphore.Weighted // guards current
	current *upload
}

// New returns a Service. Run must follow.
func New(m *members.Service, stable raft.StableStore, wall func() time.Time) *Service {
	return &Service{
		members: m, stable: stable, wall: wall, log: m.Logger,
		uploads: make(chan *upload, 1), lock: semaphore.NewWeighted(1),
	}
}

// Run processes uploads until ctx ends.
func (s *Service) Run(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case u := <-s.uploads:
			stop := context.AfterFunc(ctx, u.cancel)
			if u.err = s.found(ctx, u); u.err != nil {
				s.log.Warn("no cluster was founded from the backup", "error", u.err)
			}
			stop()
			close(u.done)
		}
	}
}

// Recover implements keyquorumv1connect.RecoveryServiceHandler.
func (s *Service) Recover(ctx context.Context, req *v1.RecoverRequest) (*v1.RecoverResponse, error) {
	if err := s.lock.Acquire(ctx, 1); err != nil {
		return nil, err
	}
	defer s.lock.Release(1)
	p, err := newPlan(req.GetPlan())
	if err != nil {
		return nil, err
	}
	if err := s.discardStale(ctx, p, req); err != nil {
		return nil, err
	}
	if s.current == nil {
		if view := s.members.FSM.View(); view.Founded() {
			return s.result(view, p)
		}
		s.current = newUpload(p, rpc.OriginOf(ctx))
		s.uploads <- s.current
	}
	u := s.current
	if u.offer(req.GetOffset(), req.GetData()); !u.finished() {
		return &v1.RecoverResponse{Offset: new(u.offset)}, nil
	}
	if s.current = nil; u.err != nil {
		return nil, u.err
	}
	return s.result(s.members.FSM.View(), p)
}

// discardStale ends the current upload if it has another plan, and forgets a failure that was an earlier caller's.
func (s *Service) discardStale(ctx context.Context, p plan, req *v1.RecoverRequest) error {
	u := s.current
	switch {
	case u == nil:
	case u.plan.id != p.id && req.GetOffset() > 0:
		return fault.Invalid("plan", "another recovery has begun at this node: run only one at a time")
	case u.plan.id != p.id:
		u.cancel()
		select {
		case <-u.done:
			s.current = nil
		case <-ctx.Done():
			return ctx.Err()
		}
	case u.finished() && (errors.Is(u.err, errAbandoned) || req.GetOffset() == 0 && len(req.GetData()) == 0):
		s.current = nil
	}
	return nil
}

func (s *Service) result(view *fsm.View, p plan) (*v1.RecoverResponse, error) {
	if !seed.FoundedBy(s.stable, view.ClusterID(), p.id) {
		return nil, fault.Invalid("node", fmt.Sprintf("is in cluster %s, which it did not found from this backup "+
			"with these options: to replace that cluster, stop its nodes and start them with empty data directories",
			view.ClusterID()))
	}
	old := view.Predecessors()
	return &v1.RecoverResponse{
		Offset: new(p.size), ClusterId: view.ClusterID(), PredecessorId: old[len(old)-1],
		Sessions: uint64(view.SessionCount()), ApiTokens: uint32(len(view.APITokens())),
	}, nil
}
