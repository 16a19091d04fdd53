package token

import (
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"time"

	"github.com/golang-jwt/jwt/v5"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/internal/identity"
	"github.com/keyquorum/keyquorum/internal/secret"
)

// Spec is the content of a token for Sign.
type Spec struct {
	// Issuer is the cluster's issuer. It follows the same rule as a user's name.
	Issuer string
	// Subject is the user.
	Subject string
	// Session becomes sid; empty for the unnamed session, whose tokens have none.
	Session string
	// Audience has the services that the token is for; it can be empty.
	Audience []string
	// IssuedAt becomes iat and nbf, rounded down to whole seconds; ExpiresAt becomes exp, rounded up.
	IssuedAt, ExpiresAt time.Time
	// ID becomes jti; see NewID.
	ID string
	// KeyID becomes kid.
	KeyID string
	// Claims are the caller's own; see CheckClaims.
	Claims *structpb.Struct
}

// NewID returns a new token ID: 128 random bits in base64url.
func NewID() string {
	var b [16]byte
	_, _ = rand.Read(b[:]) // never fails: crypto/rand ends the process instead
	return base64.RawURLEncoding.EncodeToString(b[:])
}

// Sign returns a signed token. If the subject, the audience or the claims are not valid, or the token would be longer than MaxLen,
// the error is a *fault.InvalidError. Other errors mean a bug in the caller. The same Spec and key always make the same token.
func Sign(s Spec, key *secret.Key) (string, error) {
	if err := s.check(key); err != nil {
		return "", err
	}
	payload, err := s.payload()
	if err != nil {
		return "", err
	}
	if err := s.checkLen(len(payload)); err != nil {
		return "", err
	}
	b := make([]byte, 0, tokenLen(len(payload)))
	b = base64.RawURLEncoding.AppendEncode(b, []byte(headerStart+s.KeyID+headerEnd))
	b = append(b, '.')
	b = base64.RawURLEncoding.AppendEncode(b, payload)
	signature, err := jwt.SigningMethodHS256.Sign(string(b), key.Bytes())
	if err != nil {
		return "", fmt.Errorf("signing a token: %w", err)
	}
	b = append(b, '.')
	return string(base64.RawURLEncoding.AppendEncode(b, signature)), nil
}

// someID has the length of every result of NewID.
var someID = NewID()

// CheckSize returns the *fault.InvalidError that Sign would return. It ignores the ids and times in s, and needs no key.
func CheckSize(s Spec) error {
	s.ID, s.IssuedAt, s.ExpiresAt = someID, time.Unix(9_999_999_998, 0), time.Unix(9_999_999_999, 0) // ten digits, to 2286
	if err := s.checkFields(); err != nil {
		return err
	}
	payload, err := s.payload()
	if err != nil {
		return err
	}
	return s.checkLen(len(payload))
}

func (s *Spec) check(key *secret.Key) error {
	switch {
	case len(key.Bytes()) != secret.KeySize:
		return errNoMaterial
	case !isKeyID(s.KeyID):
		return errors.New("token: the key id is not valid")
	case identity.CheckName(s.ID) != nil:
		return errors.New("token: the token id is not valid")
	case s.IssuedAt.Unix() < 0 || ceil(s.ExpiresAt) > maxTime || !s.IssuedAt.Before(s.ExpiresAt):
		return errors.New("token: it must expire after it is issued, from 1970 to 9999")
	}
	return s.checkFields()
}

// checkFields checks the fields that users and operators choose.
func (s *Spec) checkFields() error {
	if len(s.Issuer) > maxIssuer || identity.CheckName(s.Issuer) != nil {
		return fmt.Errorf("token: the issuer is not 1 to %d bytes of text", maxIssuer)
	}
	if err := CheckSubject("user", s.Subject); err != nil {
		return err
	}
	if s.Session != "" {
		if err := CheckSubject("session", s.Session); err != nil {
			return err
		}
	}
	if err := CheckAudience(s.Audience); err != nil {
		return err
	}
	return CheckClaims(s.Claims)
}

// tokenLen returns the length of a token with a payload of n bytes.
func tokenLen(n int) int {
	return headerTextLen + 1 + base64.RawURLEncoding.EncodedLen(n) + 1 + signatureTextLen
}

func (s *Spec) checkLen(payload int) error {
	n := tokenLen(payload)
	if n <= MaxLen {
		return nil
	}
	field := "claims"
	if len(s.Claims.GetFields()) == 0 {
		field = "audience"
	}
	return fault.Invalid(field, fmt.Sprintf("the token would have %d bytes, more than %d: shorten claims or audience", n, MaxLen))
}

// ceil returns t in seconds, rounded up.
func ceil(t time.Time) int64 {
	sec := t.Unix()
	if t.Nanosecond() > 0 {
		sec++
	}
	return sec
}
