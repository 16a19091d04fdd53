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
	Grace Grace `json:"grace,omitempty"`
	Demand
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
	d := Decision{Access: Public, Grace: GraceAll}
	var all []reading
	var previous Target
	for i, target := range targets {
		if all = s.read(target, previous, all); len(all) == 0 {
			return Decision{}, errUnreadable
		}
		previous = target
		upper := strings.ToUpper(target.Method)
		for j, g := range all {
			possible := withMethod(g.possible, upper)
			certain := withMethod(withMethod(g.certain, upper), target.Method)
			if i == 0 && j == 0 {
				d.Realm = realmOf(certain).Or(fallback)
			}
			if realmOf(possible).Or(fallback) != d.Realm {
				return Decision{}, errTwoRealms
			}
			d.add(accessOf(g.climbs, possible, certain), possible)
			d.Grace = strictest(d.Grace, graceOf(g.climbs, possible, certain))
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
			d.Demand = d.and(r.Demand)
		}
	}
}

// reading is one way to read a path.
type reading struct {
	path   string
	climbs bool
	// possible has the rules that may match it with some method, and certain those of them that certainly do.
	possible, certain []*Rule
}

// read returns a target's readings. It reuses all, those of the previous target: most differ only in the method.
func (s *Set) read(t, previous Target, all []reading) []reading {
	if all == nil || t.Path != previous.Path {
		all = nil
		for _, path := range readings(t.Path) {
			all = append(all, reading{path: path, climbs: climbs(path)})
		}
	} else if t.Host == previous.Host {
		return all
	}
	for i := range all {
		all[i].find(s.index, t.Host)
	}
	return all
}

// find sets the reading's rules to those for a host.
func (g *reading) find(rules index, host string) {
	g.possible = only(rules.candidates(host, g.path), func(r *Rule) bool { return r.pattern.mayMatch(g.path) })
	g.certain = only(g.possible, func(r *Rule) bool { return r.pattern.matches(g.path) })
}

func withMethod(rules []*Rule, method string) []*Rule {
	return only(rules, func(r *Rule) bool { return r.hasMethod(method) })
}

// only returns the rules that pass a test. It does not change the list, and copies it only if one fails.
func only(rules []*Rule, passes func(*Rule) bool) []*Rule {
	fails := func(r *Rule) bool { return !passes(r) }
	if !slices.ContainsFunc(rules, fails) {
		return rules
	}
	return slices.DeleteFunc(slices.Clone(rules), fails)
}

func (r *Rule) hasMethod(method string) bool {
	return len(r.Methods) == 0 || slices.Contains(r.Methods, method)
}

func realmOf(rules []*Rule) (realm Realm) {
	for _, r := range rules {
		realm = realm.Or(r.Realm)
	}
	return realm
}

func accessOf(climbs bool, possible, certain []*Rule) Access {
	i := slices.IndexFunc(certain, func(r *Rule) bool { return r.Access.IsOpen() })
	if i < 0 || climbs || slices.ContainsFunc(possible, certain[i].yieldsTo) {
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
