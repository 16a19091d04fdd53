package keyring

// NewSecret makes the secret of a session that can refresh, and seals it.
func (k *Keyring) NewSecret(subject string) (random uint64, sealed []byte, err error) {
	return k.NewSecretUnder(k.primary(), subject)
}
