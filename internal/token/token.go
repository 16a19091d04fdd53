// Package token writes and reads Keyquorum's tokens: JWTs (RFC 7519) in compact form, signed with HS256 and the
// session's own key.
//
// It parses tokens itself, because a JWT library accepts much more than Sign ever writes, and parses it before checking
// the signature. Here a token is malformed unless it has:
//
//   - at most MaxLen bytes, which is checked before anything is decoded;
//   - three parts in the base64url alphabet, without padding, line breaks or stray bits;
//   - the header that Sign writes, byte for byte, with a valid key id;
//   - a payload that internal/strictjson accepts, with all registered claims in their exact spelling and type.
//
// Only then is the key looked up, by the user, session and key id in the token. MaxLen limits the time and memory that reading a token
// takes.
package token

import "github.com/keyquorum/keyquorum/internal/strictjson"

// Limits of a token and of what goes into one.
const (
	// MaxLen is the longest token in bytes.
	MaxLen = 8 << 10
	// MaxClaims is the size of the caller's own claims as JSON, in bytes.
	MaxClaims = 4 << 10
	// MaxDepth is how deep the caller's claims may be nested. The object with all of them is the first level.
	MaxDepth = 32
	// MaxAudience is the largest number of audiences.
	MaxAudience = 16
	// MaxInteger is the largest integer in claims, and -MaxInteger the smallest.
	MaxInteger = strictjson.MaxInteger

	// maxIssuer is the longest issuer in bytes.
	maxIssuer = 256
	// maxTime is the last second of the year 9999, the last that RFC 3339 can write.
	maxTime = 253402300799
)

// registered are the claims that Keyquorum sets: all of RFC 7519, 4.1, and the sid of OpenID Connect. A caller's claim must differ
// from them in more than case, because some readers ignore case.
var registered = [...]string{"aud", "exp", "iat", "iss", "jti", "nbf", "sid", "sub"}

// Reason says why a token is not valid: the first that applies, in this order. The numbers are those of VerifyResponse.Reason in
// the API.
type Reason uint8

const (
	// None is for a valid token.
	None Reason = iota
	// Malformed is for text that Sign cannot have written.
	Malformed
	// Expired is for a token whose exp has passed. It is checked before the key is looked up.
	Expired
	// KeyNotFound is for a key that was deleted or never existed.
	KeyNotFound
	// SignatureInvalid is for a signature that was not made with the key.
	SignatureInvalid
	// NotYetValid is for an nbf or iat in the future.
	NotYetValid
	// IssuerMismatch is for a token of another issuer.
	IssuerMismatch
	// AudienceMismatch is for a token that does not have the requested audience, or that has an audience if none was requested (RFC
	// 7519, 4.1.3).
	AudienceMismatch
)

var reasons = [...]string{
	None:             "NONE",
	Malformed:        "MALFORMED",
	Expired:          "EXPIRED",
	KeyNotFound:      "KEY_NOT_FOUND",
	SignatureInvalid: "SIGNATURE_INVALID",
	NotYetValid:      "NOT_YET_VALID",
	IssuerMismatch:   "ISSUER_MISMATCH",
	AudienceMismatch: "AUDIENCE_MISMATCH",
}

// String returns the reason's name in the API.
func (r Reason) String() string {
	if int(r) < len(reasons) {
		return reasons[r]
	}
	return "UNKNOWN"
}
