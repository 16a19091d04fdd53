// Package secret has types for unencrypted secrets. They cannot be printed, logged or marshalled by accident: fmt, encoding and slog get a
// fixed text or an error. They cannot be compared with == either, which would take a variable time.
package secret

import (
	"errors"
	"fmt"
	"log/slog"
)

// KeySize is the length of a signing key in bytes: the output of HMAC-SHA-256 (RFC 7518, 3.2).
const KeySize = 32

const redacted = "[secret]"

var errMarshal = errors.New("a secret cannot be marshalled")

// Key is an unencrypted signing key. Its owner calls Wipe when done with it; copies of a Key share the bytes. The zero
// Key has none. Key is not safe for concurrent use with Wipe.
type Key struct {
	Hidden
	m *material // see Hidden
}

type material struct{ b *[KeySize]byte }

// Own returns a key that uses b itself, which must have KeySize bytes. The caller must not use b any more.
func Own(b []byte) (*Key, error) {
	if len(b) != KeySize {
		return nil, fmt.Errorf("secret: a key has %d bytes, not %d", KeySize, len(b))
	}
	both := &struct {
		k Key
		m material
	}{m: material{(*[KeySize]byte)(b)}}
	both.k.m = &both.m
	return &both.k, nil
}

// Bytes returns the key's own bytes, for cryptographic calls only. The caller must not keep them. They are nil for the zero Key.
func (k *Key) Bytes() []byte {
	if k == nil || k.m == nil {
		return nil
	}
	return k.m.b[:]
}

// Wipe overwrites the key with zeros.
func (k *Key) Wipe() { clear(k.Bytes()) }

// Hidden is embedded in types with secrets. It implements all interfaces by which fmt, encoding and slog print values,
// and makes == impossible. In an unexported field, fmt cannot call those methods and follows one pointer instead, so a
// secret must be behind two pointers.
type Hidden struct{ _ [0]func() }

func (Hidden) String() string                 { return redacted }
func (Hidden) GoString() string               { return redacted }
func (Hidden) Format(s fmt.State, _ rune)     { _, _ = s.Write([]byte(redacted)) }
func (Hidden) LogValue() slog.Value           { return slog.StringValue(redacted) }
func (Hidden) MarshalText() ([]byte, error)   { return nil, errMarshal }
func (Hidden) MarshalJSON() ([]byte, error)   { return nil, errMarshal }
func (Hidden) MarshalBinary() ([]byte, error) { return nil, errMarshal }
func (Hidden) GobEncode() ([]byte, error)     { return nil, errMarshal }
