package datadir

import (
	"errors"
	"fmt"
	"maps"
	"slices"
)

// proofPurpose and the member's UUID are part of what the proofs in node.json prove.
const proofPurpose = "datadir"

// Keyring is the part of the master keyring that Dir needs. seal.Keyring implements it.
type Keyring interface {
	// IDs returns the ids of the master keys.
	IDs() []uint32
	// ProveUnder returns a proof of text that can only be checked with the master key that has this id.
	ProveUnder(id uint32, purpose, text string) ([]byte, error)
	// CheckProof checks such a proof. Its error wraps fault.ErrKeyring if the proof is from another keyring.
	CheckProof(purpose, text string, proof []byte) error
}

// CheckKeyring checks k against the proofs from earlier starts, or creates the first ones. If k is another keyring, the error
// wraps that of k, and with it fault.ErrKeyring.
func (d *Dir) CheckKeyring(k Keyring) error {
	if err := d.checkProofs(k); err != nil {
		return fmt.Errorf("data directory %s: it was created with a different keyring: start the node with the "+
			"keyring of its cluster; or, if it has never joined one, move the directory away: %w", d.path, err)
	}
	return d.NoteKeyring(k)
}

// checkProofs returns nil if there are no proofs yet. Otherwise one proof must be valid, and none may show that k has a
// different master key under the same id, as after damage to the keyring's file.
func (d *Dir) checkProofs(k Keyring) error {
	check := func(proof []byte) error { return k.CheckProof(proofPurpose, d.id.ID, proof) }
	held := k.IDs()
	var missing error
	found := len(d.id.KeyringProofs) == 0
	for id, proof := range d.id.KeyringProofs {
		switch err := check(proof); {
		case err == nil:
			found = true
		case slices.Contains(held, id):
			return err
		default:
			missing = err
		}
	}
	if found {
		return nil
	}
	return missing
}

// NoteKeyring creates a proof for each master key of k that has none. Once a member has told others that it holds a key, it may
// later be started with that key alone.
func (d *Dir) NoteKeyring(k Keyring) error {
	d.idMu.Lock()
	defer d.idMu.Unlock()
	ids := k.IDs()
	slices.Sort(ids)
	if slices.Equal(ids, slices.Sorted(maps.Keys(d.id.KeyringProofs))) {
		return nil
	}
	next := d.id
	next.KeyringProofs = make(map[uint32][]byte)
	for _, id := range ids {
		proof, err := k.ProveUnder(id, proofPurpose, d.id.ID)
		if err == nil && len(proof) == 0 {
			err = errors.New("the keyring gave an empty proof")
		}
		if err != nil {
			return fmt.Errorf("data directory %s: %w", d.path, err)
		}
		next.KeyringProofs[id] = proof
	}
	return d.save(next)
}
