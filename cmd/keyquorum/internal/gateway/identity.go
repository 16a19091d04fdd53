package gateway

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/gateway/rules"
)

// identify adds the headers that describe a user. A *rules.Denial means that the user does not satisfy a rule.
func identify(identity http.Header, v *client.Verified, d *rules.Decision) error {
	if v == nil {
		return nil
	}
	names := []string{encodedText(v.User), encodedText(v.Session)}
	identity[rules.UserHeader], identity[rules.SessionHeader] = names[:1:1], names[1:]
	if v.InGrace {
		identity.Set(rules.GraceHeader, "true")
	}
	if !d.NeedsClaims() {
		return nil
	}
	var claims map[string]any
	if err := v.AllClaims(&claims); err != nil {
		return err
	}
	values, err := d.Check(claims)
	for name, value := range values {
		identity.Set(name, encoded(value))
	}
	return err
}

// forged returns the identity header that a request has with a wrong value, under any spelling; empty if it has none.
// The right value is allowed, as another gateway may have set it. names is sorted.
func forged(names []string, request, identity http.Header) (first string) {
	const prefix = "X-Auth-"
	for name, values := range request {
		if len(name) < len(prefix) || !isRead(name[:len(prefix)], prefix) {
			continue
		}
		known := readAs(name)
		isWrong := func(value string) bool { return value != identity.Get(known) }
		if _, found := slices.BinarySearch(names, known); found && slices.ContainsFunc(values, isWrong) {
			first = min(known, cmp.Or(first, known))
		}
	}
	return first
}

// readAs returns the only canonical name of letters, digits and dashes for which isRead is true.
func readAs(name string) string {
	known := []byte(name)
	for i, c := range known {
		if known[i] = c | 0x20; !isLowerOrDigit(known[i]) {
			known[i] = '-'
		}
	}
	return http.CanonicalHeaderKey(string(known))
}

func isLowerOrDigit(c byte) bool { return 'a' <= c && c <= 'z' || '0' <= c && c <= '9' }

// isRead reports whether an application can take the header name for known: many read X_Auth_User or X.Auth.User as
// X-Auth-User, and not every proxy can remove them all.
func isRead(name, known string) bool {
	if len(name) != len(known) {
		return false
	}
	for i := range len(name) {
		a, b := name[i]|0x20, known[i]|0x20
		if a != b && (known[i] != '-' || isLowerOrDigit(a)) {
			return false
		}
	}
	return true
}

// encoded returns a claim as a header value: a string as it is, anything else as JSON. % and all bytes other than
// visible ASCII are percent-encoded, as proxies and applications disagree on them.
func encoded(claim any) string {
	text, ok := claim.(string)
	if !ok {
		asJSON, _ := json.Marshal(claim) // it was decoded from JSON
		text = string(asJSON)
	}
	return encodedText(text)
}

func encodedText(text string) string {
	isSpecial := func(c byte) bool { return c <= ' ' || c > '~' || c == '%' }
	if !slices.ContainsFunc([]byte(text), isSpecial) {
		return text
	}
	var b strings.Builder
	for _, c := range []byte(text) {
		if isSpecial(c) {
			fmt.Fprintf(&b, "%%%02X", c)
		} else {
			b.WriteByte(c)
		}
	}
	return b.String()
}
