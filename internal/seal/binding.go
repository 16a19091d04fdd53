package seal

import (
	"encoding/binary"
	"sync"
)

// bindingVersion is the first byte of all associated data. A key that was sealed with one version does not open with another.
const bindingVersion = 1

// The kinds of things that are sealed.
const (
	kindUserKey byte = 1
	kindProof   byte = 2
	kindSecret  byte = 3
)

// binding ties a ciphertext to its use. It is AES-GCM's associated data: authenticated, but not stored.
type binding struct {
	kind byte
	// name is the user of a key or secret, or the purpose of a proof.
	name string
	// random are the random bits of a key's id.
	random uint64
	// text is the text that a proof is about.
	text string
}

// subkey returns the number of the subkey for b. The first random bits of a key's id choose it.
func (b binding) subkey() int {
	if b.kind == kindProof {
		return 1 << subkeyBits
	}
	return int(b.random >> (64 - subkeyBits))
}

// appendTo writes the version, the kind, and each field after its length, so that two bindings never have the same bytes:
//
//	version (1) | kind (1) | length of name (4) | name | random (8) | length of text (4) | text
func (b binding) appendTo(dst []byte) []byte {
	dst = append(dst, bindingVersion, b.kind)
	dst = appendString(dst, b.name)
	dst = binary.BigEndian.AppendUint64(dst, b.random)
	return appendString(dst, b.text)
}

func appendString(dst []byte, s string) []byte {
	dst = binary.BigEndian.AppendUint32(dst, uint32(len(s)))
	return append(dst, s...)
}

// bindings has buffers for associated data, which would otherwise be allocated for each call. They have no secrets.
var bindings = sync.Pool{New: func() any {
	b := make([]byte, 0, 320)
	return &b
}}
