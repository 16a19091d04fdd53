package token

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rsa"
	"crypto/sha256"
	"errors"
	"math/big"
	"strings"

	"github.com/keyquorum/keyquorum/internal/strictjson"
)

// DeviceKey is what a session stores of a device's key: a byte for the kind, and then a point of P-256, the modulus of
// an RSA key with the exponent 65537, or a thumbprint.
type DeviceKey []byte

const (
	kindP256 = iota + 1
	kindRSA
	kindThumbprint
)

// The sizes of an RSA modulus in bytes. The upper one bounds the work that a made-up proof can cause.
const minModulus, maxModulus = 2048 / 8, 4096 / 8

var errJWK = errors.New("its jwk is not a public key of P-256, or of RSA with 2048 to 4096 bits and the exponent 65537")

// ParseThumbprint reads a JWK SHA-256 thumbprint in base64url.
func ParseThumbprint(text string) (DeviceKey, bool) {
	sum, ok := decodeString(text)
	return append(DeviceKey{kindThumbprint}, sum...), ok && len(sum) == sha256.Size
}

// parseJWK reads a public key. Each key has one spelling, and so one thumbprint.
func parseJWK(text string) (DeviceKey, error) {
	jwk, ok := members(text)
	number := func(name string) string {
		b, valid := decodeString(jwk.text(name))
		ok = ok && valid
		return b
	}
	var key DeviceKey
	switch x, y, n := number("x"), number("y"), number("n"); {
	case jwk.has("d", "p", "q", "dp", "dq", "qi", "oth", "k"):
	case jwk.text("kty") == "EC" && jwk.text("crv") == "P-256" && len(x) == 32 && len(y) == 32:
		key = append(DeviceKey{kindP256}, "\x04"+x+y...)
	case jwk.text("kty") == "RSA" && jwk.text("e") == "AQAB" && !strings.HasPrefix(n, "\x00"):
		key = append(DeviceKey{kindRSA}, n...)
	}
	if !ok || key.public() == nil {
		return nil, errJWK
	}
	return key, nil
}

// public returns nil for a thumbprint, and for a key that is not valid.
func (k DeviceKey) public() crypto.PublicKey {
	switch size := len(k) - 1; {
	case size > 0 && k[0] == kindP256:
		if key, err := ecdsa.ParseUncompressedPublicKey(elliptic.P256(), k[1:]); err == nil {
			return key
		}
	case minModulus <= size && size <= maxModulus && k[0] == kindRSA:
		return &rsa.PublicKey{N: new(big.Int).SetBytes(k[1:]), E: 65537}
	}
	return nil
}

// thumbprint is that of RFC 7638, for a key from parseJWK.
func (k DeviceKey) thumbprint() DeviceKey {
	text := base64url.EncodeToString
	jwk := `{"e":"AQAB","kty":"RSA","n":"` + text(k[1:]) + `"}`
	if k[0] == kindP256 {
		jwk = `{"crv":"P-256","kty":"EC","x":"` + text(k[2:34]) + `","y":"` + text(k[34:]) + `"}`
	}
	sum := sha256.Sum256([]byte(jwk))
	return append(DeviceKey{kindThumbprint}, sum[:]...)
}

// object has the members of a JSON object, each as JSON.
type object map[string]string

// proofDepth limits how deep the JSON of a proof is nested.
const proofDepth = 8

// members reads a JSON object in which no name stands twice.
func members(text string) (object, bool) {
	o, s := object{}, strictjson.New(text, proofDepth)
	ok := s.Object(func(name string) (ok bool) {
		o[name], ok = s.Value()
		return ok
	})
	return o, ok && s.End()
}

// text returns a member that is a string, and otherwise "".
func (o object) text(name string) string {
	s := strictjson.New(o[name], proofDepth)
	if s.Peek() != '"' {
		return ""
	}
	text, _ := s.String()
	return text
}

func (o object) has(names ...string) bool {
	for _, name := range names {
		if o[name] != "" {
			return true
		}
	}
	return false
}
