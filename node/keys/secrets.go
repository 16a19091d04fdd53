package keys

import (
	"errors"
	"fmt"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/internal/secret"
	"github.com/keyquorum/keyquorum/internal/token"
)

// Secrets makes and opens the sealed secrets of sessions that can refresh. keyring.Keyring is one.
type Secrets interface {
	NewSecret(user string) (random uint64, sealed []byte, err error)
	OpenSecret(user string, random uint64, sealed []byte) (*secret.Key, error)
}

// noSecrets is the default of Config.Secrets.
type noSecrets struct{}

var errNoSecrets = errors.New("keys.Config.Secrets is not set")

func (noSecrets) NewSecret(string) (uint64, []byte, error) { return 0, nil, errNoSecrets }

func (noSecrets) OpenSecret(string, uint64, []byte) (*secret.Key, error) { return nil, errNoSecrets }

// openSession is a session that can refresh, with its secret and claims decrypted. Its owner wipes the secret.
type openSession struct {
	user, id string
	state    fsm.RefreshState
	secret   *secret.Key
	grant    token.Grant
}

func (s *Service) open(user, id string, state fsm.RefreshState) (*openSession, error) {
	key, err := s.cfg.Secrets.OpenSecret(user, state.Secret.Random, state.Sealed)
	if err != nil {
		return nil, fmt.Errorf("open secret %s: %w", state.Secret, ownFault(err))
	}
	grant, err := token.OpenGrant(state.Claims, key)
	if err != nil {
		key.Wipe()
		return nil, err
	}
	return &openSession{user: user, id: id, state: state, secret: key, grant: grant}, nil
}

// sign returns a refresh token of the session, or a token with another use.
func (o *openSession) sign(use token.Use, number uint64) string {
	return token.Refresh{Use: use, User: o.user, Session: o.id, SecretID: o.state.Secret.String(), Number: number}.Sign(o.secret)
}

// ownFault marks a missing master key as a fault of this node, so that the caller tries another.
func ownFault(err error) error {
	if errors.Is(err, fault.ErrKeyring) {
		return fmt.Errorf("%w: %w", fault.ErrMasterKey, err)
	}
	return err
}
