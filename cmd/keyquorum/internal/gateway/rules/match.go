package rules

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// Decision is what the rules require of a request.
type Decision struct {
	Access Access `json:"access"`
	Realm
	// Rules are those that apply. If several set a header, the first wins.
	Rules []*Rule `json:"rules,omitempty"`
}

var (
	errUnreadable = fmt.Errorf("the path does not begin with /, or has more than %d bytes or %d readings",
		maxPath, maxReadings)
	errTwoRealms = errors.New("the audience or the cookie depends on how the URL is read")
)

// Match decides on a request that could be for any of the targets, of which there is at least one. fallback is for
// pages whose rules name no realm. After an error, the request has to be refused.
func (s *Set) Match(fallback Realm, targets ...Target) (Decision, error) {
	if len(s.Rules) == 0 {
		return Decision{Access: Required, Realm: fallback}, nil
	}
	d := Decision{Access: Public}
	for i, target := range targets {
		paths := target.Readings()
		if paths == nil {
			return Decision{}, errUnreadable
		}
		for j, path := range paths {
			target.Path = path
			possible, certain := s.find(target)
			if i == 0 && j == 0 {
				d.Realm = realmOf(certain).Or(fallback)
			}
			if realmOf(possible).Or(fallback) != d.Realm {
				return Decision{}, errTwoRealms
			}
			d.add(accessOf(path, possible, certain), possible)
		}
	}
	return d, nil
}

// add makes the decision at least as strict as that for one reading.
func (d *Decision) add(access Access, rules []*Rule) {
	if d.Access == Public || access == Required {
		d.Access = access
	}
	for _, r := range rules {
		if !slices.Contains(d.Rules, r) {
			d.Rules = append(d.Rules, r)
		}
	}
}

// find returns the rules that may match one reading, and those of them that certainly do.
func (s *Set) find(t Target) (possible, certain []*Rule) {
	method := strings.ToUpper(t.Method)
	for _, r := range s.Rules {
		if r.hasHost(t.Host) && r.hasMethod(method) && r.pattern.mayMatch(t.Path) {
			possible = append(possible, r)
			if r.hasMethod(t.Method) && r.pattern.matches(t.Path) {
				certain = append(certain, r)
			}
		}
	}
	return possible, certain
}

func (r *Rule) hasHost(host string) bool { return r.Host == "" || r.Host == host }

func (r *Rule) hasMethod(method string) bool {
	return len(r.Methods) == 0 || slices.Contains(r.Methods, method)
}

func realmOf(rules []*Rule) (realm Realm) {
	for _, r := range rules {
		realm = realm.Or(r.Realm)
	}
	return realm
}

func accessOf(path string, possible, certain []*Rule) Access {
	i := slices.IndexFunc(certain, func(r *Rule) bool { return r.Access.IsOpen() })
	if i < 0 || climbs(path) || slices.ContainsFunc(possible, certain[i].yieldsTo) {
		return Required
	}
	return certain[i].Access
}

// climbs reports whether a path has a segment like "..". Browsers send none, and servers resolve them in many ways.
func climbs(path string) bool {
	for segment := range strings.SplitSeq(path, "/") {
		if strings.HasPrefix(segment, "..") && strings.Trim(segment, ". \t") == "" {
			return true
		}
	}
	return false
}

// yieldsTo reports whether o closes a page that the open rule r also matches.
func (r *Rule) yieldsTo(o *Rule) bool {
	if o.Access != "" {
		return o.Access == Required
	}
	return compareScope(r, o) <= 0 || !o.pattern.segments.contains(r.pattern.segments)
}
