package keys

import (
	"bytes"
	"context"
	"errors"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/internal/token"
	"github.com/keyquorum/keyquorum/rpc"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// Why a refresh token is refused. logInAgain makes them errors for callers.
var (
	errMalformed = errors.New(`is not a whole refresh token, which begins with "kqr_"`)
	errForged    = errors.New("has a wrong signature")
	errAudience  = errors.New("is for another audience")
	errEnded     = errors.New("its session has ended, or is in another cluster")
	errReused    = errors.New("was reused, so it may have been copied, and its session has been ended")
)

func logInAgain(why error) error {
	message := why.Error() + ": the user has to log in again"
	return &fsm.Refusal{Code: fsm.CodeSessionEnded, Field: "refreshToken", Message: message}
}

// Refresh exchanges a refresh token for an access token, and usually for another refresh token.
func (s *Service) Refresh(ctx context.Context, req *v1.RefreshRequest) (*v1.RefreshResponse, error) {
	shown, ok := token.ParseRefresh(req.GetRefreshToken())
	if !ok {
		return nil, s.refuse(errMalformed)
	}
	if err := s.refuseScreened(ctx, req.GetRefreshToken()); err != nil {
		return nil, err
	}
	s.prepareForReuse(ctx, shown)
	return rpc.AtLeader(ctx, s.cfg.Leader, req,
		func(ctx context.Context, req *v1.RefreshRequest) (*v1.RefreshResponse, error) {
			return s.refresh(ctx, req, shown)
		})
}

// refresh proposes only for a genuine token that the caller may use: no other request can count as reuse.
func (s *Service) refresh(
	ctx context.Context, req *v1.RefreshRequest, shown token.Refresh,
) (*v1.RefreshResponse, error) {
	session, err := s.authenticate(ctx, shown, req.GetRefreshToken())
	switch {
	case errors.Is(err, errEnded):
		return nil, s.awaitEnd(ctx, shown.User, logInAgain(err))
	case errors.Is(err, errForged):
		return nil, s.refuse(err)
	case err != nil:
		return nil, err
	}
	defer session.secret.Wipe()
	if err := s.allowRefresh(ctx, session, req.Audience); err != nil {
		return nil, err
	}
	if session.state.Device.Bound { // before the budget, which a thief could otherwise use up
		return nil, s.refusalOf(errNoProof)
	}
	if now, _ := s.cfg.Now(); !session.state.Spent(shown.Number, now) { // a thief must not hold up the detection of reuse
		if err := s.charge(ctx, session.user, session.id); err != nil {
			return nil, err
		}
	}
	return s.exchange(ctx, session, shown.Number)
}

// allowRefresh checks the session's audiences against that of the request, if it has one, and the caller's limits.
func (s *Service) allowRefresh(ctx context.Context, session *openSession, audience *string) error {
	if audience != nil && !session.grant.For(*audience) {
		return s.refuse(errAudience)
	}
	return s.allowAudience(ctx, session.grant.Audience)
}

func (s *Service) refuse(why error) error {
	s.metrics.invalid.Inc()
	return logInAgain(why)
}

// authenticate returns the session of a refresh token, errForged or errEnded. A state that has reached the secret's
// revision and lacks the secret proves the end, however old it is: secrets never come back.
func (s *Service) authenticate(ctx context.Context, shown token.Refresh, raw string) (*openSession, error) {
	return lookUp(ctx, s, func(from reading) (*openSession, error) { return s.sessionOf(from, shown, raw) })
}

// sessionOf is authenticate with one state. It returns errAhead if that is too old to tell.
func (s *Service) sessionOf(from reading, shown token.Refresh, raw string) (*openSession, error) {
	id, _ := fsm.ParseKeyID(shown.SecretID) // its form was checked
	state, ok := from.view.RefreshState(shown.User, shown.Session)
	if !ok || state.Secret != id {
		switch {
		case !from.view.Founded():
			return nil, fault.ErrNotFounded
		case id.Revision > from.view.Revision() && !from.final:
			return nil, errAhead
		}
		return nil, errEnded
	}
	session, err := s.open(shown.User, shown.Session, state)
	if err == nil && !shown.Genuine(raw, session.secret) {
		session.secret.Wipe()
		return nil, errForged
	}
	return session, err
}

// exchange has the state judge the number of a genuine token.
func (s *Service) exchange(ctx context.Context, session *openSession, number uint64) (*v1.RefreshResponse, error) {
	op := fsm.Refresh{
		User: session.user, Session: session.id, Secret: session.state.Secret, Number: number, TokenID: token.NewID(),
	}
	res, err := s.record(ctx, op.User, op.Session, func(key *fsm.Candidate) (fsm.Op, error) {
		op.Candidate = key
		return op, ctx.Err() // a late request can look like reuse
	})
	if errors.Is(err, &fsm.Refusal{Code: fsm.CodeSessionEnded}) {
		return nil, s.awaitEnd(ctx, op.User, err)
	}
	if errors.Is(err, &fsm.Refusal{Code: fsm.CodeNoProof}) {
		return nil, s.refusalOf(errNoProof)
	}
	if err != nil {
		return nil, err
	}
	s.metrics.outcome(res.Grant).Inc()
	if !res.Grant.Reused {
		return s.signGrant(session, op.TokenID, res)
	}
	if s.cfg.Logger != nil {
		s.cfg.Logger.WarnContext(ctx, "a refresh token was reused, and its session was ended",
			"user", op.User, "session", op.Session)
	}
	if _, err := s.cfg.Settler.Settle(ctx, res, op.User); err != nil {
		return nil, err
	}
	return nil, logInAgain(errReused)
}

// signGrant signs the tokens of a committed login or refresh, with the claims that the session had at the commit.
func (s *Service) signGrant(session *openSession, tokenID string, res fsm.Result) (_ *v1.RefreshResponse, err error) {
	state, grant := res.Grant.State, session.grant
	if !bytes.Equal(state.Claims, session.state.Claims) {
		if grant, err = token.OpenGrant(state.Claims, session.secret); err != nil {
			return nil, err
		}
	}
	signed, err := s.sign(token.Spec{
		Subject: session.user, Session: session.id, Audience: grant.Audience, Claims: grant.Claims,
		ID: token.BindID(tokenID, session.secret),
	}, res)
	if err != nil {
		return nil, err
	}
	response := &v1.RefreshResponse{
		Token: signed, KeyId: res.Key.ID.String(), User: session.user, Session: session.id,
		IssuedAt: timestamppb.New(res.IssuedAt), ExpiresAt: timestamppb.New(res.ExpiresAt),
		SessionExpiresAt: timestamppb.New(time.Unix(state.Expires, 0)),
	}
	if number := res.Grant.Offer; number != 0 {
		response.RefreshToken = new(session.sign(token.UseRefresh, number))
	}
	if !state.Adopted {
		response.LoggedInAt, response.Bound = loginFields(time.UnixMilli(state.Started), state.Device.Bound)
	}
	return response, nil
}

// loginFields returns loggedInAt and bound for a response.
func loginFields(at time.Time, bound bool) (seconds *timestamppb.Timestamp, ifSo *bool) {
	if !at.IsZero() {
		seconds = &timestamppb.Timestamp{Seconds: at.Unix()}
	}
	if bound {
		ifSo = new(true)
	}
	return seconds, ifSo
}
