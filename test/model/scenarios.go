package model

// These are the bounds that are explored. A, B, C and D are the nodes 0 to 3, and A leads at the start.
const (
	a uint8 = iota
	b
	c
	d
)

// partition: C lags behind, and asks leaders of which one may be deposed. A has a fast clock, and revokes.
func partition() Bounds {
	return Bounds{
		Name: "partition", Nodes: 3, Leaders: nodes(a, b), Askers: nodes(c), Verifies: nodes(c), Fast: nodes(a),
		Time: 3, Log: 3, Asks: 2, Elections: 1, Revokes: 1, Fresh: nodes(c),
	}
}

// retried: a Revoke is sent again, to the same leader or to the next one.
func retried() Bounds {
	x := partition()
	x.Name, x.Asks, x.Revokes = "revoke sent again", 1, 2
	return x
}

// uncommitted: entries wait for a majority, and can be lost in an election.
func uncommitted() Bounds {
	return Bounds{
		Name: "uncommitted", Nodes: 2, Leaders: nodes(a, b), Askers: nodes(b), Verifies: nodes(b), Fast: nodes(a),
		Time: 3, Log: 4, Asks: 2, Elections: 1, Revokes: 1, Uncommitted: true,
	}
}

// ages: P4 is checked too.
func ages() Bounds {
	return Bounds{
		Name: "ages", Nodes: 2, Leaders: nodes(a), Askers: nodes(b), Verifies: nodes(b), Fast: nodes(a),
		Time: 5, Log: 3, Asks: 2, Revokes: 1, Age: true, Fresh: nodes(b),
	}
}

func restarted() Bounds {
	return Bounds{
		Name: "restarts", Nodes: 2, Leaders: nodes(a, b), Askers: nodes(b), Verifies: nodes(b), Fast: nodes(a),
		Time: 3, Log: 4, Asks: 2, Elections: 2, Restarts: 1, Revokes: 2, Fresh: nodes(b),
	}
}

// snapshots: old snapshots are not refused, so the node's other rules must be enough.
func snapshots() Bounds {
	return Bounds{
		Name: "old snapshots", Nodes: 2, Leaders: nodes(a), Askers: nodes(b), Verifies: nodes(b), Fast: nodes(a),
		Time: 3, Log: 3, Asks: 2, Restores: 1, Revokes: 1, Fresh: nodes(b), Snapshots: true,
	}
}

// future: a token is issued during the run, and verified at nodes that may not have its key yet.
func future() Bounds {
	return Bounds{
		Name: "token from the future", Nodes: 2, Leaders: nodes(a, b), Askers: nodes(b), Verifies: nodes(b), Fast: nodes(a),
		Time: 3, Log: 4, Asks: 2, Elections: 1, Revokes: 1, Issue: true, Split: true, Fresh: nodes(b),
	}
}

// futureAlone: as future, with one leader and without a Revoke.
func futureAlone() Bounds {
	x := future()
	x.Name, x.Elections, x.Revokes, x.Split = "token from the future, one leader", 0, 0, false
	return x
}

func linearizable() Bounds {
	x := future()
	x.Name, x.Linearizable, x.Split = "linearizable", true, false
	return x
}

// joins: B asks before it is a member.
func joins() Bounds {
	return Bounds{
		Name: "a node joins", Nodes: 2, Leaders: nodes(a), Askers: nodes(b), Verifies: nodes(b), Fast: nodes(a),
		Time: 3, Log: 4, Asks: 2, Revokes: 1, Joiner: b + 1,
	}
}

// leaves: C is removed while it may be fresh, and is forgotten later, possibly by a leader that learned of the removal late.
func leaves() Bounds {
	return Bounds{
		Name: "a node leaves", Nodes: 3, Leaders: nodes(a, b), Askers: nodes(c), Verifies: nodes(c), Fast: nodes(a, b),
		Time: 3, Log: 4, Asks: 1, Elections: 1, Revokes: 1, Leaver: c + 1, Fresh: nodes(c),
	}
}

// leavesAlone: as leaves, with one leader.
func leavesAlone() Bounds {
	x := leaves()
	x.Name, x.Elections = "a node leaves, one leader", 0
	return x
}

// leavesStale: as leaves, but C can be fresh only if it gets an answer after its removal.
func leavesStale() Bounds {
	x := leaves()
	x.Name, x.Fresh, x.Log = "a node leaves, stale", 0, 3
	return x
}

// leavesRestarted: as leaves, and a node that has applied the removal restarts before it leads.
func leavesRestarted() Bounds {
	x := leaves()
	x.Name, x.Elections, x.Restarts, x.Asks = "a node leaves, another restarts", 2, 1, 0
	return x
}

// leavesRestored: as leaves, and a node's state is replaced by an older one before it leads.
func leavesRestored() Bounds {
	x := leaves()
	x.Name, x.Restores, x.Snapshots, x.Asks = "a node leaves, another is put back", 1, true, 0
	return x
}

// reelected: A leads, then B, then A again.
func reelected() Bounds {
	x := partition()
	x.Name, x.Elections, x.Asks = "a leader leads again", 2, 1
	return x
}

// replica: B does not vote.
func replica() Bounds {
	return Bounds{
		Name: "replica", Nodes: 2, Leaders: nodes(a), Askers: nodes(b), Verifies: nodes(b), Fast: nodes(a),
		Time: 3, Log: 3, Asks: 2, Revokes: 1, Replicas: nodes(b), Fresh: nodes(b),
	}
}

// goodbyes: C says goodbye, and its next process can be fresh before that arrives. A leads, then B, then A again.
func goodbyes() Bounds {
	x := partition()
	x.Name, x.Time, x.Elections, x.Goodbyes = "a node says goodbye", 2, 2, 1
	return x
}

// silences: C is told for how long it was silent. A leads, then B, then A again.
func silences() Bounds {
	x := partition()
	x.Name, x.Time, x.Log, x.Elections, x.Revokes, x.Silences = "a node was silent", 4, 2, 2, 0, true
	return x
}

func futureRestored() Bounds {
	x := futureAlone()
	x.Restores = 1
	return x
}

// BoundsOf returns the bounds in which a promise is broken if the rule is off.
func BoundsOf(r Rule) Bounds {
	switch r {
	case AnswerAfterCommit, FallenIsUnknown:
		return uncommitted()
	case AnswerAfterApplied:
		return leavesStale()
	case AskerIsMember, FormerMembersHold, FormerFromApplication, ForgetAfterWindow:
		return leavesAlone()
	case NewLeaderCountsFormer:
		return leaves()
	case StartCountsFormer:
		return leavesRestarted()
	case RestoreCountsFormer:
		return leavesRestored()
	case CurrentTermOnly:
		return reelected()
	case MemberAsOfTick, VerifiersOfTheEntry:
		return joins()
	case JoinLaterRounds, RevisionBeforeKey, KeyPublishedFirst:
		return future()
	case FutureTakesARound, NoRoundNoVerdict:
		return futureAlone()
	case LinearizableTakesOne:
		return linearizable()
	case OldSnapshotsRefused:
		return futureRestored()
	case RestartDropsFreshness:
		return restarted()
	case FreshnessOfObject, RestoreDropsFreshness, RestoreDropsRounds:
		return snapshots()
	case NonVotersHold:
		return replica()
	case GoodbyeWhenStale, GoodbyeNamesTick, GoodbyeOfTerm:
		return goodbyes()
	case SilenceFromLeading, SilenceOfTerm:
		return silences()
	case RetryCommitsAgain:
		return retried()
	default:
		return partition()
	}
}
