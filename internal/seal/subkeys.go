package seal

import (
	"encoding/binary"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/tink-crypto/tink-go/v2/aead"
	"github.com/tink-crypto/tink-go/v2/aead/aesgcm"
	"github.com/tink-crypto/tink-go/v2/keyderivation"
	"github.com/tink-crypto/tink-go/v2/keyset"
	"github.com/tink-crypto/tink-go/v2/prf"
	tinkpb "github.com/tink-crypto/tink-go/v2/proto/tink_go_proto"
	"github.com/tink-crypto/tink-go/v2/tink"
)

// subkeyBits is how many random bits of a key's id choose the subkey. More bits allow more sealings, but need more memory: 1.3 KiB for each
// subkey in use, for each master key.
const subkeyBits = 12

// subkeyContext is part of the derivation of subkeys. If it changes, all subkeys do.
const subkeyContext = "keyquorum seal 1"

// masterKeyTemplate is for an HKDF-SHA-256 key from which Tink derives AES-256-GCM keys with a Tink prefix.
func masterKeyTemplate() (*tinkpb.KeyTemplate, error) {
	return keyderivation.CreatePRFBasedKeyTemplate(prf.HKDFSHA256PRFKeyTemplate(), aead.AES256GCMKeyTemplate())
}

func newMasterKey() (*keyset.Handle, error) {
	template, err := masterKeyTemplate()
	if err != nil {
		return nil, fmt.Errorf("making a master key: %w", err)
	}
	handle, err := keyset.NewHandle(template)
	if err != nil {
		return nil, fmt.Errorf("making a master key: %w", err)
	}
	return handle, nil
}

// subkeys are the AES-256-GCM keys of one master key, each derived when it is first used. There is one more for proofs, so that these do
// not count as uses of the others.
type subkeys struct {
	deriver keyderivation.KeysetDeriver
	made    [1<<subkeyBits + 1]atomic.Pointer[tink.AEAD]
}

func newSubkeys(entry *keyset.Entry) (*subkeys, error) {
	alone := keyset.NewManager()
	id, err := alone.AddKey(entry.Key())
	if err == nil {
		err = alone.SetPrimary(id)
	}
	if err != nil {
		return nil, errors.New("its keyset is damaged")
	}
	handle, err := alone.Handle()
	if err != nil {
		return nil, errors.New("its keyset is damaged")
	}
	deriver, err := keyderivation.New(handle)
	if err != nil {
		return nil, errors.New("its keyset derives no keys")
	}
	s := &subkeys{deriver: deriver}
	_, err = s.of(binding{kind: kindProof}) // if one can be derived, all can
	return s, err
}

// of returns the subkey for b.
func (s *subkeys) of(b binding) (tink.AEAD, error) {
	slot := &s.made[b.subkey()]
	if k := slot.Load(); k != nil {
		return *k, nil
	}
	k, err := s.derive(b.subkey())
	if err == nil {
		slot.Store(&k)
	}
	return k, err
}

// derive returns the subkey with a number. What HKDF calls the info, and Tink the salt, is subkeyContext and the number, in 2 bytes.
func (s *subkeys) derive(number int) (tink.AEAD, error) {
	handle, err := s.deriver.DeriveKeyset(binary.BigEndian.AppendUint16([]byte(subkeyContext), uint16(number)))
	if err != nil {
		return nil, errors.New("its keyset derives no keys")
	}
	if entry, err := handle.Primary(); err == nil {
		if key, ok := entry.Key().(*aesgcm.Key); ok {
			return aesgcm.NewAEAD(key) // aead.New would add a search for the only key to each call
		}
	}
	return nil, errors.New("its keyset derives keys that cannot encrypt")
}
