package node

import (
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/keyquorum/keyquorum/fsm"
)

const (
	// apiTokenNotice is the earliest that a warning comes before an API token expires.
	apiTokenNotice = 14 * 24 * time.Hour
	// shortLived is the lifetime up to which an API token counts as replaced by a later one with the same name.
	shortLived = 25 * time.Hour
	// maxExpiryWarnings limits the warnings about certificates, and those about API tokens.
	maxExpiryWarnings = 10
)

// validAPITokens returns the API tokens that are neither revoked nor expired.
func (n *Node) validAPITokens() []fsm.APIToken {
	now := n.cfg.Wall()
	return slices.DeleteFunc(n.fsm.View().APITokens(), func(t fsm.APIToken) bool {
		return !t.Expires.IsZero() && !now.Before(t.Expires)
	})
}

// expiringSoon returns the tokens that have at most a quarter of their lifetime left, and at most apiTokenNotice, in
// the order of their expiry. It leaves out short-lived tokens that have been replaced: where a program creates them
// regularly, one is always about to expire.
func expiringSoon(valid []fsm.APIToken, now time.Time) (soon []fsm.APIToken) {
	latest := make(map[string]time.Time)
	for _, t := range valid {
		if t.Created.After(latest[t.Name]) {
			latest[t.Name] = t.Created
		}
	}
	for _, t := range valid {
		life := t.Expires.Sub(t.Created)
		replaced := life <= shortLived && latest[t.Name].After(t.Created)
		if !t.Expires.IsZero() && !replaced && t.Expires.Sub(now) <= min(life/4, apiTokenNotice) {
			soon = append(soon, t)
		}
	}
	slices.SortStableFunc(soon, func(a, b fsm.APIToken) int { return a.Expires.Compare(b.Expires) })
	return soon
}

func (n *Node) apiTokenWarnings() (warnings []string) {
	for _, t := range expiringSoon(n.validAPITokens(), n.cfg.Wall()) {
		name := t.ID
		if t.Name != "" {
			name = fmt.Sprintf("%q (%s)", t.Name, t.ID)
		}
		warnings = append(warnings, fmt.Sprintf(
			`API token %s expires at %s: replace it with "keyquorum api-token create", then revoke it`,
			name, t.Expires.UTC().Format(time.RFC3339)))
	}
	return warnings
}

func (n *Node) certificateWarnings() []string {
	if n.cfg.Certs == nil {
		return nil
	}
	return n.cfg.Certs.Warnings()
}

func (n *Node) certificateExpired() error {
	if n.cfg.Certs == nil {
		return nil
	}
	return n.cfg.Certs.Expired()
}

// abridged replaces the warnings beyond maxExpiryWarnings with their number.
func abridged(warnings []string, what string) []string {
	if more := len(warnings) - maxExpiryWarnings; more > 1 {
		return append(warnings[:maxExpiryWarnings], fmt.Sprintf("%d more %s expire soon", more, what))
	}
	return warnings
}

// nextAPITokenExpiry returns the Unix time at which the next API token expires; +Inf if none does.
func (n *Node) nextAPITokenExpiry() float64 {
	next := math.Inf(1)
	for _, t := range n.validAPITokens() {
		if !t.Expires.IsZero() {
			next = min(next, float64(t.Expires.Unix()))
		}
	}
	return next
}

// nextCertificateExpiry returns the Unix time at which the node's certificate or a CA expires; +Inf without TLS.
func (n *Node) nextCertificateExpiry() float64 {
	if n.cfg.Certs == nil {
		return math.Inf(1)
	}
	at, _ := n.cfg.Certs.Expiry()
	return float64(at.Unix())
}
