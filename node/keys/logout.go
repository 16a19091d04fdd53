package keys

import (
	"context"
	"errors"
	"time"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/internal/secret"
	"github.com/keyquorum/keyquorum/internal/token"
)

// logout returns the operation that ends the session of an access or refresh token, or errForged. The token's dates do
// not matter: a user with an expired token can still log out. If the session is gone, an earlier
// call may have ended it and still be waiting. The operation is then a Tick, so that this call waits too.
func (s *Service) logout(ctx context.Context, raw string) (fsm.Op, error) {
	if shown, ok := token.ParseRefresh(raw); ok {
		return s.logoutByRefresh(ctx, shown, raw)
	}
	if claimed, ok := token.ParseUnverified(raw); ok {
		return lookUp(ctx, s, func(from reading) (fsm.Op, error) { return s.logoutByAccess(from, claimed, raw) })
	}
	if token.IsRefresh(raw) {
		return nil, errForged
	}
	return lookUp(ctx, s, func(from reading) (fsm.Op, error) { return nil, refuseForeign(from) })
}

// refuseForeign returns errForged only if no foreign token can be adopted.
func refuseForeign(from reading) error {
	switch {
	case from.view.Adopting():
		return fault.Invalid("token",
			"is not a token of this cluster, and can be a legacy token that may still be adopted: revoke its user by name")
	case !from.final && from.view.Settings().AdoptUntil.IsZero():
		return errAhead // a new or deposed leader may not know that adoption has opened
	}
	return errForged
}

func (s *Service) logoutByRefresh(ctx context.Context, shown token.Refresh, raw string) (fsm.Op, error) {
	session, err := s.authenticate(ctx, shown, raw)
	if errors.Is(err, errEnded) {
		return fsm.Tick{}, nil
	}
	if err != nil {
		return nil, err
	}
	session.secret.Wipe()
	return fsm.Revoke{User: session.user, Session: session.id, Key: session.state.Secret}, nil
}

func (s *Service) logoutByAccess(from reading, claimed token.Claimed, raw string) (fsm.Op, error) {
	op := fsm.Revoke{User: claimed.Subject, Session: claimed.Session}
	op.Key, _ = fsm.ParseKeyID(claimed.KeyID) // its form was checked
	state, refreshes := from.view.RefreshState(op.User, op.Session)
	if refreshes {
		op.Key = state.Secret // the signing key can be gone before the operation is applied
	}
	key, err := s.key(from, op.User, op.Session, claimed.KeyID)
	defer key.Wipe()
	switch {
	case err != nil:
		return nil, err
	case key != nil:
		return op, checkSignature(raw, key)
	case !refreshes:
		return fsm.Tick{}, nil
	}
	session, err := s.open(op.User, op.Session, state)
	if err != nil {
		return nil, err
	}
	defer session.secret.Wipe()
	if !claimed.Bound(session.secret) { // it can be from an earlier session with the same id
		return fsm.Tick{}, nil
	}
	return op, nil
}

// checkSignature returns errForged unless the key has signed the access token.
func checkSignature(raw string, key *secret.Key) error {
	_, reason, err := token.Verify(raw, token.Check{
		Now: time.Unix(0, 0), // before the token's dates, which are judged after the signature
		Key: func(_, _, _ string) (*secret.Key, error) { return key, nil },
	})
	if err == nil && reason != token.NotYetValid {
		return errForged
	}
	return err
}
