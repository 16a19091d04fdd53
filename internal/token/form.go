package token

import (
	"encoding/base64"
	"strings"
)

// The header that Sign writes, before and after the key id. Only Keyquorum writes tokens, so any other header is
// refused. That rules out other algorithms and types, "crit", and duplicate members.
const (
	headerStart = `{"alg":"HS256","kid":"`
	headerEnd   = `","typ":"JWT"}`
	headerLen   = len(headerStart) + keyIDLen + len(headerEnd)
)

const (
	// keyIDLen is the length of a key id's text: 128 bits.
	keyIDLen     = 22
	signatureLen = 32
)

// Lengths of the encoded parts.
var (
	headerTextLen    = base64.RawURLEncoding.EncodedLen(headerLen)
	signatureTextLen = base64.RawURLEncoding.EncodedLen(signatureLen)
)

// form has the parts of a token.
type form struct {
	// signed is the text that the signature covers: the first two parts, encoded.
	signed    string
	keyID     string
	payload   string
	signature [signatureLen]byte
}

// split splits a token and decodes its parts. It does not read the payload.
func split(raw string) (f form, ok bool) {
	if len(raw) > MaxLen {
		return form{}, false
	}
	header, rest, ok := strings.Cut(raw, ".")
	if !ok {
		return form{}, false
	}
	payload, signature, ok := strings.Cut(rest, ".")
	if !ok || len(signature) != signatureTextLen || !decode(f.signature[:], signature) {
		return form{}, false
	}
	if f.keyID, ok = readHeader(header); !ok {
		return form{}, false
	}
	if f.payload, ok = decodeString(payload); !ok {
		return form{}, false
	}
	f.signed = raw[:len(header)+1+len(payload)]
	return f, true
}

// readHeader returns the key id in a header.
func readHeader(s string) (keyID string, ok bool) {
	if len(s) != headerTextLen {
		return "", false
	}
	var b [headerLen]byte
	if !decode(b[:], s) {
		return "", false
	}
	if string(b[:len(headerStart)]) != headerStart || string(b[headerLen-len(headerEnd):]) != headerEnd {
		return "", false
	}
	keyID = string(b[len(headerStart):][:keyIDLen])
	return keyID, isKeyID(keyID)
}

// isKeyID reports whether s is a key id in its canonical spelling. No key has an id of zeros.
func isKeyID(s string) bool {
	var b [keyIDLen * 6 / 8]byte
	return len(s) == keyIDLen && decode(b[:], s) && b != [len(b)]byte{}
}
