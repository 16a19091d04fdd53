package keys

import (
	"context"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/secret"
	"github.com/keyquorum/keyquorum/internal/token"
)

// applyUnconfirmed adds the token's key to the state without asking the leader, and reports whether it could. It can if the log entry with
// the key has arrived here, and this node just does not know yet that the entry is committed. The token itself proves that: it is
// signed after its key was committed, and no two entries have the same key. So a user who logs in far from the leader does not
// wait for the leader a second time.
func (s *Service) applyUnconfirmed(ctx context.Context, from reading, raw string) bool {
	now, err := s.now(from)
	if err != nil {
		return false
	}
	var confirm func(context.Context) error
	var opened *secret.Key
	defer func() { opened.Wipe() }()
	verified, _, err := token.Verify(raw, token.Check{
		Now: now,
		Key: func(user, _, kid string) (*secret.Key, error) {
			id, err := fsm.ParseKeyID(kid)
			if err != nil {
				return nil, err
			}
			var sealed []byte
			if sealed, confirm = s.cfg.Unconfirmed(id.Random); confirm == nil {
				return nil, errAhead
			}
			opened, err = s.cfg.Keyring.Open(user, id.Random, sealed)
			return opened, err
		},
	})
	signed := err == nil && !verified.IssuedAt.IsZero() // whatever else may be wrong with it
	return signed && confirm(ctx) == nil
}
