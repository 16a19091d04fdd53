package cli

import (
	"context"

	"github.com/keyquorum/keyquorum/internal/seal"
)

// OpenKeyring opens the keyring that a flag or an argument names. An error begins with what, the name of that flag.
func OpenKeyring(what, spec string) (*seal.Store, error) {
	store, err := seal.Open(spec)
	if err != nil {
		return nil, Usagef("%s: %v", what, err)
	}
	return store, nil
}

// LoadKeyring is like OpenKeyring, but returns the keys.
func LoadKeyring(ctx context.Context, what, spec string) (*seal.Keyring, error) {
	store, err := OpenKeyring(what, spec)
	if err != nil {
		return nil, err
	}
	return store.Load(ctx)
}
