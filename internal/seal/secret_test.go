package seal_test

import (
	"errors"
	"testing"

	"github.com/keyquorum/keyquorum/internal/seal"
)

func TestASecretIsNoSigningKey(t *testing.T) {
	k := newKeyring(t)
	random, sealed, err := k.NewSecretUnder(k.Primary(), "ada")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := k.OpenSecret("ada", random, sealed); err != nil {
		t.Error(err)
	}
	if _, err := k.OpenSecret("bob", random, sealed); !errors.Is(err, seal.ErrDamaged) {
		t.Errorf("for another user: %v", err)
	}
	if _, err := k.Open("ada", random, sealed); !errors.Is(err, seal.ErrDamaged) {
		t.Errorf("as a signing key: %v", err)
	}
	random, sealed = newKey(t, k, "ada")
	if _, err := k.OpenSecret("ada", random, sealed); !errors.Is(err, seal.ErrDamaged) {
		t.Errorf("a signing key as a secret: %v", err)
	}
}
