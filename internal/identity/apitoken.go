package identity

import (
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/base64"
	"regexp"
	"strings"
)

// An API token is "kq_ID_SECRET". The cluster looks it up by the id, which has 16 letters and digits. The secret has
// 256 random bits, so nobody can guess it from its SHA-256, which is all that the cluster stores.
var (
	apiToken   = regexp.MustCompile(`^kq_([a-z2-7]{16})_[A-Za-z0-9_-]{43}$`)
	apiTokenID = regexp.MustCompile(`^[a-z2-7]{16}$`)
)

// TokenHash is the hash of a whole API token, with its id.
type TokenHash [sha256.Size]byte

// NewAPIToken makes an API token. Only its owner may get the text.
func NewAPIToken() (id, text string, hash TokenHash) {
	id = strings.ToLower(rand.Text()[:16])
	var random [32]byte
	_, _ = rand.Read(random[:]) // never fails
	text = "kq_" + id + "_" + base64.RawURLEncoding.EncodeToString(random[:])
	return id, text, hashAPIToken(text)
}

// ParseAPIToken returns the id and the hash of an API token. ok is false if text does not have the form of one.
func ParseAPIToken(text string) (id string, hash TokenHash, ok bool) {
	parts := apiToken.FindStringSubmatch(text)
	if parts == nil {
		return "", TokenHash{}, false
	}
	return parts[1], hashAPIToken(text), true
}

// IsAPITokenID reports whether s has the form of an API token's id.
func IsAPITokenID(s string) bool { return apiTokenID.MatchString(s) }

func hashAPIToken(text string) TokenHash {
	return sha256.Sum256([]byte("keyquorum api token\x00" + text))
}

// Equal compares in constant time.
func (h TokenHash) Equal(stored []byte) bool { return subtle.ConstantTimeCompare(h[:], stored) == 1 }
