package keys

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/secret"
	"github.com/keyquorum/keyquorum/internal/token"
	"github.com/keyquorum/keyquorum/rpc"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

type finding = v1.ScreenResponse_Finding

// Screen finds the tokens for which a refresh or a logout would do nothing, from this node's memory.
func (s *Service) Screen(ctx context.Context, req *v1.ScreenRequest) (*v1.ScreenResponse, error) {
	if err := s.cfg.Reading(); err != nil {
		return nil, err
	}
	from, err := s.readNow(v1.VerifyRequest_BOUNDED)
	if err != nil {
		return nil, err
	}
	findings := make([]finding, len(req.GetTokens()))
	for i, raw := range req.GetTokens() {
		findings[i] = s.screen(from, raw)
	}
	if slices.Contains(findings, v1.ScreenResponse_AHEAD) {
		if from, err = s.catchUp(ctx, from, v1.VerifyRequest_BOUNDED); err == nil {
			for i, raw := range req.GetTokens() {
				if findings[i] == v1.ScreenResponse_AHEAD {
					findings[i] = s.screen(from, raw)
				}
			}
		}
	}
	for i, raw := range req.GetTokens() {
		if token.IsRefresh(raw) || strings.HasPrefix(raw, proofPrefix) {
			s.metrics.countScreened(findings[i])
		}
	}
	return &v1.ScreenResponse{Findings: findings}, nil
}

// screenWrite screens the token of a refresh or a logout before that goes to the leader. A node that is stale, or
// cannot catch up, passes every token.
func (s *Service) screenWrite(ctx context.Context, raw string) (finding, error) {
	return s.screenWith(ctx, func(from reading) (finding, error) { return s.screenToken(from, raw), nil })
}

// screenWith is screenWrite for any check of a state.
func (s *Service) screenWith(ctx context.Context, screen func(reading) (finding, error)) (finding, error) {
	from, err := s.readNow(v1.VerifyRequest_BOUNDED)
	if err != nil || s.cfg.Reading() != nil {
		return v1.ScreenResponse_PASSED, nil //nolint:nilerr // the leader decides
	}
	if found, err := screen(from); found != v1.ScreenResponse_AHEAD {
		return found, err
	}
	switch from, err = s.catchUpToWrite(ctx); {
	case err == nil:
		return screen(from)
	case errors.Is(err, errManyAhead):
		return v1.ScreenResponse_AHEAD, err
	}
	return v1.ScreenResponse_PASSED, nil
}

// proofPrefix begins an item of a ScreenRequest that has a proof.
const proofPrefix = "proof "

// screen checks an item of a ScreenRequest.
func (s *Service) screen(from reading, item string) finding {
	both, hasProof := strings.CutPrefix(item, proofPrefix)
	if !hasProof {
		return s.screenToken(from, item)
	}
	raw, proof, _ := strings.Cut(both, " ")
	c, err := readClaim(raw, proof)
	if err != nil {
		return s.findingOf(from, err, fsm.KeyID{}, trace{})
	}
	found, _ := s.screenClaim(from, c)
	return found
}

// screenToken checks a token as the leader would. The state must be fresh. It can still be behind, but keys and secrets never
// come back: so a state that has reached their revision and lacks them proves that they have ended.
func (s *Service) screenToken(from reading, raw string) finding {
	raw = secret.Unwrap(raw) // as Refresh and Revoke do
	if shown, ok := parseHandle(raw); ok {
		session, err := s.sessionOf(from, shown, raw)
		if err == nil {
			if session.secret.Wipe(); session.state.Device.Bound && shown.Use == token.UseRefresh {
				err = errNoProof
			}
		}
		return s.findingOfSession(from, err, shown)
	}
	if claimed, ok := token.ParseUnverified(raw); ok {
		op, err := s.logoutByAccess(from, claimed, raw)
		if _, gone := op.(fsm.Tick); gone {
			err = errEnded
		}
		id, _ := fsm.ParseKeyID(claimed.KeyID) // as above
		// The token's own key can have gone long before its session.
		found := s.findingOf(from, err, id, trace{user: claimed.Subject})
		if found == v1.ScreenResponse_ENDED && s.mayHaveJustLapsed(from.view, raw) {
			return v1.ScreenResponse_ENDING
		}
		return found
	}
	if token.IsRefresh(raw) {
		return v1.ScreenResponse_FORGED
	}
	return s.findingOf(from, refuseForeign(from), fsm.KeyID{}, trace{})
}

// findingOfSession converts the result of checking a token that names a session's secret.
func (s *Service) findingOfSession(from reading, err error, shown token.Refresh) finding {
	id, _ := fsm.ParseKeyID(shown.SecretID) // its form was checked
	// Unlike the user's name, the secret's random bits are unknown to strangers.
	return s.findingOf(from, err, id, trace{random: id.Random})
}

// findingOf converts the result of checking a token that names the key or secret id.
func (s *Service) findingOf(from reading, err error, id fsm.KeyID, ofSession trace) finding {
	if refused, ok := errors.AsType[*proofError](err); ok {
		return refused.found
	}
	switch {
	case errors.Is(err, errAhead):
		return v1.ScreenResponse_AHEAD
	case errors.Is(err, errForged), errors.Is(err, errMalformed):
		return v1.ScreenResponse_FORGED
	case !errors.Is(err, errEnded):
		return v1.ScreenResponse_PASSED
	case id.Revision > from.view.Revision():
		return v1.ScreenResponse_NEVER_ISSUED
	case s.horizon.pending(s.cfg.Endings, from.view, ofSession):
		return v1.ScreenResponse_ENDING
	}
	return v1.ScreenResponse_ENDED
}

// mayHaveJustLapsed reports whether an access token's key may have ended on schedule so recently that a node whose
// time is behind still accepts it. Endings does not list such keys. In strict mode, they end before their tokens expire.
func (s *Service) mayHaveJustLapsed(view *fsm.View, raw string) bool {
	expiredAt := func(now time.Time) bool {
		noKey := func(_, _, _ string) (*secret.Key, error) { return nil, errEnded }
		_, reason, _ := token.Verify(raw, token.Check{Now: now, Key: noKey})
		return reason == token.Expired
	}
	final := s.horizon.logTime()
	if final.Before(view.Time()) && expiredAt(final) { // the log's time can have been set back
		return false
	}
	return view.Settings().Mode == fsm.Strict || expiredAt(view.Time())
}

func (s *Service) leads() bool {
	return s.cfg.Leader == nil || s.cfg.Leader.Current() == s.cfg.Leader.Self
}

// refuseScreened returns an error for a refresh token that need not go to the leader.
func (s *Service) refuseScreened(ctx context.Context, raw string) error {
	if s.leads() || s.view().Format() < fsm.RequiredFormat(fsm.Refresh{}) {
		return nil
	}
	found, err := s.screenWrite(ctx, raw)
	return s.refuseFound(ctx, found, err)
}

// refuseFound returns the error of a refresh for the results of screenWrite.
func (s *Service) refuseFound(ctx context.Context, found finding, err error) error {
	switch found {
	case v1.ScreenResponse_FORGED:
		return s.refuse(errForged)
	case v1.ScreenResponse_MISSING_PROOF:
		return s.refusalOf(errNoProof)
	case v1.ScreenResponse_ENDING: // it can be the retry of a refresh that has detected reuse
		if err := rpc.WillAwaitFinality(ctx); err != nil || s.shareAwaitEnds(ctx) == nil {
			return err
		}
		fallthrough
	case v1.ScreenResponse_NEVER_ISSUED, v1.ScreenResponse_ENDED:
		s.metrics.ended.Inc()
		return logInAgain(errEnded)
	default:
		return err
	}
}

// revokeScreened answers a Revoke whose token leaves nothing to end. It returns neither a response nor an error if the
// leader has to see the token.
func (s *Service) revokeScreened(ctx context.Context, req *v1.RevokeRequest) (*v1.RevokeResponse, error) {
	note, finality := "", &v1.Finality{}
	switch found, err := s.screenWrite(ctx, req.GetToken()); found {
	case v1.ScreenResponse_FORGED:
		note = whyNotAToken(req.GetToken())
	case v1.ScreenResponse_ENDING:
		if s.leads() {
			return nil, err
		}
		if finality = s.shareAwaitEnds(ctx); finality == nil {
			return nil, err
		}
		fallthrough
	case v1.ScreenResponse_NEVER_ISSUED, v1.ScreenResponse_ENDED:
		note = whyNoneEnded(req, s.view())
	default:
		return nil, err
	}
	return &v1.RevokeResponse{Revision: s.view().Revision(), Finality: finality, Note: &note}, nil
}
