package token

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"strconv"
	"strings"

	"github.com/golang-jwt/jwt/v5"
)

// MaxProofLen is the longest proof in bytes.
const MaxProofLen = 6 << 10

// ProofKind says what a proof is for.
type ProofKind int

const (
	// Registration is DBSC's proof with the key in its header.
	Registration ProofKind = iota + 1
	// DBSC is that of a browser's refresh.
	DBSC
	// DPoP is that of RFC 9449.
	DPoP
)

// Proof is a JWT by which a device shows that it has a key. Anybody can have written it.
type Proof struct {
	// Challenge is the jti in DBSC, and the nonce in DPoP.
	Challenge string
	// Key is the one in the header; nil in a DBSC refresh.
	Key DeviceKey

	kind              ProofKind
	method, url       string
	algorithm         jwt.SigningMethod
	signed, signature string
}

// The errors of this file complete the sentence "the proof is refused because". They quote nothing from it.
var (
	errProofForm = fmt.Errorf("it is not a JWT of at most %d bytes, without crit", MaxProofLen)
	errAlgorithm = errors.New("its alg is neither ES256 nor RS256")
	errDPoP      = errors.New("it lacks jti or iat")
	errOtherKey  = errors.New("it is not by the session's key")
	errSignature = errors.New("its signature is wrong")
)

var proofAlgorithms = map[string]jwt.SigningMethod{"ES256": jwt.SigningMethodES256, "RS256": jwt.SigningMethodRS256}

// ParseProof reads a proof, without checking its signature.
func ParseProof(kind ProofKind, raw string) (*Proof, error) {
	if len(raw) > MaxProofLen || strings.Count(raw, ".") != 2 {
		return nil, errProofForm
	}
	parts := strings.Split(raw, ".")
	header, okHeader := decodeObject(parts[0])
	claims, okClaims := decodeObject(parts[1])
	signature, okSignature := decodeString(parts[2])
	p := &Proof{
		kind: kind, Challenge: claims.text("jti"), algorithm: proofAlgorithms[header.text("alg")],
		signed: raw[:strings.LastIndexByte(raw, '.')], signature: signature,
	}
	typ := "dbsc+jwt"
	if kind == DPoP {
		typ, p.Challenge, p.method, p.url = "dpop+jwt", claims.text("nonce"), claims.text("htm"), claims.text("htu")
	}
	_, notDated := strconv.ParseFloat(claims["iat"], 64) // its value does not matter, as the nonce has a time
	var err error
	switch {
	case !okHeader || !okClaims || !okSignature || header.has("crit"):
		return nil, errProofForm
	case header.text("typ") != typ:
		return nil, errors.New("its typ is not " + typ)
	case p.algorithm == nil:
		return nil, errAlgorithm
	case kind == DPoP && (claims.text("jti") == "" || notDated != nil):
		return nil, errDPoP
	case kind != DBSC:
		p.Key, err = parseJWK(header["jwk"])
	}
	return p, err
}

func decodeObject(part string) (object, bool) {
	text, ok := decodeString(part)
	o, valid := members(text)
	return o, ok && valid
}

// CheckKey returns an error if a proof for a refresh cannot be by the session's key. It checks no signature.
func (p *Proof) CheckKey(stored DeviceKey) error {
	if len(stored) == 0 || p.kind == DPoP && !bytes.Equal(p.Key.thumbprint(), stored) {
		return errOtherKey
	}
	return nil
}

// Verify returns an error unless the session's key has signed the proof. A registration is signed by its own key.
func (p *Proof) Verify(stored DeviceKey) error {
	signer := p.Key
	if p.kind == DBSC {
		signer = stored
	}
	if p.kind != Registration {
		if err := p.CheckKey(stored); err != nil {
			return err
		}
	}
	if p.algorithm.Verify(p.signed, []byte(p.signature), signer.public()) != nil { // it refuses a key of another type
		return errSignature
	}
	return nil
}

// CheckRequest returns an error if a DPoP proof is for another request.
func (p *Proof) CheckRequest(method, address string) error {
	switch want := normalURL(address); {
	case p.kind != DPoP:
	case p.method != method || method == "":
		return fmt.Errorf("its htm is not %.16q", method)
	case normalURL(p.url) != want || want == "":
		return fmt.Errorf("its htu is not %.256q", want)
	}
	return nil
}

// normalURL returns an absolute URL in the form for comparing it (RFC 9449, 4.3), and "" for other text.
func normalURL(text string) string {
	u, err := url.Parse(text)
	if err != nil || u.Host == "" || u.User != nil {
		return ""
	}
	host := strings.TrimSuffix(strings.ToLower(u.Host), map[string]string{"http": ":80", "https": ":443"}[u.Scheme])
	return u.Scheme + "://" + host + cmp.Or(u.EscapedPath(), "/")
}
