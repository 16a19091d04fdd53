// Package identity identifies callers and members by a name and roles, which a certificate or an API token proves.
//
// A certificate names its holder by URIs in its subject alternative name (RFC 5280, 4.2.1.6), one for each role:
//
//	keyquorum://ROLE/NAME
//
// Any CA can issue such certificates. Roles alone decide who may do what, so the CA must choose these URIs itself, and not copy them
// from a request.
package identity

import (
	"crypto/x509"
	"encoding/asn1"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
)

// Role is a set of permissions.
type Role string

const (
	// Verifier may verify tokens.
	Verifier Role = "verifier"
	// Issuer may issue tokens, and do what a Refresher may.
	Issuer Role = "issuer"
	// Refresher may exchange refresh tokens, but cannot begin a session.
	Refresher Role = "refresher"
	// Revoker may revoke users' sessions, and rotate their keys.
	Revoker Role = "revoker"
	// Viewer may see one user's sessions.
	Viewer Role = "viewer"
	// Operator may see and change the cluster, and do what a Revoker and a Viewer may.
	Operator Role = "operator"
	// Auditor may read the audit records.
	Auditor Role = "auditor"
	// Node is a member of the cluster.
	Node Role = "node"
)

// ParseRole returns the role with a name, which is in lower case.
func ParseRole(name string) (Role, error) {
	switch r := Role(name); r {
	case Verifier, Issuer, Refresher, Revoker, Viewer, Operator, Auditor, Node:
		return r, nil
	}
	return "", fmt.Errorf(
		"unknown role %q: there are verifier, issuer, refresher, revoker, viewer, operator, auditor and node", name)
}

// ErrNoIdentity means that a certificate lacks a keyquorum:// URI, or has one that is not valid.
var ErrNoIdentity = errors.New("the certificate has no valid identity")

// Identity is the holder of a certificate.
type Identity struct {
	Name string
	// Roles are one or more, in alphabetical order.
	Roles []Role
}

// Has reports whether the holder has a role.
func (i Identity) Has(r Role) bool { return slices.Contains(i.Roles, r) }

// String returns the name and the roles, for messages.
func (i Identity) String() string { return fmt.Sprintf("%q %s", i.Name, i.Roles) }

const scheme = "keyquorum"

// URI returns the URI of a role and a name, for a certificate.
func URI(role Role, name string) *url.URL {
	return &url.URL{Scheme: scheme, Host: string(role), Path: "/" + name, RawPath: "/" + url.PathEscape(name)}
}

// OfCertificate returns the holder of a certificate, which has to be verified already. URIs of other schemes are ignored. Errors wrap
// ErrNoIdentity.
func OfCertificate(cert *x509.Certificate) (Identity, error) {
	uris, err := urisOf(cert)
	if err != nil {
		return Identity{}, fmt.Errorf("%w: %w", ErrNoIdentity, err)
	}
	var id Identity
	for _, text := range uris {
		if s, _, _ := strings.Cut(text, ":"); !strings.EqualFold(s, scheme) {
			continue
		}
		role, name, err := parseURI(text)
		if err != nil {
			return Identity{}, fmt.Errorf("%w: %q: %w", ErrNoIdentity, text, err)
		}
		if len(id.Roles) > 0 && name != id.Name {
			return Identity{}, fmt.Errorf("%w: it has two names, %q and %q", ErrNoIdentity, id.Name, name)
		}
		id.Name, id.Roles = name, append(id.Roles, role)
	}
	if len(id.Roles) == 0 {
		return Identity{}, fmt.Errorf("%w: it has no URI of the form keyquorum://ROLE/NAME", ErrNoIdentity)
	}
	slices.Sort(id.Roles)
	id.Roles = slices.Compact(id.Roles)
	return id, nil
}

// parseURI reads a URI of this package's scheme. There is one spelling for each role and name, so that a CA that checks the text of
// URIs cannot be deceived.
func parseURI(text string) (Role, string, error) {
	host, path, _ := strings.Cut(strings.TrimPrefix(text, scheme+"://"), "/")
	name, err := url.PathUnescape(path)
	if err != nil {
		return "", "", err
	}
	role, err := ParseRole(host)
	if err != nil {
		return "", "", err
	}
	if err := CheckName(name); err != nil {
		return "", "", fmt.Errorf("the name %w", err)
	}
	if want := URI(role, name).String(); text != want {
		return "", "", fmt.Errorf("it must be written as %s", want)
	}
	return role, name, nil
}

// urisOf returns the URIs of a certificate exactly as they are written. cert.URIs would hide some differences, such as
// capital letters.
func urisOf(cert *x509.Certificate) (uris []string, err error) {
	for _, e := range cert.Extensions {
		if !e.Id.Equal(asn1.ObjectIdentifier{2, 5, 29, 17}) { // the subject alternative name
			continue
		}
		var names []asn1.RawValue
		if _, err := asn1.Unmarshal(e.Value, &names); err != nil {
			return nil, err
		}
		for _, n := range names {
			if n.Class != asn1.ClassContextSpecific || n.Tag != 6 { // not a URI
				continue
			}
			if n.IsCompound { // crypto/x509 ignores such a URI, also where a CA's name constraints forbid it
				return nil, errors.New("a URI in it is encoded in parts")
			}
			uris = append(uris, string(n.Bytes))
		}
	}
	return uris, nil
}
