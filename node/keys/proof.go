package keys

import (
	"context"
	"errors"
	"time"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/internal/token"
	"github.com/keyquorum/keyquorum/rpc"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// claim is a proof, with the token that locates its session. Anybody can have made up both.
type claim struct {
	shown token.Refresh
	raw   string
	// proof is nil if it is malformed. That is an error only once the session is known to need one.
	proof     *token.Proof
	malformed error
	// request is nil unless this is a refresh whose method and URL are known.
	request *v1.RefreshBoundRequest
	// challenge is set by a check that has passed.
	challenge token.Challenge
}

// parseHandle reads a refresh token or a device id.
func parseHandle(raw string) (token.Refresh, bool) {
	shown, ok := token.ParseAnyUse(raw)
	return shown, ok && shown.Use != token.UseRegistration
}

// readClaim reads a refresh, or without a token a registration, whose challenge locates the session.
func readClaim(raw, proof string) (*claim, error) {
	var ok bool
	c := &claim{raw: raw}
	if raw == "" {
		if c.proof, c.malformed = token.ParseProof(token.Registration, proof); c.malformed != nil {
			return nil, wrongProof(c.malformed)
		}
		c.raw = c.proof.Challenge
		c.shown, ok = token.ParseAnyUse(c.raw)
		ok = ok && c.shown.Use == token.UseRegistration
	} else {
		kind := token.DBSC
		if c.shown, ok = parseHandle(raw); c.shown.Use == token.UseRefresh {
			kind = token.DPoP
		}
		c.proof, c.malformed = token.ParseProof(kind, proof)
	}
	if !ok {
		return nil, errMalformed
	}
	return c, nil
}

// needsNoProof reports whether this is an ordinary refresh by an app that sends proofs with all its requests.
func (c *claim) needsNoProof(session *openSession) bool {
	return c.shown.Use == token.UseRefresh && !session.state.Device.Bound
}

var errRegistration = errors.New("its session has a key already, or its login was over a minute ago")

// check returns the session if the proof is good in one state. Otherwise it returns a *proofError, or fails as sessionOf
// does. The signature comes last, as it takes most of the time.
func (s *Service) check(from reading, c *claim) (*openSession, error) {
	session, err := s.sessionOf(from, c.shown, c.raw)
	if err != nil || c.needsNoProof(session) {
		return session, err
	}
	now, err := s.now(from)
	switch {
	case err != nil:
	case c.shown.Use != token.UseRegistration:
		err = c.checkRefresh(from, session, now)
	case !session.state.Registers(now):
		err = wrongProof(errRegistration)
	default:
		err = wrongProof(c.proof.Verify(nil))
	}
	if err != nil {
		session.secret.Wipe()
		return nil, err
	}
	return session, nil
}

func (c *claim) checkRefresh(from reading, session *openSession, now time.Time) error {
	device := session.state.Device
	switch {
	case len(device.Key) == 0 && !from.final: // only a registration gives out a device id
		return errAhead
	case len(device.Key) == 0: // the cluster was recovered from a backup that lacks it
		return errEnded
	case c.malformed != nil:
		return wrongProof(c.malformed)
	}
	if err := c.proof.CheckKey(device.Key); err != nil {
		return wrongProof(err)
	}
	if c.request != nil {
		if err := c.proof.CheckRequest(c.request.GetMethod(), c.request.GetUrl()); err != nil {
			return wrongProof(err)
		}
	}
	challenge, genuine := token.OpenChallenge(c.proof.Challenge, from.view.ClusterID(), session.secret)
	device.Proofs = max(device.Proofs, challenge.Proofs) // the challenge can be from a newer state; apply decides
	if !genuine || !device.Accepts(challenge.Proofs, challenge.Made, now) {
		return session.stale(from.view, now)
	}
	c.challenge = challenge
	return wrongProof(c.proof.Verify(device.Key))
}

// prove is check at the leader. Its errors are for the caller.
func (s *Service) prove(ctx context.Context, c *claim) (*openSession, error) {
	session, err := lookUp(ctx, s, func(from reading) (*openSession, error) { return s.check(from, c) })
	if errors.Is(err, errEnded) && c.shown.Use == token.UseRefresh { // as in an ordinary refresh, which this may be
		return nil, s.awaitEnd(ctx, c.shown.User, logInAgain(err))
	}
	return session, s.refusalOf(err)
}

// refuseClaim returns an error for the result of readClaim if that need not go to the leader.
func (s *Service) refuseClaim(ctx context.Context, c *claim, err error) error {
	if err != nil || s.leads() {
		return s.refusalOf(err)
	}
	found, err := s.screenWith(ctx, func(from reading) (finding, error) { return s.screenClaim(from, c) })
	switch found {
	case v1.ScreenResponse_PASSED:
		return nil
	case v1.ScreenResponse_AHEAD:
		return err
	case v1.ScreenResponse_ENDING:
		return s.refuseFound(ctx, found, nil)
	default:
		return s.refusalOf(err)
	}
}

// screenClaim returns the finding for a proof, and the error of check.
func (s *Service) screenClaim(from reading, c *claim) (finding, error) {
	session, err := s.check(from, c)
	if err == nil {
		session.secret.Wipe()
	}
	return s.findingOfSession(from, err, c.shown), err
}

func (o *openSession) challenge(view *fsm.View, now time.Time) string {
	return token.Challenge{Made: now, Proofs: o.state.Device.Proofs}.Sign(view.ClusterID(), o.secret)
}

// proofError says why a session that goes on does not refresh.
type proofError struct {
	found          finding
	why, challenge string
}

func (e *proofError) Error() string { return e.why }

var errNoProof = &proofError{
	found: v1.ScreenResponse_MISSING_PROOF,
	why:   "the session is bound to a device, and refreshes only with a proof of its key",
}

// wrongProof returns nil for nil.
func wrongProof(why error) error {
	if why == nil {
		return nil
	}
	return &proofError{found: v1.ScreenResponse_WRONG_PROOF, why: "is refused because " + why.Error()}
}

func (o *openSession) stale(view *fsm.View, now time.Time) error {
	return &proofError{v1.ScreenResponse_STALE_PROOF, "its challenge is missing, old or used: sign the new one", o.challenge(view, now)}
}

// refusalOf counts the error of a check, and returns it as callers get it.
func (s *Service) refusalOf(err error) error {
	if refused, ok := errors.AsType[*proofError](err); ok {
		s.metrics.countScreened(refused.found)
		reason := v1.ProofRequired_Reason(refused.found - v1.ScreenResponse_MISSING_PROOF) // they are in the same order
		return rpc.ProofRequired(refused.why, &v1.ProofRequired{Reason: reason, Challenge: refused.challenge})
	}
	switch {
	case errors.Is(err, errMalformed), errors.Is(err, errForged):
		return s.refuse(err)
	case errors.Is(err, errEnded):
		s.metrics.ended.Inc()
		return logInAgain(err)
	case errors.Is(err, errAhead):
		return fault.ErrAhead
	}
	return err
}
