package secret

import "unsafe"

// Ref is a secret text like Text, but making one allocates nothing. It points to the text's first byte, which fmt
// prints as an address. The zero Ref is empty.
type Ref struct {
	Hidden
	first  *byte
	length int
}

// NewRef refers to s, and keeps alive the whole string that s is a part of.
func NewRef(s string) Ref { return Ref{first: unsafe.StringData(s), length: len(s)} } //nolint:gosec // only read

// Reveal returns the text.
func (r Ref) Reveal() string { return unsafe.String(r.first, r.length) } //nolint:gosec // they are of one string
