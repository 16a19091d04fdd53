package leases

import (
	"fmt"
	"math/bits"
)

// Rule is the name of one rule of the protocol, or of several, as a bit mask. docs/PROTOCOL.md has a table of them.
type Rule uint64

// The rules of the caller, of the node, and of the leader.
const (
	LeaseFromQuestion Rule = 1 << iota
	SleepCounts
	DropBeforeLease
	DropBeforeSeen
	ClockAfterCall
	LeaseBeforeVerdict
	EndedRemembered
	OldVerdictsRefused
	NeverBack
	NewID
	LeaseBeforeGoodbye
	NewClusterBeginsAnew
	VerdictsOfOneCluster
	VerdictsOfThisID
	OthersDropped

	LeaseWithinAge
	AgeBeforeState
	StateBeforeNames
	EverythingIfUnknown
	NotedWithState
	CallersHold
	OldestLeaseHolds
	LeaseAndQuarter
	HeldLessAFifth
	DoneNotApplied
	EarlierRunHolds
	MarkedWhileLent
	GoodbyeAfterLeases
	NotedBeforeLook
	UnknownIsAny
	LostIsNew

	LeaderToo
	EarlierEntriesCount
	ReportCoversEntry
	UnknownKeyIsAnyUser
	allRules = iota
)

var names = [allRules]string{
	"lease-from-question", "sleep-counts", "drop-before-lease", "drop-before-seen", "clock-after-call", "lease-before-verdict",
	"ended-remembered", "old-verdicts-refused", "never-back", "new-id", "lease-before-goodbye",
	"new-cluster-begins-anew", "verdicts-of-one-cluster", "verdicts-of-this-id", "others-dropped",
	"lease-within-age", "age-before-state", "state-before-names", "everything-if-unknown", "noted-with-state", "callers-hold",
	"oldest-lease-holds", "lease-and-quarter", "held-less-a-fifth", "done-not-applied", "earlier-run-holds", "marked-while-lent", "goodbye-after-leases",
	"noted-before-look", "unknown-is-any", "lost-is-new",
	"leader-too", "earlier-entries-count", "report-covers-entry", "unknown-key-is-any-user",
}

// Rules returns every rule.
func Rules() []Rule {
	all := make([]Rule, allRules)
	for i := range all {
		all[i] = 1 << i
	}
	return all
}

// String returns the name of a single rule.
func (r Rule) String() string {
	if bits.OnesCount64(uint64(r)) != 1 || r >= 1<<allRules {
		return fmt.Sprintf("rules %b", uint64(r))
	}
	return names[bits.TrailingZeros64(uint64(r))]
}
