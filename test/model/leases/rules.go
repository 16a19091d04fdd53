package leases

import (
	"fmt"
	"math/bits"
)

// Rule is the name of one rule of the protocol, or of several, as a bit mask. docs/internals/protocol.md has a table of them.
type Rule uint64

// The rules of the caller, of the node, of the leader, and of grace. In the examples, A leads, B is behind, and the client C has
// cached a token that is revoked.
const (
	// Without it: the response is delayed. C starts a lease that A considers expired.
	LeaseFromQuestion Rule = 1 << iota
	// Without it: C wakes up, and still has its lease.
	SleepCounts
	// Without it: A is done once the old lease has expired. C has the new one, and still the token.
	DropBeforeLease
	// Without it: A is done, and C still has the token.
	DropBeforeSeen
	// Without it: an earlier reading makes an expired lease look valid.
	ClockAfterCall
	// Without it: a verification finds the token. C drops it and takes a new lease, which the verification uses.
	LeaseBeforeVerdict
	// Without it: C learns of the entry from A. It then follows B, which calls the token valid.
	EndedRemembered
	// Without it: A says that any key may have ended. C then follows B, which calls the token valid.
	OldVerdictsRefused
	// Without it: B's response makes C drop everything again, and C then caches B's old verdict.
	NeverBack
	// Without it: C says goodbye to A, and follows it again. The goodbye arrives late, and A forgets the new
	// lease.
	NewID
	// Without it: C uses a lease for which A no longer waits.
	LeaseBeforeGoodbye
	// Without it: C acknowledges a position that the new log has not reached.
	NewClusterBeginsAnew
	// Without it: C uses a lease of the old cluster, for which the new one does not wait.
	VerdictsOfOneCluster
	// Without it: B calls the token valid. A does not know that C has it.
	VerdictsOfThisID
	// Without it: C has moved from B to A, with the token.
	OthersDropped

	// Without it: B is cut off, and the leader stops waiting for it. C still has B's lease.
	LeaseWithinAge
	// Without it: B reads its state, and then applies the entry. The older state now counts as fresh.
	AgeBeforeState
	// Without it: the entry is applied between the two reads, so the response has its position but not the key.
	StateBeforeNames
	// Without it: B gets the entry in a snapshot and names no key, so C keeps the token.
	EverythingIfUnknown
	// Without it: B reads its state, applies the entry, and is done. Then C gets the lease.
	NotedWithState
	// Without it: A is done before C has learned of the entry.
	CallersHold
	// Without it: the response with the key is delayed, and C uses the previous lease.
	OldestLeaseHolds
	// Without it: the lease has expired by A's fast clock, but not by C's slow one.
	LeaseAndQuarter
	// Without it: the request was held longer by A's fast clock than by C's slow one.
	HeldLessAFifth
	// Without it: A is asked about one Revoke, and has applied the next one too. The leader considers both done.
	DoneNotApplied
	// Without it: the restarted node has forgotten its leases, and confirms while C uses one.
	EarlierRunHolds
	// Without it: a node restarts, and does not know that it has to wait.
	MarkedWhileLent
	// Without it: nobody waits for C.
	GoodbyeAfterLeases
	// Without it: the entry is applied between the check and the record, and A is done with it.
	NotedBeforeLook
	// Without it: C has moved from B to A, with the token.
	UnknownIsAny
	// Without it: A has restarted, and does not know that C has the token.
	LostIsNew

	// Without it: C follows the leader, and nobody waits for C.
	LeaderToo
	// Without it: a Revoke times out. Its retry ends no key, and returns while C has the token.
	EarlierEntriesCount
	// Without it: B lists no key of the user, because it lacks the entry or does not support reports.
	ReportCoversEntry
	// Without it: B gets the entry in a snapshot, and its report omits the user.
	UnknownKeyIsAnyUser

	// Without it: C is cut off, and accepts the token on a strict route after the Revoke has returned.
	GraceOnlyWhereChosen
	// Without it: C's lease has expired, and C accepts the token although a node would refuse it.
	GraceAfterFailure
	// Without it: the same happens after an outage has ended.
	GraceEndsWithAnswer
	// Without it: C accepts the token for as long as it is cut off.
	GraceRunsOut
	// Without it: B is cut off, and responds without a lease, as to a client that it has forgotten. That renews the grace.
	GraceNeedsRealLease
	// Without it: C returns its lease, and the Revoke returns at once. The grace lasts for the rest of the lease too.
	GraceFromLeaseEnd
	// Without it: C's grace has run out. The response that names the key renews it first.
	DropBeforeGrace
	// Without it: a verification finds the token. C drops it and takes a new lease, whose grace the verification uses.
	GraceBeforeVerdict
	// Without it: C learns of the entry from a first response, which has no lease, and keeps the token.
	GraceDropsReported
	// Without it: C refuses the token, and accepts it again when an outage begins.
	GraceRefusalDrops
	// Without it: a user logs out at C during an outage, and C goes on accepting the token.
	GraceLogoutEnds
	// Without it: C only drops the token at that logout, and caches another verdict on it.
	GraceLogoutRemembered
	// Without it: A does not know that C has the token.
	GraceIssuedIsVerified
	// Without it no promise is broken, but C has nothing to accept if an outage begins just after it has moved.
	GraceKeepsVerdicts

	// Without it: A does not know that C has the token, so the Revoke returns under A's lease, and C does not hear of it.
	GraceInterimAfterLease
	// Without it: the same happens under the next lease.
	GraceInterimEndsWithLease
	// Without it: a response without a lease names the key, and C goes on accepting the token.
	GraceInterimDropsReported

	// Without it: C drops the token while its early refresh is under way, and then caches the new one.
	GraceHeirNeedsVerdict
	// Without it: C moves from B to A during an early refresh. A does not know that C has the new token.
	GraceHeirSameID
	// Without it: A knows only that C has a token of the other key.
	GraceHeirSameKey

	// Without it: C is idle, misses a logout, and accepts the token when an outage begins.
	GraceKeepsLease
	// Without it: a user logs in at C, and has no grace until the next request.
	GraceCachesNewTokens
	// Without it: B lacks the refresh, and its verdict on the new token ends with the old token.
	GraceCoversWholeLife
	// Without it: the token of a user who has just made a request expires early in the outage.
	GraceRefreshesEarly
	// Without it: a grace that is long for the tokens multiplies the writes.
	GraceRefreshesLate
	// Without it: the outage begins just after an early refresh, which has replaced a cached token with an unknown one.
	GraceInherits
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
	"grace-only-where-chosen", "grace-after-failure", "grace-ends-with-answer", "grace-runs-out", "grace-needs-real-lease",
	"grace-from-lease-end", "drop-before-grace", "grace-before-verdict", "grace-drops-reported", "grace-refusal-drops",
	"grace-logout-ends", "grace-logout-remembered", "grace-issued-is-verified", "grace-keeps-verdicts",
	"grace-interim-after-lease", "grace-interim-ends-with-lease", "grace-interim-drops-reported",
	"grace-heir-needs-verdict", "grace-heir-same-id", "grace-heir-same-key",
	"grace-keeps-lease", "grace-caches-new-tokens", "grace-covers-whole-life", "grace-refreshes-early", "grace-refreshes-late",
	"grace-inherits",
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
