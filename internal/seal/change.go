package seal

import (
	"bytes"
	"crypto/subtle"
	"fmt"
	"slices"

	"github.com/keyquorum/keyquorum/internal/fault"
)

// Change is the difference between two keyrings of one cluster: the ids of master keys.
type Change struct{ Added, Dropped []uint32 }

// Empty reports whether nothing has changed.
func (c Change) Empty() bool { return len(c.Added)+len(c.Dropped) == 0 }

// Compare returns how next differs from k. It returns an error that wraps fault.ErrKeyring if next must not replace k, because it
// has a different gossip key, has a different master key under the same id, or lacks a master key that is still needed.
func (k *Keyring) Compare(next *Keyring, needed func(id uint32) bool) (Change, error) {
	if subtle.ConstantTimeCompare(k.c.gossip[:], next.c.gossip[:]) != 1 {
		return Change{}, fmt.Errorf("%w: its gossip key differs, so it is not a later version of the keyring that this node started with", fault.ErrKeyring)
	}
	var c Change
	for _, id := range k.IDs() {
		switch {
		case next.Has(id):
			if err := k.sameKey(id, next); err != nil {
				return Change{}, err
			}
		case needed(id):
			return Change{}, fmt.Errorf("%w: master key %d is gone from it, and has not been retired", fault.ErrKeyring, id)
		default:
			c.Dropped = append(c.Dropped, id)
		}
	}
	for _, id := range next.IDs() {
		if !k.Has(id) {
			c.Added = append(c.Added, id)
		}
	}
	return c, nil
}

// sameKey returns an error unless both have the same master key with the id.
func (k *Keyring) sameKey(id uint32, next *Keyring) error {
	proof, err := next.ProveUnder(id, "compare", "")
	if err != nil {
		return err
	}
	if err := k.CheckProof("compare", "", proof); err != nil {
		return fmt.Errorf("%w: its master key %d differs from this node's", fault.ErrKeyring, id)
	}
	return nil
}

// Update replaces the master keys of k by those of next, after Compare returned no error.
func (k *Keyring) Update(next *Keyring) {
	mine, theirs := k.c.masters.Load(), next.c.masters.Load()
	taken := &masters{primary: theirs.primary, keys: slices.Clone(theirs.keys)}
	for i := range taken.keys {
		if m := mine.find(taken.keys[i].id); m != nil {
			taken.keys[i] = *m
		}
	}
	k.c.masters.Store(taken)
}

// Clone returns a copy of k, which later updates of k do not change.
func (k *Keyring) Clone() *Keyring {
	gossip := [GossipKeySize]byte(bytes.Clone(k.c.gossip[:]))
	return withMasters(k.c.masters.Load(), &gossip)
}
