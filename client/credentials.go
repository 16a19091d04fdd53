package client

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"net/http"
	"slices"
	"strings"
)

// maxCredentials limits the verifications for one request.
const maxCredentials = 8

// credential is a token in a request.
type credential struct {
	token              string
	inHeader, inCookie bool
	// user and err are the result of Verify.
	user *Verified
	err  error
}

// credentials are the different tokens of a request, those from headers first.
type credentials []credential

// credentialsOf returns the tokens to verify, at least one. A value that does not look like a Keyquorum token counts
// only if there is nothing better, and is then left to Verify: nodes decide what a token is.
func credentialsOf(r *http.Request, cookieName string) (credentials, error) {
	var all credentials
	var unknown credential
	bearers, err := bearerTokens(r.Header["Authorization"])
	for _, token := range bearers {
		if hasTokenHeader(token) {
			all = all.with(credential{token: token, inHeader: true})
		} else {
			unknown = credential{token: token, inHeader: true}
		}
	}
	for _, token := range appendCookies(make([]string, 0, 2), r, cookieName) {
		if hasTokenHeader(token) {
			all = all.with(credential{token: token, inCookie: true})
		} else if unknown.token == "" && wellFormed(token) {
			unknown = credential{token: token, inCookie: true}
		}
	}
	switch {
	case len(all) > maxCredentials:
		return nil, errTooMany
	case len(all) > 0:
		return all, nil
	case unknown.token != "" && err == nil:
		return credentials{unknown}, nil
	}
	return nil, cmp.Or(err, errNoToken)
}

// with adds a token that is not in the list yet. The list stops growing once it exceeds maxCredentials.
func (all credentials) with(next credential) credentials {
	if i := slices.IndexFunc(all, func(c credential) bool { return c.token == next.token }); i >= 0 {
		all[i].inCookie = next.inCookie
	} else if len(all) <= maxCredentials {
		return append(all, next)
	}
	return all
}

// hasTokenHeader reports whether s begins with the JWT header that clusters write.
func hasTokenHeader(s string) bool {
	const start, keyIDLen, end = `{"alg":"HS256","kid":"`, 22, `","typ":"JWT"}`
	var header [len(start) + keyIDLen + len(end)]byte
	text, _, _ := strings.Cut(s, ".")
	if len(text) != base64.RawURLEncoding.EncodedLen(len(header)) {
		return false
	}
	_, err := base64.RawURLEncoding.Decode(header[:], []byte(text))
	return err == nil && bytes.HasPrefix(header[:], []byte(start)) && bytes.HasSuffix(header[:], []byte(end))
}

// bearerTokens returns the Bearer tokens of Authorization headers (RFC 6750, 2.1), and skips other schemes. If a header
// is malformed, it returns errMalformed together with the other tokens.
func bearerTokens(headers []string) (tokens []string, err error) {
	for _, header := range headers {
		if scheme, rest := cutScheme(header); !strings.EqualFold(strings.TrimSuffix(scheme, ","), "Bearer") {
			if !isPlaceholder(header) && (rest == "" || !consistsOf(scheme, "!#$%&'*+-.^_`|~")) {
				err = errMalformed
			}
			continue
		}
		for value := range strings.SplitSeq(header, ",") { // browsers and proxies join repeated headers
			switch scheme, token := cutScheme(strings.TrimLeft(value, " ")); {
			case !strings.EqualFold(scheme, "Bearer"):
				err = errMalformed
			case isPlaceholder(token):
			case wellFormed(token), consistsOf(strings.TrimRight(token, "="), "-._~+/"): // the first is only faster
				tokens = append(tokens, token)
			default:
				err = errMalformed
			}
		}
	}
	return tokens, err
}

func cutScheme(header string) (scheme, rest string) {
	scheme, rest, _ = strings.Cut(header, " ")
	return scheme, strings.TrimLeft(rest, " ")
}

// placeholders are what programs send when they format a token that they do not have.
var placeholders = []string{"", `""`, "null", "(null)", "undefined", "none", "nil", "<nil>", "false"}

func isPlaceholder(s string) bool {
	s = strings.TrimSpace(s)
	return slices.ContainsFunc(placeholders, func(p string) bool { return strings.EqualFold(s, p) })
}

// consistsOf reports whether s is not empty and has only ASCII letters, digits and the given marks.
func consistsOf(s, marks string) bool {
	return s != "" && !strings.ContainsFunc(s, func(r rune) bool {
		return (r < '0' || r > '9') && (r < 'A' || r > 'Z') && (r < 'a' || r > 'z') && !strings.ContainsRune(marks, r)
	})
}
