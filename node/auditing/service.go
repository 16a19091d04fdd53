package auditing

import (
	"context"
	"fmt"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/audit"
	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/node/peers"
	"github.com/keyquorum/keyquorum/rpc"
	peerv1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/peer/v1"
	"github.com/keyquorum/keyquorum/rpc/gen/keyquorum/peer/v1/peerv1connect"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1/keyquorumv1connect"
)

// Limits of a page: the size of its records in a file, and their number.
const (
	pageBytes   = 128 << 10
	pageRecords = 1000
)

// Service serves a node's audit records to callers and other nodes. All fields are required.
type Service struct {
	*Trail
	// Self is this node's id.
	Self string
	View func() *fsm.View
	// Reading returns an error if this node must not answer from its state.
	Reading func() error
	// Round waits until the state has all changes that were acknowledged before the call.
	Round func(ctx context.Context, urgent bool) error
}

var (
	_ keyquorumv1connect.AuditServiceHandler = (*Service)(nil)
	_ peerv1connect.AuditServiceHandler      = (*Service)(nil)
)

// RequestFromPeers returns the Config.Request that sends requests to other nodes. self is this node's id.
func RequestFromPeers(p *peers.Peers, self string) Request {
	return func(ctx context.Context, id string, from uint64) (before audit.Head, entries []audit.Entry, err error) {
		url, ok := p.URL(id)
		if !ok {
			return before, nil, fmt.Errorf("no address is known for node %s", id)
		}
		res, err := peerv1connect.NewAuditServiceClient(p.HTTP, url).AuditRecords(ctx, &peerv1.AuditRecordsRequest{From: from, NodeId: self})
		if err != nil {
			return before, nil, err
		}
		entries, err = rpc.AuditEntries(res.GetRecords())
		if err != nil || len(entries) == 0 {
			return before, nil, err
		}
		hash, err := audit.ParseHash(res.GetPreviousHash())
		return audit.Head{Sequence: entries[0].Sequence - 1, Hash: hash}, entries, err
	}
}

// List implements keyquorumv1connect.AuditServiceHandler.
func (s *Service) List(_ context.Context, req *v1.AuditServiceListRequest) (*v1.AuditServiceListResponse, error) {
	before, entries, err := s.read(req.GetFrom())
	if err != nil {
		return nil, err
	}
	if size := int(req.GetPageSize()); size > 0 && size < len(entries) {
		entries = entries[:size]
	}
	return &v1.AuditServiceListResponse{Records: rpc.AuditMessages(entries), PreviousHash: before.Hash.String()}, nil
}

func (s *Service) read(from uint64) (before audit.Head, entries []audit.Entry, err error) {
	if before, entries, err = s.Store().Read(max(1, from), pageBytes); err != nil {
		return before, nil, unreadableError{err}
	}
	return before, entries[:min(len(entries), pageRecords)], nil
}

// unreadableError makes a node unavailable for a request, so that its caller learns why, and tries another node.
type unreadableError struct{ cause error }

func (e unreadableError) Error() string {
	return fmt.Sprintf("this node cannot read its audit files (%v): check their folder, or ask another node", e.cause)
}

func (e unreadableError) Unwrap() []error { return []error{fault.ErrAudit, e.cause} }

// AuditRecords implements peerv1connect.AuditServiceHandler.
func (s *Service) AuditRecords(_ context.Context, req *peerv1.AuditRecordsRequest) (*peerv1.AuditRecordsResponse, error) {
	before, entries, err := s.read(req.GetFrom())
	if err != nil {
		return nil, err
	}
	return &peerv1.AuditRecordsResponse{Records: rpc.AuditMessages(entries), PreviousHash: before.Hash.String()}, nil
}

// Head implements keyquorumv1connect.AuditServiceHandler. After the round, the head includes all acknowledged changes.
func (s *Service) Head(ctx context.Context, _ *v1.AuditServiceHeadRequest) (*v1.AuditServiceHeadResponse, error) {
	if err := s.Reading(); err != nil {
		return nil, err
	}
	if err := s.Round(ctx, true); err != nil {
		return nil, err
	}
	head, stored := s.View().AuditHead(), s.Store().Head()
	return &v1.AuditServiceHeadResponse{
		Sequence: head.Sequence, Hash: head.Hash.String(), NodeId: s.Self,
		StoredSequence: stored.Sequence, StoredHash: stored.Hash.String(),
	}, nil
}
