package model

// Rule is the name of one rule of the protocol. docs/internals/protocol.md states each rule, and the comments
// below show what fails without it. In them, A leads first, B may be elected next, and C is behind.
type Rule string

// The rules of a freshness round.
const (
	// Without it: C gets the position of a tick from before a revocation, and counts as fresh without it.
	TickAfterRequest Rule = "tick-after-request"
	// Without it: a deposed leader returns the position of a tick that is never committed. B has another entry
	// there, and counts as fresh.
	AnswerAfterCommit Rule = "answer-after-commit"
	// Without it: A has not yet applied the removal of C, and answers C. B applied it earlier, so B stops waiting
	// for C too early.
	AnswerAfterApplied Rule = "answer-after-leader-applied"
	// Without it: C is removed, still receives log entries, and stays fresh for longer than it is waited for.
	AskerIsMember Rule = "asker-is-member"
	// Without it: B asks before it is a member. The tick is followed by a revocation, which does not wait for B,
	// and then B is added. The leader now sees a member and answers; B is fresh without the revocation.
	MemberAsOfTick Rule = "member-as-of-tick"
	// Without it: C is fresh as soon as the answer arrives, although it has not applied the revocation before the
	// tick.
	PositionApplied Rule = "position-applied"
	// Without it: a revocation completes while the answer is on its way. C notes the time afterwards, and claims
	// to be fresh through it.
	NotedBeforeRequest Rule = "noted-before-request"
	// Without it: a token is issued while B's round is under way. That round proves nothing about the token's key,
	// and B calls the token invalid.
	JoinLaterRounds Rule = "join-later-rounds"
	// Without it: B is elected and revokes. A still believes that it leads, and tells C that C is up to date.
	TickNotBelief Rule = "tick-not-belief"
	// Without it: C receives heartbeats but applies no entries, and counts as fresh.
	TickNotContact Rule = "tick-not-contact"
	// Without it: Raft hands over a revocation and a tick together, and C is fresh before it has applied either.
	StateNotRaft Rule = "state-not-raft"
)

// The rules of a verification and of the state that it reads.
const (
	// Without it: C stores "fresh" as a flag, loses its connections, and accepts a revoked token later.
	AgeEachTime Rule = "age-each-time"
	// Without it: C is paused, the revocation completes, and C wakes up believing that it is still fresh.
	AgeCountsPauses Rule = "age-counts-pauses"
	// Without it: a time read earlier, for a batch for example, makes an expired proof look valid.
	ClockAfterRequest Rule = "clock-after-request"
	// Without it: C reads the key, then catches up and becomes fresh, and accepts the token with the key that it
	// read before.
	StateAfterFreshness Rule = "state-after-freshness"
	// Without it: a snapshot replaces the state during a verification. The new state is fresh, but the key comes
	// from the old one.
	FreshnessOfObject Rule = "freshness-of-object"
	// Without it: B finds no key, then applies the entry that creates it, then reads the new revision, and
	// concludes that the key never existed.
	RevisionBeforeKey Rule = "revision-before-key"
	// Without it: B has the new revision but not yet the key, and concludes that the key never existed.
	KeyPublishedFirst Rule = "key-published-first"
	// Without it: B has confirmed a revocation, restarts from a state before it, and accepts the token.
	RestartDropsFreshness Rule = "restart-drops-freshness"
	// Without it: B has confirmed a revocation, restores a snapshot from before it, and accepts the token.
	RestoreDropsFreshness Rule = "restore-drops-freshness"
	// Without it: B reaches the tick, an old snapshot replaces its state, and the round then declares the older
	// state fresh.
	RestoreDropsRounds Rule = "restore-drops-rounds"
	// Without it: B runs a round to find a new token's key. An old snapshot removes the key again before B looks,
	// and B calls the token invalid. Raft's own safety also needs this rule.
	OldSnapshotsRefused Rule = "old-snapshots-refused"
	// Without it: a token is issued and shown to B, which has not applied its key yet and calls it invalid.
	FutureTakesARound Rule = "future-takes-a-round"
	// Without it: while there is no leader, B calls a token invalid whose key it has not applied yet.
	NoRoundNoVerdict Rule = "no-round-no-verdict"
	// Without it: B is fresh, but has not applied a revocation that was acknowledged a moment ago.
	LinearizableTakesOne Rule = "linearizable-takes-a-round"
)

// The rules of a revocation, and of the nodes that it waits for.
const (
	// Without it: A and B have the entry, and C accepts the token.
	WaitForAll Rule = "wait-for-all"
	// Without it: a replica accepts the token.
	NonVotersHold Rule = "non-voters-hold"
	// Without it: C is removed, Revoke does not wait for it, and C accepts.
	FormerMembersHold Rule = "former-members-hold"
	// Without it: the leader reads its clock and is paused. Meanwhile C becomes fresh and is removed. The leader
	// then stops waiting too early.
	FormerFromApplication Rule = "former-from-application"
	// Without it: B is elected just after the removal, assumes that it was long ago, and does not wait for C.
	NewLeaderCountsFormer Rule = "new-leader-counts-former"
	// Without it: A restarts with the removal in its state, leads again, and does not wait for C.
	StartCountsFormer Rule = "start-counts-former"
	// Without it: an old snapshot replaces B's state. B leads and forgets C, which can still be fresh.
	RestoreCountsFormer Rule = "restore-counts-former"
	// Without it: C is forgotten while it is fresh, and no leader waits for it.
	ForgetAfterWindow Rule = "forget-after-window"
	// Without it: S has passed on A's fast clock, but not on C's slow one.
	QuarterLonger Rule = "quarter-longer"
	// Without it: with the worst clocks, both times end at the same moment, and C accepts.
	StrictlyLonger Rule = "strictly-longer"
	// Without it: the leader notes the request when it answers. C's tick is already in the log before the
	// revocation; the leader sees no recent request and returns. Then C gets its answer and is fresh.
	CountFromArrival Rule = "count-from-arrival"
	// Without it: C is fresh by B's tick. A is elected, has never heard from C, and does not wait.
	CountFromLeading Rule = "count-from-leading"
	// Without it: A led, then B, then A again. A counts from its first term, and does not wait for C, which is
	// fresh by B's tick.
	CurrentTermOnly Rule = "current-term-only"
	// Without it: B is added and becomes fresh before A has applied that. A proposes the revocation, and does not
	// wait for B.
	VerifiersOfTheEntry Rule = "verifiers-of-the-entry"
	// Without it: the next leader does not have the entry, and the caller believes that the key is revoked.
	FallenIsUnknown Rule = "fallen-leader-is-unknown"
	// Without it: the first Revoke is still waiting for C. The second finds nothing to do and returns, and C
	// accepts.
	RetryCommitsAgain Rule = "retry-commits-again"
	// Without it: C says goodbye while it is fresh. Revoke does not wait for it, and C accepts.
	GoodbyeWhenStale Rule = "goodbye-when-stale"
	// Without it: C's goodbye is delayed. C starts again and becomes fresh. Then the goodbye arrives, and Revoke
	// does not wait for C.
	GoodbyeNamesTick Rule = "goodbye-names-last-tick"
	// Without it: C says goodbye to A, starts again, and becomes fresh by B's tick. A is elected again, and does
	// not wait for C.
	GoodbyeOfTerm Rule = "goodbye-of-this-term"
	// Without it: C is fresh by A's tick, grants a lease, and restarts. B is elected, has never heard from C, and
	// reports a long silence. C confirms a revocation while the lease is in use.
	SilenceFromLeading Rule = "silence-from-leading"
	// Without it: A is deposed without knowing it, and C is fresh by B's tick. C restarts and asks A, which
	// measures a long silence, is elected again, and commits the tick.
	SilenceOfTerm Rule = "silence-of-this-term"
)

// Rules lists every rule.
func Rules() []Rule {
	return []Rule{
		TickAfterRequest, AnswerAfterCommit, AnswerAfterApplied, AskerIsMember, MemberAsOfTick, PositionApplied,
		NotedBeforeRequest, JoinLaterRounds, TickNotBelief, TickNotContact, StateNotRaft,
		AgeEachTime, AgeCountsPauses, ClockAfterRequest, StateAfterFreshness, FreshnessOfObject, RevisionBeforeKey,
		KeyPublishedFirst, RestartDropsFreshness, RestoreDropsFreshness, RestoreDropsRounds, OldSnapshotsRefused,
		FutureTakesARound, NoRoundNoVerdict, LinearizableTakesOne,
		WaitForAll, NonVotersHold, FormerMembersHold, FormerFromApplication, NewLeaderCountsFormer, StartCountsFormer,
		RestoreCountsFormer, ForgetAfterWindow, QuarterLonger, StrictlyLonger, CountFromArrival, CountFromLeading,
		CurrentTermOnly, VerifiersOfTheEntry, FallenIsUnknown, RetryCommitsAgain,
		GoodbyeWhenStale, GoodbyeNamesTick, GoodbyeOfTerm, SilenceFromLeading, SilenceOfTerm,
	}
}

// flags has a flag for each rule that is switched off. It is not a map, because it is read millions of times.
type flags struct {
	tickAfterRequest, answerAfterCommit, answerAfterApplied, askerIsMember, memberAsOfTick, positionApplied,
	notedBeforeRequest, joinLaterRounds, tickNotBelief, tickNotContact, stateNotRaft,
	ageEachTime, ageCountsPauses, clockAfterRequest, stateAfterFreshness, freshnessOfObject, revisionBeforeKey,
	keyPublishedFirst, restartDropsFreshness, restoreDropsFreshness, restoreDropsRounds, oldSnapshotsRefused,
	futureTakesARound, noRoundNoVerdict, linearizableTakesOne,
	waitForAll, nonVotersHold, formerMembersHold, formerFromApplication, newLeaderCountsFormer, startCountsFormer,
	restoreCountsFormer, forgetAfterWindow, quarterLonger, strictlyLonger, countFromArrival, countFromLeading,
	currentTermOnly, verifiersOfTheEntry, fallenIsUnknown, retryCommitsAgain,
	goodbyeWhenStale, goodbyeNamesTick, goodbyeOfTerm, silenceFromLeading, silenceOfTerm bool
}

func without(rules []Rule) (off flags) {
	for _, r := range rules {
		*off.of(r) = true
	}
	return off
}

func (f *flags) of(r Rule) *bool {
	if at := f.ofRound(r); at != nil {
		return at
	}
	if at := f.ofVerification(r); at != nil {
		return at
	}
	if at := f.ofRevocation(r); at != nil {
		return at
	}
	panic("model: there is no rule " + string(r))
}

func (f *flags) ofRound(r Rule) *bool {
	return map[Rule]*bool{
		TickAfterRequest: &f.tickAfterRequest, AnswerAfterCommit: &f.answerAfterCommit,
		AnswerAfterApplied: &f.answerAfterApplied, AskerIsMember: &f.askerIsMember, MemberAsOfTick: &f.memberAsOfTick,
		PositionApplied: &f.positionApplied, NotedBeforeRequest: &f.notedBeforeRequest,
		JoinLaterRounds: &f.joinLaterRounds, TickNotBelief: &f.tickNotBelief, TickNotContact: &f.tickNotContact,
		StateNotRaft: &f.stateNotRaft,
	}[r]
}

func (f *flags) ofVerification(r Rule) *bool {
	return map[Rule]*bool{
		AgeEachTime: &f.ageEachTime, AgeCountsPauses: &f.ageCountsPauses, ClockAfterRequest: &f.clockAfterRequest,
		StateAfterFreshness: &f.stateAfterFreshness, FreshnessOfObject: &f.freshnessOfObject,
		RevisionBeforeKey: &f.revisionBeforeKey, KeyPublishedFirst: &f.keyPublishedFirst,
		RestartDropsFreshness: &f.restartDropsFreshness, RestoreDropsFreshness: &f.restoreDropsFreshness,
		RestoreDropsRounds: &f.restoreDropsRounds, OldSnapshotsRefused: &f.oldSnapshotsRefused,
		FutureTakesARound: &f.futureTakesARound, NoRoundNoVerdict: &f.noRoundNoVerdict,
		LinearizableTakesOne: &f.linearizableTakesOne,
	}[r]
}

func (f *flags) ofRevocation(r Rule) *bool {
	return map[Rule]*bool{
		WaitForAll: &f.waitForAll, NonVotersHold: &f.nonVotersHold, FormerMembersHold: &f.formerMembersHold,
		FormerFromApplication: &f.formerFromApplication, NewLeaderCountsFormer: &f.newLeaderCountsFormer,
		ForgetAfterWindow: &f.forgetAfterWindow, QuarterLonger: &f.quarterLonger, StrictlyLonger: &f.strictlyLonger,
		CountFromArrival: &f.countFromArrival, CountFromLeading: &f.countFromLeading,
		StartCountsFormer: &f.startCountsFormer, RestoreCountsFormer: &f.restoreCountsFormer,
		CurrentTermOnly: &f.currentTermOnly, VerifiersOfTheEntry: &f.verifiersOfTheEntry, FallenIsUnknown: &f.fallenIsUnknown,
		RetryCommitsAgain: &f.retryCommitsAgain, GoodbyeWhenStale: &f.goodbyeWhenStale,
		GoodbyeNamesTick: &f.goodbyeNamesTick, GoodbyeOfTerm: &f.goodbyeOfTerm,
		SilenceFromLeading: &f.silenceFromLeading, SilenceOfTerm: &f.silenceOfTerm,
	}[r]
}
