package keys

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/internal/token"
	"github.com/keyquorum/keyquorum/rpc"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// Issue makes a token. The token's key and expiry are committed before it is signed, so the cluster knows every token that
// exists.
func (s *Service) Issue(ctx context.Context, req *v1.IssueRequest) (*v1.IssueResponse, error) {
	return rpc.AtLeader(ctx, s.cfg.Leader, req, s.issue)
}

func (s *Service) issue(ctx context.Context, req *v1.IssueRequest) (*v1.IssueResponse, error) {
	spec := token.Spec{
		Subject:  req.GetUser(),
		Session:  req.GetSession(),
		Audience: req.GetAudience(),
		ID:       token.NewID(),
		Claims:   req.GetClaims(),
	}
	view := s.view()
	if !view.Founded() { // this can be a new node at the address of a former leader
		return nil, fault.ErrNotFounded
	}
	spec.Issuer = view.Settings().Issuer
	if err := token.CheckSize(spec); err != nil {
		return nil, err // before anything is recorded
	}
	renews, _ := fsm.ParseKeyID(req.GetRenewsKeyId()) // its form was checked
	res, err := s.record(ctx, fsm.Issue{
		User: spec.Subject, Session: spec.Session, TTL: req.GetTtl().AsDuration(), Renews: renews, TokenID: spec.ID,
	})
	if err != nil {
		return nil, err
	}
	s.cfg.Surplus(res.Ended)
	spec.Issuer, spec.KeyID = res.Issuer, res.Key.ID.String()
	spec.IssuedAt, spec.ExpiresAt = res.IssuedAt, res.ExpiresAt
	signed, err := s.sign(spec, res.Key)
	if err != nil {
		return nil, err
	}
	return &v1.IssueResponse{
		Token:     signed,
		KeyId:     spec.KeyID,
		IssuedAt:  timestamppb.New(res.IssuedAt),
		ExpiresAt: timestamppb.New(res.ExpiresAt),
		Warnings:  warnings(signed),
	}, nil
}

// record commits an Issue. It makes a new key only if the state seems to need one. If the state needs one after all, it refuses
// the command, which changes nothing, and record proposes it again with a key.
func (s *Service) record(ctx context.Context, op fsm.Issue) (fsm.Result, error) {
	if !s.needsKey(op.User, op.Session) {
		res, err := s.propose(ctx, op)
		if !errors.Is(err, &fsm.Refusal{Code: fsm.CodeNeedCandidate}) {
			return res, err
		}
	}
	return s.proposeWithKey(ctx, op.User, func(candidate fsm.Candidate) fsm.Op {
		op.Candidate = &candidate
		return op
	})
}

// propose commits an operation for the caller of ctx.
func (s *Service) propose(ctx context.Context, op fsm.Op) (fsm.Result, error) {
	return s.cfg.Propose(ctx, fsm.Command{Origin: rpc.OriginOf(ctx), Op: op})
}

// proposeWithKey commits an operation with a new key for the user. If the master key that seals the new key has been retired
// meanwhile, the state refuses the operation. Then proposeWithKey tries again, as this node knows the new master key by then.
func (s *Service) proposeWithKey(ctx context.Context, user string, op func(fsm.Candidate) fsm.Op) (fsm.Result, error) {
	for range 3 {
		random, sealed, err := s.cfg.Keyring.NewKey(user)
		if err != nil {
			return fsm.Result{}, fmt.Errorf("make a key: %w", err)
		}
		res, err := s.propose(ctx, op(fsm.Candidate{Random: random, Sealed: sealed}))
		if !errors.Is(err, &fsm.Refusal{Code: fsm.CodeMasterKeyRetired}) {
			return res, err
		}
	}
	return fsm.Result{}, fmt.Errorf("%w: the master key is being changed", fault.ErrOverloaded)
}

// needsKey reports whether the session has no active key, or one that may be due for rotation when the entry is applied.
func (s *Service) needsKey(user, id string) bool {
	session, ok := s.view().Session(user, id)
	if !ok {
		return true
	}
	now, known := s.cfg.Now()
	const ahead = time.Second // until the entry is applied
	return known && session.NeedsKey(now.Add(ahead))
}

func (s *Service) sign(spec token.Spec, key fsm.Key) (string, error) {
	opened, err := s.cfg.Keyring.Open(spec.Subject, key.ID.Random, key.Sealed)
	if err != nil {
		return "", fmt.Errorf("open key %s: %w", key.ID, err)
	}
	defer opened.Wipe()
	return token.Sign(spec, opened)
}
