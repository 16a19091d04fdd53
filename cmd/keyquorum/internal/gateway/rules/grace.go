package rules

import "slices"

// Grace says which requests may be served in grace. Empty means that no rule says so, and is like GraceReads.
type Grace string

// The values of a rule's key "grace".
const (
	GraceNever Grace = "never"
	GraceReads Grace = "reads"
	GraceAll   Grace = "all"
)

// strictestFirst orders the values of Grace.
var strictestFirst = []Grace{GraceNever, GraceReads, "", GraceAll}

func (g Grace) isStricterThan(other Grace) bool {
	return slices.Index(strictestFirst, g) < slices.Index(strictestFirst, other)
}

func strictest(a, b Grace) Grace {
	if a.isStricterThan(b) {
		return a
	}
	return b
}

// graceOf returns the grace for one reading. As with access, a rule that may match can restrict it, and only one that
// certainly matches can extend it.
func graceOf(climbs bool, possible, certain []*Rule) (grace Grace) {
	if !climbs && slices.ContainsFunc(certain, func(r *Rule) bool { return r.Grace == GraceAll }) {
		grace = GraceAll
	}
	for _, r := range possible {
		if r.Grace != "" {
			grace = strictest(grace, r.Grace)
		}
	}
	return grace
}
