package keys

import (
	"context"
	"errors"
	"time"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/token"
	"github.com/keyquorum/keyquorum/rpc"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// minBindingTTL keeps a browser within Chromium's limit of six signatures in nine minutes.
const minBindingTTL = 5 * time.Minute

// offerBinding adds the challenge for a registration to the response of a login, or the reason why it has none.
func (s *Service) offerBinding(res *v1.LoginResponse, session *openSession) {
	const not = "the session cannot be bound to the browser, as "
	switch {
	case s.view().Format() < fsm.DeviceFormat:
		res.Warnings = append(res.Warnings, not+`the cluster's format is too old: run "keyquorum upgrade"`)
	case session.state.TTL < minBindingTTL:
		res.Warnings = append(res.Warnings, not+"its tokens last under 5 minutes: raise ttl")
	default:
		res.BindingChallenge = new(session.sign(token.UseRegistration, 0))
	}
}

// Register stores a browser's key.
func (s *Service) Register(ctx context.Context, req *v1.RegisterRequest) (*v1.RegisterResponse, error) {
	c, err := readClaim("", req.GetProof())
	if err := s.refuseClaim(ctx, c, err); err != nil {
		return nil, err
	}
	return rpc.AtLeader(ctx, s.cfg.Leader, req, func(ctx context.Context, _ *v1.RegisterRequest) (*v1.RegisterResponse, error) {
		session, err := s.prove(ctx, c)
		if err != nil {
			return nil, err
		}
		defer session.secret.Wipe()
		if err := s.allowAudience(ctx, session.grant.Audience); err != nil {
			return nil, err
		}
		op := fsm.RegisterDevice{User: session.user, Session: session.id, Secret: session.state.Secret, Key: c.proof.Key}
		if _, err := s.propose(ctx, op); errors.Is(err, &fsm.Refusal{Code: fsm.CodeRegistration}) {
			return nil, s.refusalOf(wrongProof(errRegistration))
		} else if err != nil {
			return nil, err
		}
		s.metrics.registered.Inc()
		return &v1.RegisterResponse{DeviceId: session.sign(token.UseDeviceID, 0), User: session.user, Session: session.id}, nil
	})
}

// Challenge returns a challenge from this node's memory.
func (s *Service) Challenge(ctx context.Context, req *v1.ChallengeRequest) (*v1.ChallengeResponse, error) {
	if err := s.cfg.Reading(); err != nil {
		return nil, err
	}
	from, err := s.readNow(v1.VerifyRequest_BOUNDED)
	if err != nil {
		return nil, err
	}
	shown, ok := parseHandle(req.GetToken())
	if !ok {
		return nil, s.refusalOf(errMalformed)
	}
	session, err := s.sessionOf(from, shown, req.GetToken())
	if errors.Is(err, errAhead) {
		if from, err = s.catchUp(ctx, from, v1.VerifyRequest_BOUNDED); err == nil {
			session, err = s.sessionOf(from, shown, req.GetToken())
		}
	}
	if err != nil {
		return nil, s.refusalOf(err)
	}
	defer session.secret.Wipe()
	now, err := s.now(from)
	if err != nil {
		return nil, err
	}
	// Either time alone can be ahead, and a browser that hears of an end drops its key.
	if clock, _ := s.cfg.Last(); min(from.view.Time().Unix(), clock.Unix()) >= session.state.Until() {
		return nil, s.refusalOf(errEnded)
	}
	return &v1.ChallengeResponse{Challenge: session.challenge(from.view, now), User: session.user, Session: session.id}, nil
}

// RefreshBound exchanges a proof for an access token.
func (s *Service) RefreshBound(ctx context.Context, req *v1.RefreshBoundRequest) (*v1.RefreshBoundResponse, error) {
	c, err := readClaim(req.GetToken(), req.GetProof())
	if err == nil {
		c.request = req
	}
	if err := s.refuseClaim(ctx, c, err); err != nil {
		return nil, err
	}
	if c.shown.Use == token.UseRefresh {
		s.prepareForReuse(ctx, c.shown)
	}
	return rpc.AtLeader(ctx, s.cfg.Leader, req, func(ctx context.Context, req *v1.RefreshBoundRequest) (*v1.RefreshBoundResponse, error) {
		res, err := s.refreshBound(ctx, req, c)
		if err != nil {
			return nil, err
		}
		return &v1.RefreshBoundResponse{Tokens: res}, nil
	})
}

func (s *Service) refreshBound(ctx context.Context, req *v1.RefreshBoundRequest, c *claim) (*v1.RefreshResponse, error) {
	session, err := s.prove(ctx, c)
	if err != nil {
		return nil, err
	}
	defer session.secret.Wipe()
	if c.needsNoProof(session) {
		return s.refresh(ctx, &v1.RefreshRequest{RefreshToken: req.GetToken(), Audience: req.Audience}, c.shown)
	}
	if err := s.allowRefresh(ctx, session, req.Audience); err != nil {
		return nil, err
	}
	if err := s.charge(ctx, session.user, session.id); err != nil {
		return nil, err
	}
	op := fsm.RefreshBound{
		User: session.user, Session: session.id, Secret: session.state.Secret,
		Proofs: c.challenge.Proofs, Challenged: c.challenge.Made, TokenID: token.NewID(),
	}
	res, err := s.record(ctx, op.User, op.Session, func(key *fsm.Candidate) (fsm.Op, error) {
		op.Candidate = key
		return op, nil
	})
	if errors.Is(err, &fsm.Refusal{Code: fsm.CodeStaleProof}) {
		return nil, s.challengeAgain(session)
	}
	if err != nil {
		return nil, err
	}
	s.metrics.proven.Inc()
	if !session.state.Device.Bound {
		s.metrics.bound.Inc()
	}
	return s.signGrant(session, op.TokenID, res)
}

// challengeAgain returns the error for a proof that apply has refused.
func (s *Service) challengeAgain(session *openSession) error {
	view := s.view()
	now, err := s.now(reading{view: view})
	if err != nil {
		return err
	}
	if state, ok := view.RefreshState(session.user, session.id); ok && state.Secret == session.state.Secret {
		session.state = state
	}
	return s.refusalOf(session.stale(view, now))
}
