package token

import (
	"errors"
	"slices"
	"time"

	"github.com/golang-jwt/jwt/v5"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/keyquorum/keyquorum/internal/secret"
)

// Check is what Verify checks a token against.
type Check struct {
	// Now is the time for exp, nbf and iat.
	Now time.Time
	// Issuer is the only valid issuer.
	Issuer string
	// Audience must be one of the token's. If it is empty, the token must have none.
	Audience string
	// Key returns the key for the user, session and key id in a token, or nil if there is none. These arguments are
	// untrusted: only their form was checked. Verify does not keep the key, and the caller wipes it afterwards.
	Key func(user, session, keyID string) (*secret.Key, error)
}

// Verified is the content of a valid token.
type Verified struct {
	Subject, Session               string
	KeyID, ID, Issuer              string
	Audience                       []string
	IssuedAt, NotBefore, ExpiresAt time.Time

	payload string
}

// Claims returns all claims of a valid token, with the registered ones, in a new message; nil if the token is not valid.
func (v Verified) Claims() *structpb.Struct {
	r := newScanner(v.payload)
	claims, _ := r.Struct()
	return claims
}

// OwnClaims is Claims without the registered ones: what the caller of Sign had asked for.
func (v Verified) OwnClaims() *structpb.Struct {
	claims := v.Claims()
	for _, name := range registered {
		delete(claims.GetFields(), name)
	}
	return claims
}

var errNoMaterial = errors.New("token: the key is empty")

// Verify returns the content of a token if it is valid, or else the first reason why it is not. For an invalid token with the right
// signature, it also sets IssuedAt, which shows that the key was the right one. It returns an error only if Key does,
// or if the key is empty.
func Verify(raw string, c Check) (Verified, Reason, error) {
	f, ok := split(raw)
	if !ok {
		return Verified{}, Malformed, nil
	}
	p, ok := readPayload(f.payload)
	if !ok {
		return Verified{}, Malformed, nil
	}
	// Whole seconds are enough, as the claims have whole seconds: for an integer n, now < n and floor(now) < n are the same.
	now := c.Now.Unix()
	if now >= p.expiresAt {
		return Verified{}, Expired, nil
	}
	key, err := c.Key(p.subject, p.session, f.keyID)
	if err != nil {
		return Verified{}, None, err
	}
	if key == nil {
		return Verified{}, KeyNotFound, nil
	}
	if len(key.Bytes()) != secret.KeySize {
		return Verified{}, None, errNoMaterial
	}
	if jwt.SigningMethodHS256.Verify(f.signed, f.signature[:], key.Bytes()) != nil {
		return Verified{}, SignatureInvalid, nil
	}
	if reason := p.checkClaims(now, c); reason != None {
		return Verified{IssuedAt: verified(f, p).IssuedAt}, reason, nil
	}
	return verified(f, p), None, nil
}

// checkClaims checks the claims of a token whose signature is right.
func (p *payload) checkClaims(now int64, c Check) Reason {
	switch {
	case p.notBefore > now || p.issuedAt > now:
		return NotYetValid
	case p.issuer != c.Issuer:
		return IssuerMismatch
	case c.Audience == "" && len(p.audience) > 0:
		return AudienceMismatch
	case c.Audience != "" && !slices.Contains(p.audience, c.Audience):
		return AudienceMismatch
	}
	return None
}

func verified(f form, p payload) Verified {
	return Verified{
		Subject:   p.subject,
		Session:   p.session,
		KeyID:     f.keyID,
		ID:        p.id,
		Issuer:    p.issuer,
		Audience:  p.audience,
		IssuedAt:  time.Unix(p.issuedAt, 0).UTC(),
		NotBefore: time.Unix(p.notBefore, 0).UTC(),
		ExpiresAt: time.Unix(p.expiresAt, 0).UTC(),
		payload:   f.payload,
	}
}

// Claimed has the unverified fields of an access token. They can be forged: only their form was checked.
type Claimed struct {
	Subject, Session, KeyID, ID string
}

// ParseUnverified reads an access token without checking the signature. It returns false if the token is malformed.
func ParseUnverified(raw string) (Claimed, bool) {
	f, ok := split(raw)
	if !ok {
		return Claimed{}, false
	}
	p, ok := readPayload(f.payload)
	if !ok {
		return Claimed{}, false
	}
	return Claimed{Subject: p.subject, Session: p.session, KeyID: f.keyID, ID: p.id}, true
}

// ReadUnverified returns all fields of an access token, for display only, since they can be forged. It returns false if
// the token is malformed.
func ReadUnverified(raw string) (Verified, bool) {
	f, ok := split(raw)
	if !ok {
		return Verified{}, false
	}
	p, ok := readPayload(f.payload)
	if !ok {
		return Verified{}, false
	}
	return verified(f, p), true
}

// ClaimedSubject returns the user in an access or refresh token without checking the signature; empty if the token is
// malformed.
func ClaimedSubject(raw string) string {
	if r, ok := ParseRefresh(raw); ok {
		return r.User
	}
	claimed, _ := ParseUnverified(raw)
	return claimed.Subject
}
