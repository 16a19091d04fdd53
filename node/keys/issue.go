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
	res, err := s.record(ctx, spec.Subject, spec.Session, func(key *fsm.Candidate) (fsm.Op, error) {
		return fsm.Issue{
			User: spec.Subject, Session: spec.Session, TTL: req.GetTtl().AsDuration(), Renews: renews, TokenID: spec.ID,
			Label: req.Label, Candidate: key,
		}, nil
	})
	if err != nil {
		return nil, err
	}
	s.cfg.Surplus(res.Ended)
	signed, err := s.sign(spec, res)
	if err != nil {
		return nil, err
	}
	return &v1.IssueResponse{
		Token:     signed,
		KeyId:     res.Key.ID.String(),
		IssuedAt:  timestamppb.New(res.IssuedAt),
		ExpiresAt: timestamppb.New(res.ExpiresAt),
		Warnings:  warnings(signed),
	}, nil
}

// opWithKey returns an operation with a new signing key, or without one for nil.
type opWithKey func(*fsm.Candidate) (fsm.Op, error)

// record commits an Issue or a Refresh. It makes a new key only if the state seems to need one. If the state needs one
// after all, it refuses the command, which changes nothing, and record proposes it again with a key.
func (s *Service) record(ctx context.Context, user, session string, build opWithKey) (fsm.Result, error) {
	if !s.needsKey(user, session) {
		op, err := build(nil)
		if err != nil {
			return fsm.Result{}, err
		}
		res, err := s.propose(ctx, op)
		if !errors.Is(err, &fsm.Refusal{Code: fsm.CodeNeedCandidate}) {
			return res, err
		}
	}
	return s.proposeWithKey(ctx, user, build)
}

// propose commits an operation for the caller of ctx.
func (s *Service) propose(ctx context.Context, op fsm.Op) (fsm.Result, error) {
	return s.cfg.Propose(ctx, fsm.Command{Origin: rpc.OriginOf(ctx), Op: op})
}

// proposeWithKey commits an operation with a new key for the user. If the master key that seals the new key has been retired
// meanwhile, the state refuses the operation. Then proposeWithKey tries again, as this node knows the new master key by then.
func (s *Service) proposeWithKey(ctx context.Context, user string, build opWithKey) (fsm.Result, error) {
	for range 3 {
		random, sealed, err := s.cfg.Keyring.NewKey(user)
		if err != nil {
			return fsm.Result{}, fmt.Errorf("make a key: %w", ownFault(err))
		}
		op, err := build(&fsm.Candidate{Random: random, Sealed: sealed})
		if err != nil {
			return fsm.Result{}, err
		}
		res, err := s.propose(ctx, op)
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

// sign signs the access token that a command has recorded.
func (s *Service) sign(spec token.Spec, res fsm.Result) (string, error) {
	key := res.Key
	spec.Issuer, spec.KeyID, spec.IssuedAt, spec.ExpiresAt = res.Issuer, key.ID.String(), res.IssuedAt, res.ExpiresAt
	opened, err := s.cfg.Keyring.Open(spec.Subject, key.ID.Random, key.Sealed)
	if err != nil {
		return "", fmt.Errorf("open key %s: %w", key.ID, ownFault(err))
	}
	defer opened.Wipe()
	return token.Sign(spec, opened)
}
