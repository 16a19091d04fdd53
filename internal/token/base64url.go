package token

import (
	"encoding/base64"
	"slices"
	"strings"
)

// base64url is the encoding of RFC 4648, 5, without padding.
var base64url = base64.RawURLEncoding.Strict()

// decode writes what s encodes to dst, which has the length for it. Each value has one spelling: encoding/base64 skips line breaks
// even if it is strict, so they are refused here.
func decode(dst []byte, s string) bool {
	if strings.Contains(s, "\n") || strings.Contains(s, "\r") { // faster than ContainsAny
		return false
	}
	_, err := base64url.Decode(dst, []byte(s)) // the compiler makes no copy
	return err == nil
}

func decodeString(s string) (string, bool) {
	n := base64url.DecodedLen(len(s))
	b := slices.Grow(make([]byte, 0, 512), n)[:n] // usually on the stack
	ok := decode(b, s)
	return string(b), ok
}
