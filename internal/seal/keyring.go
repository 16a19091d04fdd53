// Package seal encrypts ("seals") sessions' signing keys with the cluster's master keyring. They are decrypted ("opened") only to sign
// or verify. Sealed keys are useless without the keyring, so losing the keyring loses all of them.
//
// Sealing is AES-256-GCM, by Tink. The user and the id of a key are authenticated with it, so a sealed key does not open for another user
// or id. Nonces are random, so one AES-GCM key is good for 2^32 sealings (NIST SP 800-38D, 8.3): 49 days with 1,000 new keys a second. So
// 4096 subkeys are derived from a master key, and random bits of a key's id choose one. That is enough for 500 years.
package seal

import (
	"bytes"
	"crypto/rand"
	"crypto/subtle"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/tink-crypto/tink-go/v2/aead/aesgcm"
	"github.com/tink-crypto/tink-go/v2/keyderivation/prfbasedkeyderivation"
	"github.com/tink-crypto/tink-go/v2/keyset"
	"github.com/tink-crypto/tink-go/v2/prf/hkdfprf"

	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/internal/secret"
)

// GossipKeySize is the length of the gossip key in bytes: AES-256.
const GossipKeySize = 32

// ErrDamaged means that a sealed key does not open although the keyring has its master key: it was changed, or belongs
// to another user or id.
var ErrDamaged = errors.New("the sealed key is damaged, or belongs to another user")

// Keyring is the cluster's master keyring: one or more master keys, and the gossip key. It is safe for concurrent use. The caller
// chooses the master key to seal under, because all members must agree on it. Before the cluster is founded, that is Primary.
type Keyring struct {
	secret.Hidden
	c *contents // which has pointers: see secret.Hidden
}

type contents struct {
	// masters is replaced, never changed.
	masters atomic.Pointer[masters]
	gossip  *[GossipKeySize]byte
}

// masters are the master keys, in the order of the stored form: the newest is the last.
type masters struct {
	primary uint32
	keys    []master
}

type master struct {
	id uint32
	*subkeys
}

// MaxKeys is how many master keys a keyring can have: each takes memory for the subkeys that were used.
const MaxKeys = 32

// NewKeyring makes a new keyring, which is only in memory.
func NewKeyring() (*Keyring, error) {
	handle, err := newMasterKey()
	if err != nil {
		return nil, err
	}
	gossip := new([GossipKeySize]byte)
	fill(gossip[:])
	return newKeyring(handle, gossip)
}

// WithNewKey returns a keyring with one more master key than k, as after Store.Rotate. It is for tests.
func (k *Keyring) WithNewKey() (*Keyring, error) {
	other, err := NewKeyring()
	if err != nil {
		return nil, err
	}
	mine, added := k.c.masters.Load(), other.c.masters.Load().keys[0]
	if mine.find(added.id) != nil {
		return k.WithNewKey() // the random id was taken, which is very rare
	}
	return withMasters(&masters{primary: mine.primary, keys: append(slices.Clip(mine.keys), added)}, k.c.gossip), nil
}

// WithoutKey returns a keyring without one of the master keys of k, as after Store.Drop. It is for tests.
func (k *Keyring) WithoutKey(id uint32) *Keyring {
	mine := k.c.masters.Load()
	next := &masters{mine.primary, slices.DeleteFunc(slices.Clone(mine.keys), func(m master) bool { return m.id == id })}
	if n := len(next.keys); n > 0 && next.primary == id {
		next.primary = next.keys[n-1].id
	}
	return withMasters(next, k.c.gossip)
}

func withMasters(m *masters, gossip *[GossipKeySize]byte) *Keyring {
	c := &contents{gossip: gossip}
	c.masters.Store(m)
	return &Keyring{c: c}
}

func newKeyring(handle *keyset.Handle, gossip *[GossipKeySize]byte) (*Keyring, error) {
	if handle.Len() > MaxKeys {
		return nil, fmt.Errorf("its keyset has %d keys, but at most %d are allowed", handle.Len(), MaxKeys)
	}
	primary, err := handle.Primary()
	if err != nil {
		return nil, errors.New("its keyset has no primary key")
	}
	m := &masters{primary: primary.KeyID()}
	for i := range handle.Len() {
		entry, err := handle.Entry(i)
		if err != nil {
			return nil, errors.New("its keyset is damaged")
		}
		if !derivesAES256GCM(entry) {
			return nil, errors.New("its keyset holds a key that is not one of HKDF-SHA-256 for AES-256-GCM with a Tink prefix: " +
				"keyrings from before release 0.0.1 cannot be converted")
		}
		if entry.KeyStatus() != keyset.Enabled {
			continue
		}
		subkeys, err := newSubkeys(entry)
		if err != nil {
			return nil, err
		}
		m.keys = append(m.keys, master{entry.KeyID(), subkeys})
	}
	return withMasters(m, gossip), nil
}

// find returns the master key with the id; nil if there is none.
func (m *masters) find(id uint32) *master {
	for i := range m.keys {
		if m.keys[i].id == id {
			return &m.keys[i]
		}
	}
	return nil
}

func derivesAES256GCM(entry *keyset.Entry) bool {
	params, ok := entry.Key().Parameters().(*prfbasedkeyderivation.Parameters)
	if !ok {
		return false
	}
	from, ok := params.PRFParameters().(*hkdfprf.Parameters)
	if !ok || from.HashType() != hkdfprf.SHA256 {
		return false
	}
	to, ok := params.DerivedKeyParameters().(*aesgcm.Parameters)
	return ok && to.KeySizeInBytes() == 32 && to.Variant() == aesgcm.VariantTink
}

// Primary returns the id of the master key that the stored keyring names as the primary one.
func (k *Keyring) Primary() uint32 { return k.c.masters.Load().primary }

// IDs returns the ids of all master keys, the newest last. They are not secret.
func (k *Keyring) IDs() []uint32 {
	var ids []uint32
	for _, m := range k.c.masters.Load().keys {
		ids = append(ids, m.id)
	}
	return ids
}

// Has reports whether there is a master key with the id.
func (k *Keyring) Has(id uint32) bool { return k.c.masters.Load().find(id) != nil }

// NewKey makes a key for subject under the primary master key, as NewKeyUnder does.
func (k *Keyring) NewKey(subject string) (random uint64, sealed []byte, err error) {
	return k.NewKeyUnder(k.Primary(), subject)
}

// NewKeyUnder makes a signing key for subject. It returns the random bits of the key's id, and the key, sealed under the master key with
// the id.
func (k *Keyring) NewKeyUnder(id uint32, subject string) (random uint64, sealed []byte, err error) {
	return k.newSealed(kindUserKey, id, subject)
}

func (k *Keyring) newSealed(kind byte, id uint32, subject string) (random uint64, sealed []byte, err error) {
	var bits [8]byte
	fill(bits[:])
	random = binary.BigEndian.Uint64(bits[:])
	var material [secret.KeySize]byte
	defer clear(material[:])
	fill(material[:])
	sealed, err = k.seal(id, material[:], binding{kind: kind, name: subject, random: random})
	if err != nil {
		return 0, nil, fmt.Errorf("sealing a key: %w", err)
	}
	return random, sealed, nil
}

// Reseal returns a sealed key of subject, sealed under the master key with the id instead. Errors are as those of Open.
func (k *Keyring) Reseal(id uint32, subject string, random uint64, sealed []byte) ([]byte, error) {
	return k.reseal(id, sealed, binding{kind: kindUserKey, name: subject, random: random})
}

func (k *Keyring) reseal(id uint32, sealed []byte, b binding) ([]byte, error) {
	key, err := k.openKey(sealed, b)
	if err != nil {
		return nil, err
	}
	defer key.Wipe()
	again, err := k.seal(id, key.Bytes(), b)
	if err != nil {
		return nil, fmt.Errorf("re-sealing a key: %w", err)
	}
	return again, nil
}

// Open returns the signing key that NewKey sealed for the same subject and random bits. The caller must wipe it. Errors wrap
// fault.ErrKeyring if this keyring lacks the master key, and otherwise ErrDamaged.
func (k *Keyring) Open(subject string, random uint64, sealed []byte) (*secret.Key, error) {
	return k.openKey(sealed, binding{kind: kindUserKey, name: subject, random: random})
}

func (k *Keyring) openKey(sealed []byte, b binding) (*secret.Key, error) {
	material, err := k.open(sealed, b)
	if err != nil {
		return nil, fmt.Errorf("opening a sealed key: %w", err)
	}
	key, err := secret.Own(material)
	if err != nil {
		clear(material)
		return nil, fmt.Errorf("opening a sealed key: %w", ErrDamaged)
	}
	return key, nil
}

// proofText is the plaintext of every proof. It is not secret: what counts is that the ciphertext decrypts.
var proofText = []byte("keyquorum: the same keyring")

// Prove returns a proof that the caller has this keyring, for one purpose and text; CheckProof checks it. A proof can
// be replayed. If that matters, text must include fresh random bytes from the other side.
func (k *Keyring) Prove(purpose, text string) ([]byte, error) {
	return k.ProveUnder(k.Primary(), purpose, text)
}

// ProveUnder is Prove with the given master key. The keyring that checks the proof needs that master key.
func (k *Keyring) ProveUnder(id uint32, purpose, text string) ([]byte, error) {
	proof, err := k.seal(id, proofText, binding{kind: kindProof, name: purpose, text: text})
	if err != nil {
		return nil, fmt.Errorf("proving the keyring: %w", err)
	}
	return proof, nil
}

// CheckProof returns an error that wraps fault.ErrKeyring unless proof was made with a master key of this keyring for the same purpose and
// text.
func (k *Keyring) CheckProof(purpose, text string, proof []byte) error {
	opened, err := k.open(proof, binding{kind: kindProof, name: purpose, text: text})
	if err == nil && subtle.ConstantTimeCompare(opened, proofText) == 1 {
		return nil
	}
	const advice = `give every member the same keyring: the one from "keyquorum keyring init", with all keys that "keyquorum keyring rotate" has added`
	if errors.Is(err, fault.ErrKeyring) {
		return fmt.Errorf("%w; %s", err, advice)
	}
	return fmt.Errorf("%w: its proof of %q does not open; %s", fault.ErrKeyring, purpose, advice)
}

// GossipKey returns a copy of the key that encrypts gossip.
func (k *Keyring) GossipKey() []byte { return bytes.Clone(k.c.gossip[:]) }

func (k *Keyring) seal(id uint32, plain []byte, b binding) ([]byte, error) {
	m := k.c.masters.Load().find(id)
	if m == nil {
		return nil, lacks(id)
	}
	sub, err := m.of(b)
	if err != nil {
		return nil, err
	}
	buf := bindings.Get().(*[]byte)
	defer bindings.Put(buf)
	*buf = b.appendTo((*buf)[:0])
	return sub.Encrypt(plain, *buf)
}

// open uses the master key whose id is in the sealed text: Tink writes one byte of 1, and then the id.
func (k *Keyring) open(sealed []byte, b binding) ([]byte, error) {
	if len(sealed) < 5 || sealed[0] != 1 {
		return nil, ErrDamaged
	}
	id := binary.BigEndian.Uint32(sealed[1:5])
	m := k.c.masters.Load().find(id)
	if m == nil {
		return nil, lacks(id)
	}
	sub, err := m.of(b)
	if err != nil {
		return nil, err
	}
	buf := bindings.Get().(*[]byte)
	defer bindings.Put(buf)
	*buf = b.appendTo((*buf)[:0])
	plain, err := sub.Decrypt(sealed, *buf)
	if err != nil {
		return nil, ErrDamaged
	}
	return plain, nil
}

func lacks(id uint32) error { return fmt.Errorf("%w: it lacks master key %d", fault.ErrKeyring, id) }

// fill never fails: crypto/rand ends the process instead.
func fill(b []byte) { _, _ = rand.Read(b) }
