package token

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"strings"

	"github.com/keyquorum/keyquorum/internal/identity"
	"github.com/keyquorum/keyquorum/internal/secret"
)

// A refresh token is refreshPrefix, the text of the secret's id, and these bytes in base64url:
//
//	version (1) | number (8) | length of user - 1 (1) | length of session - 1 (1) | user | session | HMAC-SHA-256 (32)
//
// The MAC covers the id and the bytes before it. Because of the two lengths, a truncated token is always malformed.
const (
	refreshPrefix  = "kqr_"
	refreshVersion = 1
	refreshHead    = 1 + 8 + 1 + 1

	// MaxRefreshLen is the longest refresh token in bytes.
	MaxRefreshLen = len(refreshPrefix) + keyIDLen + ((refreshHead+2*identity.MaxName+sha256.Size)*8+5)/6
)

// Use says what a token of this form is for. Each has its own prefix and MAC, so none can stand in for another.
type Use int

const (
	// UseRefresh is a refresh token.
	UseRefresh Use = iota
	// UseDeviceID is DBSC's session identifier, which only locates the session.
	UseDeviceID
	// UseRegistration is the challenge against which a browser registers its key.
	UseRegistration
)

var uses = [...]struct {
	prefix  string
	purpose purpose
}{UseRefresh: {refreshPrefix, forRefresh}, UseDeviceID: {"kqd_", forDeviceID}, UseRegistration: {"kqc_", forRegistration}}

// Refresh is the content of a refresh token, or of a token with another Use. User and Session are valid names.
type Refresh struct {
	Use           Use
	User, Session string
	// SecretID is the id of the session's secret, in the form of a key id.
	SecretID string
	// Number is unique among the refresh tokens of one secret.
	Number uint64
}

// IsRefresh reports whether s begins like a refresh token. No other token does.
func IsRefresh(s string) bool { return strings.HasPrefix(s, refreshPrefix) }

// ParseRefresh reads a refresh token without checking its MAC. It returns false for text that Sign cannot have written.
func ParseRefresh(raw string) (Refresh, bool) { return parseUse(UseRefresh, raw) }

// ParseAnyUse is ParseRefresh for all uses.
func ParseAnyUse(raw string) (Refresh, bool) {
	for use := range uses {
		if r, ok := parseUse(Use(use), raw); ok {
			return r, true
		}
	}
	return Refresh{}, false
}

func parseUse(use Use, raw string) (Refresh, bool) {
	rest, ok := strings.CutPrefix(raw, uses[use].prefix)
	if !ok || len(raw) > MaxRefreshLen || len(rest) < keyIDLen || !isKeyID(rest[:keyIDLen]) {
		return Refresh{}, false
	}
	b, ok := decodeString(rest[keyIDLen:])
	if !ok || len(b) < refreshHead || b[0] != refreshVersion {
		return Refresh{}, false
	}
	user, session, names := int(b[9])+1, int(b[10])+1, b[refreshHead:]
	if len(names) != user+session+sha256.Size {
		return Refresh{}, false
	}
	r := Refresh{
		Use: use, User: names[:user], Session: names[user:][:session],
		SecretID: rest[:keyIDLen], Number: binary.BigEndian.Uint64([]byte(b[1:9])),
	}
	if identity.CheckName(r.User) != nil || identity.CheckName(r.Session) != nil {
		return Refresh{}, false
	}
	return r, true
}

// Sign returns the token. The same content and secret always make the same token.
func (r Refresh) Sign(key *secret.Key) string {
	b := make([]byte, 0, refreshHead+len(r.User)+len(r.Session)+sha256.Size)
	b = binary.BigEndian.AppendUint64(append(b, refreshVersion), r.Number)
	b = append(b, byte(len(r.User)-1), byte(len(r.Session)-1))
	b = append(append(b, r.User...), r.Session...)
	b = append(b, derive(key, uses[r.Use].purpose, r.SecretID+string(b))...)
	return uses[r.Use].prefix + r.SecretID + base64url.EncodeToString(b)
}

// Genuine reports whether raw is what Sign returns. It compares in constant time.
func (r Refresh) Genuine(raw string, key *secret.Key) bool {
	return hmac.Equal([]byte(raw), []byte(r.Sign(key)))
}
