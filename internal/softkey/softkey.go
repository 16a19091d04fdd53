// Package softkey makes the proofs of a device, with a key in memory. It is for tests and the demo, and shares no code
// with what checks the proofs.
package softkey

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"encoding/asn1"
	"encoding/base64"
	"encoding/json"
	"math/big"
	"time"
)

// Key is a device's private key.
type Key struct {
	signer    crypto.Signer
	algorithm string
	jwk       map[string]string
}

var text = base64.RawURLEncoding.EncodeToString

// New returns a random key for ES256.
func New() *Key { return FromSeed([]byte(rand.Text())) }

// FromSeed returns a key for ES256. The same seed gives the same key, and the same DBSC proofs.
func FromSeed(seed []byte) *Key {
	scalar := sha256.Sum256(seed)
	scalar[0] &= 0x7f // below the order of the curve
	key := must(ecdsa.ParseRawPrivateKey(elliptic.P256(), scalar[:]))
	point := must(key.PublicKey.Bytes())
	return &Key{key, "ES256", map[string]string{"kty": "EC", "crv": "P-256", "x": text(point[1:33]), "y": text(point[33:])}}
}

// NewRSA returns a random key for RS256.
func NewRSA() *Key {
	key := must(rsa.GenerateKey(rand.Reader, 2048))
	return &Key{key, "RS256", map[string]string{"kty": "RSA", "e": "AQAB", "n": text(key.N.Bytes())}}
}

// Thumbprint returns the key's JWK SHA-256 thumbprint.
func (k *Key) Thumbprint() string {
	sum := sha256.Sum256(must(json.Marshal(k.jwk)))
	return text(sum[:])
}

type header struct {
	Algorithm string            `json:"alg"`
	Type      string            `json:"typ"`
	JWK       map[string]string `json:"jwk,omitempty"`
}

type claims struct {
	ID       string `json:"jti"`
	Method   string `json:"htm,omitempty"`
	URL      string `json:"htu,omitempty"`
	Nonce    string `json:"nonce,omitempty"`
	IssuedAt int64  `json:"iat,omitempty"`
}

// Registration returns DBSC's proof for the challenge of a login.
func (k *Key) Registration(challenge string) string {
	return k.sign(header{k.algorithm, "dbsc+jwt", k.jwk}, claims{ID: challenge})
}

// Proof returns DBSC's proof for a refresh.
func (k *Key) Proof(challenge string) string {
	return k.sign(header{k.algorithm, "dbsc+jwt", nil}, claims{ID: challenge})
}

// DPoP returns a proof of RFC 9449. The nonce can be empty.
func (k *Key) DPoP(method, url, nonce string) string {
	return k.sign(header{k.algorithm, "dpop+jwt", k.jwk}, claims{rand.Text(), method, url, nonce, time.Now().Unix()})
}

func (k *Key) sign(h header, c claims) string {
	signed := text(must(json.Marshal(h))) + "." + text(must(json.Marshal(c)))
	sum := sha256.Sum256([]byte(signed))
	signature := must(k.signer.Sign(nil, sum[:], crypto.SHA256))
	if k.algorithm == "ES256" { // a JWT has the two numbers side by side
		var pair struct{ R, S *big.Int }
		must(asn1.Unmarshal(signature, &pair))
		signature = append(pair.R.FillBytes(make([]byte, 32)), pair.S.FillBytes(make([]byte, 32))...)
	}
	return signed + "." + text(signature)
}

// must is for calls that cannot fail with the arguments that they get here.
func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}
