package keys

import (
	"context"
	"errors"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/token"
	"github.com/keyquorum/keyquorum/rpc"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// claimsAttempts limits how often SetClaims starts again because the user has logged in meanwhile.
const claimsAttempts = 8

// SetClaims replaces the claims of sessions that can refresh. It returns once nobody accepts their earlier tokens.
func (s *Service) SetClaims(ctx context.Context, req *v1.SetClaimsRequest) (*v1.SetClaimsResponse, error) {
	return rpc.AtLeader(ctx, s.cfg.Leader, req, s.setClaims)
}

func (s *Service) setClaims(ctx context.Context, req *v1.SetClaimsRequest) (*v1.SetClaimsResponse, error) {
	if err := (token.Grant{Claims: req.GetClaims()}).Check(); err != nil { // also if the user has no session
		return nil, err
	}
	for attempt := 1; ; attempt++ {
		op, err := s.claimsOp(ctx, req)
		if err != nil {
			return nil, err
		}
		res, finality, err := s.end(ctx, op, op.User)
		if errors.Is(err, &fsm.Refusal{Code: fsm.CodeSessionBegun}) && attempt < claimsAttempts {
			continue
		}
		if err != nil {
			return nil, err
		}
		s.metrics.claims.Add(float64(res.Changed))
		return &v1.SetClaimsResponse{
			Sessions: uint32(res.Changed), PlainSessions: uint32(res.Plain), Revision: res.Revision, Finality: finality,
		}, nil
	}
}

// claimsOp seals the claims for each session that the request selects in the current state.
func (s *Service) claimsOp(ctx context.Context, req *v1.SetClaimsRequest) (fsm.SetClaims, error) {
	view := s.view()
	op := fsm.SetClaims{
		User: req.GetUser(), Session: req.Session, Seen: view.Revision(), RevokePlain: req.GetRevokePlain(),
	}
	for _, one := range view.Sessions(op.User) {
		state, ok := view.RefreshState(op.User, one.ID())
		if !ok || req.Session != nil && one.ID() != req.GetSession() {
			continue
		}
		session, err := s.open(op.User, one.ID(), state)
		if err != nil {
			return op, err
		}
		err = s.addClaims(ctx, &op, session, req)
		if session.secret.Wipe(); err != nil {
			return op, err
		}
	}
	return op, nil
}

func (s *Service) addClaims(ctx context.Context, op *fsm.SetClaims, to *openSession, req *v1.SetClaimsRequest) error {
	if !to.grant.For(req.GetAudience()) {
		return nil
	}
	if err := s.allowAudience(ctx, to.grant.Audience); err != nil { // the claims reach its other audiences too
		return err
	}
	sealed, err := token.Grant{Audience: to.grant.Audience, Claims: req.GetClaims()}.Seal(to.secret)
	op.Items = append(op.Items, fsm.SessionClaims{Session: to.id, Claims: sealed})
	return err
}
