// Package rules reads the gateway's rule files and decides what a request needs. It does not use the network.
//
// Proxies and applications disagree on what a path means. So a rule that restricts applies if any reading of the path
// may match, and a page is open only if every reading certainly matches. docs/guides/gateway-rules.md is for users.
package rules

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// The identity headers that need no rule.
const (
	UserHeader    = "X-Auth-User"
	SessionHeader = "X-Auth-Session"
)

// Access says whether a page needs a token.
type Access string

// The values of a rule's key "access".
const (
	Required Access = "required"
	Optional Access = "optional" // a request without a valid token is a guest's
	Public   Access = "public"   // every request is a guest's
)

// IsOpen reports whether guests have access.
func (a Access) IsOpen() bool { return a == Optional || a == Public }

// Realm is the audience that a token must be for, and the name of the cookie that can carry it.
type Realm struct {
	Audience string `json:"audience,omitempty"`
	Cookie   string `json:"cookie,omitempty"`
}

// Or returns r with its empty fields taken from fallback.
func (r Realm) Or(fallback Realm) Realm {
	return Realm{cmp.Or(r.Audience, fallback.Audience), cmp.Or(r.Cookie, fallback.Cookie)}
}

// Rule says what requests for some pages need, and what the application learns about the user.
type Rule struct {
	// Name locates the rule, as in "rules.yaml:7: rule 3".
	Name string `json:"name"`
	// Host, Path and Methods select requests. Each selects all if it is empty.
	Host    string   `json:"host,omitempty"`
	Path    string   `json:"path,omitempty"`
	Methods []string `json:"methods,omitempty"`
	// Exact excludes the pages below Path.
	Exact bool `json:"exact,omitempty"`
	// Access is empty if the rule only sets a realm or headers. Open rules for some of its pages then stay open.
	Access Access `json:"access,omitempty"`
	Realm
	Claims Conditions `json:"claims,omitempty"`
	// Headers maps canonical header names to claims.
	Headers map[string]string `json:"headers,omitempty"`

	file    string
	pattern pattern
}

// compareScope is positive if a is more specific than b.
func compareScope(a, b *Rule) int { return slices.Compare(a.specificity(), b.specificity()) }

func (r *Rule) specificity() []int {
	exact, path := 0, r.pattern.segments
	if r.Exact {
		exact = 1
	}
	return []int{len(path), path.literals(), exact, min(1, len(r.Host)), min(1, len(r.Methods))}
}

// conflict returns an error if two rules share requests and neither takes precedence where one has to.
func (r *Rule) conflict(o *Rule) error {
	sharesMethod := len(r.Methods) == 0 || slices.ContainsFunc(r.Methods, o.hasMethod)
	if r.Host != o.Host || !sharesMethod || !r.pattern.segments.overlaps(o.pattern.segments) ||
		compareScope(r, o) != 0 {
		return nil
	}
	if r.file == o.file && slices.Equal(r.Methods, o.Methods) &&
		slices.EqualFunc(r.pattern.segments, o.pattern.segments, strings.EqualFold) {
		return fmt.Errorf("%s: there is another rule for the same host and path (%s): merge them", r.Name, o.Name)
	}
	differs := r.Or(o.Realm) != o.Or(r.Realm)
	for name, claim := range r.Headers {
		differs = differs || cmp.Or(o.Headers[name], claim) != claim
	}
	if differs {
		return fmt.Errorf("%s: %s has another audience, cookie or header for the same pages: keep one", r.Name, o.Name)
	}
	return nil
}

// Set has the rules of all files. It does not change.
type Set struct {
	// Rules has the most specific rules first.
	Rules []*Rule
	// Headers has the names of all identity headers.
	Headers []string
	// Warnings describe valid rules that may not mean what their authors expect.
	Warnings []string
}

// Parse returns the rules of all files, or an error with a line for each fault.
func Parse(files ...File) (*Set, error) {
	var p parser
	for _, file := range files {
		p.file(file)
	}
	if len(p.faults) > 0 {
		return nil, errors.Join(p.faults...)
	}
	headers := map[string]string{UserHeader: "sub", SessionHeader: "sid"}
	for i, r := range p.rules {
		maps.Copy(headers, r.Headers)
		for _, earlier := range p.rules[:i] {
			if err := r.conflict(earlier); err != nil {
				return nil, err
			}
		}
		p.warnIfOverruled(r)
	}
	slices.SortStableFunc(p.rules, func(a, b *Rule) int { return compareScope(b, a) })
	return &Set{Rules: p.rules, Headers: slices.Sorted(maps.Keys(headers)), Warnings: p.warnings}, nil
}

func (p *parser) warnIfOverruled(r *Rule) {
	for _, o := range p.rules {
		if r.Access.IsOpen() && r.yieldsTo(o) && o.hasHost(r.Host) && len(o.Methods) == 0 &&
			o.pattern.contains(&r.pattern) {
			p.warn(r.Name, "opens nothing, because "+o.Name+" restricts the same pages")
		}
	}
}
