package token

import (
	"crypto/hmac"
	"crypto/sha256"

	"github.com/keyquorum/keyquorum/internal/secret"
)

// purpose separates the uses of a session's secret.
type purpose byte

const (
	forRefresh purpose = 1
	forID      purpose = 2
	forGrant   purpose = 3

	forDeviceID     purpose = 4
	forRegistration purpose = 5
	forChallenge    purpose = 6
)

// derive returns the HMAC-SHA-256 of a purpose and a text under a session's secret.
func derive(key *secret.Key, p purpose, text string) []byte {
	if len(key.Bytes()) != secret.KeySize {
		panic(errNoMaterial) // anybody could compute the result
	}
	mac := hmac.New(sha256.New, key.Bytes())
	mac.Write(append([]byte{byte(p)}, text...))
	return mac.Sum(nil)
}

// idLen is the length of what NewID returns.
const idLen = 22

// BindID appends 128 bits of a MAC under a session's secret to an id from NewID. This jti lets a logout recognize an
// access token even after its key was deleted.
func BindID(id string, key *secret.Key) string {
	return id + base64url.EncodeToString(derive(key, forID, id)[:16])
}

// CanRefresh reports whether the token's jti is from BindID, as it is in sessions that can refresh.
func (v Verified) CanRefresh() bool { return len(v.ID) > idLen }

// Bound reports whether BindID made the token's jti with the secret.
func (c Claimed) Bound(key *secret.Key) bool {
	return len(c.ID) > idLen && hmac.Equal([]byte(c.ID), []byte(BindID(c.ID[:idLen], key)))
}
