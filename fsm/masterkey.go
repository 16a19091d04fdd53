package fsm

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/keyquorum/keyquorum/internal/audit"
)

// usedMasterKey is a former primary master key, or a retired one.
type usedMasterKey struct {
	id      uint32
	retired bool
}

func (k *usedMasterKey) fields(c *codec) {
	number(c, 1, "id", &k.id, math.MaxUint32)
	c.bool(2, "retired", &k.retired)
}

// UseMasterKey makes a master key the primary one. It is refused unless all members are in Holders, because otherwise some of
// them could not decrypt new keys.
type UseMasterKey struct {
	// ID is as in SealedBy. It must not be that of a former primary or retired master key.
	ID uint32
	// KeyringCheck is the text from Found.KeyringCheck, encrypted with this key.
	KeyringCheck []byte
	// Holders has the ids of the members that have the master key.
	Holders []string
}

func (op UseMasterKey) check() *Refusal {
	if op.ID == 0 {
		return invalid("masterKey", "must not be 0")
	}
	if len(op.KeyringCheck) > maxCheck || SealedBy(op.KeyringCheck) != op.ID {
		return invalid("keyringCheck", "must be sealed under the master key and have up to %d bytes", maxCheck)
	}
	return checkIDs("holders", op.Holders)
}

func (op *UseMasterKey) fields(c *codec) {
	number(c, 1, "id", &op.ID, math.MaxUint32)
	c.bytes(2, "keyring_check", &op.KeyringCheck)
	c.texts(3, "holders", &op.Holders)
}

func (op UseMasterKey) apply(d *draft, _ *Result) *Refusal {
	if op.ID == d.PrimaryMasterKey() || d.usedMasterKey(op.ID) >= 0 {
		return &Refusal{Code: CodeMasterKeyUsed, Field: "masterKey", Message: fmt.Sprintf("master key %d is or was in use", op.ID)}
	}
	if r := d.checkMasterKeyCount(); r != nil {
		return r
	}
	for i := range d.members {
		if m := &d.members[i]; !slices.Contains(op.Holders, m.ID) {
			return &Refusal{
				Code:    CodeMasterKeyLacking,
				Message: fmt.Sprintf("it is not known whether member %s has master key %d", cmp.Or(m.Name, m.ID), op.ID),
			}
		}
	}
	if before := d.PrimaryMasterKey(); before != 0 {
		d.masterKeys = append(slices.Clone(d.masterKeys), usedMasterKey{id: before})
	}
	d.keyringCheck = op.KeyringCheck
	d.auditMasterKey(audit.MasterKeyUsed, op.ID)
	return nil
}

// Rewrap replaces the encrypted bytes of keys, which the proposer has encrypted again with the primary master key. Each item is
// checked again when it is applied.
type Rewrap struct {
	Items []RewrapItem
}

func (op Rewrap) check() *Refusal { return checkItems("items", op.Items, RewrapItem.check) }

func (op *Rewrap) fields(c *codec) { repeated(c, 1, "items", &op.Items) }

// apply skips keys that no longer exist, and those that the primary master key encrypts already.
func (op Rewrap) apply(d *draft, r *Result) *Refusal {
	for i := range op.Items {
		item := &op.Items[i]
		s, ok := d.session(item.User, item.Session)
		if !ok || SealedBy(item.Sealed) != d.PrimaryMasterKey() {
			continue
		}
		if d.rewrap(s, item) {
			d.audit(audit.Record{Kind: audit.KeyRewrapped, Subject: item.User, Session: item.Session, KeyID: item.Key.String()})
			r.Rewrapped++
		}
	}
	return nil
}

// rewrap reports whether it has changed a key or the secret of s.
func (d *draft) rewrap(s *Session, item *RewrapItem) bool {
	if next, ok := s.rewrapped(item); ok {
		d.put(s, next)
		return true
	}
	t := refreshable(d.details, s.name)
	if t == nil || t.Secret != item.Key || SealedBy(t.Sealed) == SealedBy(item.Sealed) {
		return false
	}
	t.Sealed = item.Sealed
	d.putDetail(t)
	return true
}

// RewrapItem is a key or a secret with its new encrypted bytes.
type RewrapItem struct {
	User, Session string
	Key           KeyID
	Sealed        []byte
}

func (item RewrapItem) check() *Refusal {
	switch r := checkSessionName(item.User, item.Session); {
	case r != nil:
		return r
	case item.Key.IsZero():
		return invalid("key", "must not be empty")
	case len(item.Sealed) == 0 || len(item.Sealed) > MaxSealed:
		return invalid("sealed", "must have 1 to %d bytes", MaxSealed)
	}
	return nil
}

func (item *RewrapItem) fields(c *codec) {
	c.text(1, "user", &item.User)
	nonzero(c, 2, "key", &item.Key)
	c.bytes(3, "sealed", &item.Sealed)
	c.text(4, "session", &item.Session)
}

// RetireMasterKey retires a master key. New keys that are encrypted with it are refused afterwards. It is refused for the primary
// master key, and for one that still encrypts keys.
type RetireMasterKey struct{ ID uint32 }

func (op RetireMasterKey) check() *Refusal {
	if op.ID == 0 {
		return invalid("masterKey", "must not be 0")
	}
	return nil
}

func (op *RetireMasterKey) fields(c *codec) { number(c, 1, "id", &op.ID, math.MaxUint32) }

// apply also retires master keys that were never used.
func (op RetireMasterKey) apply(d *draft, _ *Result) *Refusal {
	id := op.ID
	inUse := func(format string, args ...any) *Refusal {
		return &Refusal{Code: CodeMasterKeyInUse, Field: "masterKey", Message: fmt.Sprintf(format, args...)}
	}
	at := d.usedMasterKey(id)
	switch n := d.sealed[id]; {
	case id == d.PrimaryMasterKey():
		return inUse("is the primary one, which encrypts all new keys")
	case n > 0:
		return inUse("still encrypts %d of the users' keys", n)
	case at >= 0:
		d.masterKeys = slices.Clone(d.masterKeys)
		d.masterKeys[at].retired = true
	default:
		if r := d.checkMasterKeyCount(); r != nil {
			return r
		}
		d.masterKeys = append(slices.Clone(d.masterKeys), usedMasterKey{id: id, retired: true})
	}
	d.auditMasterKey(audit.MasterKeyRetired, id)
	return nil
}

// The master keys themselves are in the nodes' keyrings. The state only has their ids. It determines which one is the primary,
// which all nodes use for new keys, and which ones are retired.

// MasterKeyState is the state of a master key.
type MasterKeyState uint8

const (
	// MasterKeyPrimary encrypts all new keys.
	MasterKeyPrimary MasterKeyState = iota + 1
	// MasterKeyOlder is for master keys that may still encrypt older keys.
	MasterKeyOlder
	// MasterKeyRetired is for master keys that are no longer needed.
	MasterKeyRetired
)

// MasterKey describes a master key.
type MasterKey struct {
	ID    uint32
	State MasterKeyState
	// Keys is the number of users' keys that it encrypts.
	Keys int
}

// maxMasterKeys is enough for a new master key each week for 20 years.
const maxMasterKeys = 1024

// SealedBy returns the id of the master key that encrypted something, from the prefix that Tink writes: a byte of 1 and the id.
// It returns 0 if there is no such prefix.
func SealedBy(sealed []byte) uint32 {
	if len(sealed) < 5 || sealed[0] != 1 {
		return 0
	}
	return binary.BigEndian.Uint32(sealed[1:5])
}

// PrimaryMasterKey returns the id of the primary master key; 0 until the cluster is founded.
func (h *head) PrimaryMasterKey() uint32 { return SealedBy(h.keyringCheck) }

// MasterKeyState returns the state of a master key; false if it was never used or retired.
func (v *View) MasterKeyState(id uint32) (MasterKeyState, bool) {
	if id != 0 && id == v.PrimaryMasterKey() {
		return MasterKeyPrimary, true
	}
	i := v.usedMasterKey(id)
	switch {
	case i < 0:
		return 0, false
	case v.masterKeys[i].retired:
		return MasterKeyRetired, true
	}
	return MasterKeyOlder, true
}

// MasterKeys returns all known master keys. The primary one is the last.
func (v *View) MasterKeys() []MasterKey {
	if !v.Founded() {
		return nil
	}
	var all []MasterKey
	add := func(id uint32, state MasterKeyState) {
		all = append(all, MasterKey{ID: id, State: state, Keys: v.sealed[id]})
	}
	for _, k := range v.masterKeys {
		state, _ := v.MasterKeyState(k.id)
		add(k.id, state)
	}
	for _, id := range v.neverPrimary() {
		add(id, MasterKeyOlder)
	}
	add(v.PrimaryMasterKey(), MasterKeyPrimary)
	return all
}

// neverPrimary returns the sorted ids of master keys that encrypt keys but were never the primary one. A proposer can use any
// master key.
func (v *View) neverPrimary() []uint32 {
	var ids []uint32
	for id, n := range v.sealed {
		if _, known := v.MasterKeyState(id); !known && n > 0 && id != v.PrimaryMasterKey() {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return ids
}

// SealedElsewhere returns the number of users' keys that the primary master key does not encrypt.
func (v *View) SealedElsewhere() int { return v.keys - v.sealed[v.PrimaryMasterKey()] }

// ToRewrap returns the keys that the primary master key does not encrypt, of up to limit sessions after the given one. It also
// returns the last of these sessions, or nil after the last of all.
func (v *View) ToRewrap(after *Session, limit int) (keys []RewrapItem, last *Session) {
	from := ""
	if after != nil {
		from = after.name
	}
	for _, s := range v.directory().after(from, limit) {
		last = s
		all := s.signingKeys()
		if t := refreshable(&v.details, s.name); t != nil {
			all = append(all, &Key{ID: t.Secret, Sealed: t.Sealed})
		}
		for _, k := range all {
			if SealedBy(k.Sealed) != v.PrimaryMasterKey() {
				keys = append(keys, RewrapItem{User: s.User(), Session: s.ID(), Key: k.ID, Sealed: k.Sealed})
			}
		}
	}
	if last == nil || len(v.directory().after(last.name, 1)) == 0 {
		return keys, nil
	}
	return keys, last
}

// usedMasterKey returns the index of a former or retired master key; -1 if it is none.
func (h *head) usedMasterKey(id uint32) int {
	return slices.IndexFunc(h.masterKeys, func(k usedMasterKey) bool { return k.id == id })
}

func (h *head) retired(id uint32) bool {
	i := h.usedMasterKey(id)
	return i >= 0 && h.masterKeys[i].retired
}

// checkCandidates refuses candidates that are encrypted with a retired master key, even if the command does not need them.
func (h *head) checkCandidates(op Op) *Refusal {
	if len(h.masterKeys) == 0 {
		return nil
	}
	for _, c := range candidates(op) {
		if id := SealedBy(c.Sealed); h.retired(id) {
			return &Refusal{Code: CodeMasterKeyRetired, Message: fmt.Sprintf("the new key is encrypted with master key %d, which is retired", id)}
		}
	}
	return nil
}

// FindCandidate returns the candidate with the random bits in a log entry, or nil. It is fast if there is none.
func FindCandidate(entry []byte, random uint64) *Candidate {
	// The field as it is encoded. Its tag is a tab character, which no text in an entry can have. So a forged token cannot name
	// bits that match a text.
	field := protowire.AppendFixed64(protowire.AppendTag(make([]byte, 0, 9), 1, protowire.Fixed64Type), random)
	if !bytes.Contains(entry, field) {
		return nil
	}
	e, err := DecodeEntry(entry)
	if err != nil {
		return nil // for Apply to judge
	}
	for _, c := range e.Commands {
		for _, found := range candidates(c.Op) {
			if found.Random == random {
				return found
			}
		}
	}
	return nil
}

func (d *draft) auditMasterKey(kind audit.Kind, id uint32) {
	d.audit(audit.Record{Kind: kind, Subject: strconv.FormatUint(uint64(id), 10)})
}

// checkMasterKeyCount refuses another former or retired master key if there are too many.
func (h *head) checkMasterKeyCount() *Refusal {
	if len(h.masterKeys) >= maxMasterKeys {
		return invalid("masterKey", "cannot be added: the cluster has reached its limit of %d former master keys", maxMasterKeys)
	}
	return nil
}

// rewrapped returns s with the new encrypted bytes of a key. It returns false if s does not have the key, or if the same master
// key encrypts it already.
func (s *Session) rewrapped(item *RewrapItem) (*Session, bool) {
	old := s.Key(item.Key)
	if old == nil || SealedBy(old.Sealed) == SealedBy(item.Sealed) {
		return nil, false
	}
	key := *old
	key.Sealed = item.Sealed
	next := *s
	if old == s.Old {
		next.Old = &key
	} else {
		next.Active = key
	}
	return &next, true
}

// checkMasterKeys checks the master keys of a snapshot.
func (h *head) checkMasterKeys() error {
	if len(h.masterKeys) > maxMasterKeys {
		return errors.New("it knows too many master keys")
	}
	for i, k := range h.masterKeys {
		if k.id == 0 || k.id == h.PrimaryMasterKey() || h.usedMasterKey(k.id) != i {
			return fmt.Errorf("master key %d has a missing or duplicate id", i+1)
		}
	}
	return nil
}

// keysByMasterKey counts the keys that each master key encrypts.
type keysByMasterKey map[uint32]int

// add adds n for each key of s.
func (t keysByMasterKey) add(s *Session, n int) {
	t[SealedBy(s.Active.Sealed)] += n
	if s.Old != nil {
		t[SealedBy(s.Old.Sealed)] += n
	}
}
