package seal

import "github.com/keyquorum/keyquorum/internal/secret"

// NewSecretUnder is NewKeyUnder for the secret of a session that can refresh. A secret does not open as a signing key,
// nor a signing key as a secret.
func (k *Keyring) NewSecretUnder(id uint32, subject string) (random uint64, sealed []byte, err error) {
	return k.newSealed(kindSecret, id, subject)
}

// OpenSecret is Open for a session's secret.
func (k *Keyring) OpenSecret(subject string, random uint64, sealed []byte) (*secret.Key, error) {
	return k.openKey(sealed, binding{kind: kindSecret, name: subject, random: random})
}

// ResealSecret is Reseal for a session's secret.
func (k *Keyring) ResealSecret(id uint32, subject string, random uint64, sealed []byte) ([]byte, error) {
	return k.reseal(id, sealed, binding{kind: kindSecret, name: subject, random: random})
}
