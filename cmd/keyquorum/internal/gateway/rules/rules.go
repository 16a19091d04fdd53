// Package rules reads the gateway's rule files and decides what a request needs. It does not use the network.
//
// Proxies and applications disagree on what a path means. So a rule that restricts applies if any reading of the path
// may match, and a page is open only if every reading certainly matches. docs/guides/gateway-rules.md is for users.
package rules

import (
	"cmp"
	"errors"
	"maps"
	"slices"
)

// The identity headers that need no rule.
const (
	UserHeader    = "X-Auth-User"
	SessionHeader = "X-Auth-Session"
	// GraceHeader is "true" if the token was accepted in grace. Without --grace, a rule may use the name for a claim.
	GraceHeader = "X-Auth-Grace"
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
	// Access is empty if the rule only sets a realm, headers or grace. Open rules for some of its pages then stay open.
	Access Access `json:"access,omitempty"`
	Realm
	Claims Conditions `json:"claims,omitempty"`
	Demand
	// Headers maps canonical header names to claims.
	Headers map[string]string `json:"headers,omitempty"`
	Grace   Grace             `json:"grace,omitempty"`

	file    string
	number  int // its position in all files together
	pattern pattern
}

// compareScope is positive if a is more specific than b.
func compareScope(a, b *Rule) int {
	x, y := a.specificity(), b.specificity()
	return slices.Compare(x[:], y[:])
}

// comparePrecedence sorts the most specific rules first, and equal ones as in the files.
func comparePrecedence(a, b *Rule) int { return cmp.Or(compareScope(b, a), a.number-b.number) }

func (r *Rule) specificity() [5]int {
	exact, path := 0, r.pattern.segments
	if r.Exact {
		exact = 1
	}
	return [5]int{len(path), path.literals(), exact, min(1, len(r.Host)), min(1, len(r.Methods))}
}

// Set has the rules of all files. It does not change.
type Set struct {
	// Rules has the most specific rules first.
	Rules []*Rule
	// Headers has the names of all identity headers.
	Headers []string
	// Warnings describe valid rules that may not mean what their authors expect.
	Warnings []string

	index     index
	audiences map[string]bool
}

// HasAudience reports whether a rule names an audience.
func (s *Set) HasAudience(name string) bool { return s.audiences[name] }

// Parse returns the rules of all files, or an error with a line for each fault.
func Parse(files ...File) (*Set, error) {
	var p parser
	for _, file := range files {
		p.file(file)
	}
	if len(p.faults) > 0 {
		return nil, errors.Join(p.faults...)
	}
	if err := checkConflicts(p.rules); err != nil {
		return nil, err
	}
	headers, all := map[string]string{UserHeader: "sub", SessionHeader: "sid", GraceHeader: ""}, newIndex(p.rules)
	audiences := make(map[string]bool)
	for _, r := range p.rules {
		maps.Copy(headers, r.Headers)
		if r.Audience != "" {
			audiences[r.Audience] = true
		}
		if r.Access.IsOpen() || r.Grace != "" && r.Grace != GraceNever || r.Recent > 0 {
			p.warnIfOverruled(r, all.candidates(r.Host, r.Path))
		}
	}
	slices.SortFunc(p.rules, comparePrecedence)
	return &Set{
		Rules: p.rules, Headers: slices.Sorted(maps.Keys(headers)), Warnings: p.warnings, index: all, audiences: audiences,
	}, nil
}

// warnIfOverruled warns if another rule is stricter than r for all of its requests.
func (p *parser) warnIfOverruled(r *Rule, others []*Rule) {
	slices.SortFunc(others, func(a, b *Rule) int { return a.number - b.number })
	for _, o := range others {
		if len(o.Methods) > 0 || !o.pattern.contains(&r.pattern) {
			continue
		}
		if r.Access.IsOpen() && r.yieldsTo(o) {
			p.warn(r.Name, "opens nothing, because "+o.Name+" restricts the same pages")
		}
		if r.Grace != "" && o.Grace != "" && o.Grace.isStricterThan(r.Grace) {
			p.warn(r.Name, "grace: "+string(r.Grace)+" has no effect, because "+o.Name+" has a stricter value for the same pages")
		}
		if o.Recent > 0 && o.Recent < r.Recent {
			p.warn(r.Name, "recent: has no effect, because "+o.Name+" has a shorter time for the same pages")
		}
	}
}
