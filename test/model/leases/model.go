// Package leases describes the protocol by which callers verify tokens from their own memory, as a small explicit-state model, and
// explores it exhaustively within bounds.
//
// It stands on the protocol of package model: nodes prove how old their state is, and the leader knows when each node last asked for that.
// Here, a caller keeps the verdict on one token, whose key a Revoke ends. One caller is enough, as callers do not affect each other, and
// a node that waits for another one waits longer. With grace, it also has routes that accept the token without a lease. Every rule
// can be switched off by its name, and the model must then find a broken promise, or a user who gets no grace.
//
// Times are ages, or what is left, and are forgotten once they do not matter any more. So runs can be of any length.
package leases

import (
	"fmt"
	"strings"

	"github.com/keyquorum/keyquorum/test/model/explore"
)

// Bounds limit what can happen in the explored runs. What they allow can happen any number of times.
type Bounds struct {
	Name string
	// Last is the position of the last entry in the log. All after the first are revocations. The one at Ends ends the key of the token
	// that the caller verifies; those before it end keys of other users, and those after
	// it are retries, which end nothing.
	Last, Ends uint8
	// Fast has the participants with a fast clock; the others have a slow one.
	Fast set
	// Behind has the nodes that can be behind. The others apply an entry when it is committed, as a leader does.
	Behind set
	// Restarts has the nodes that can restart.
	Restarts set
	// Snapshots lets nodes skip entries, Begins lets the caller restart or begin anew, and Late lets verdicts arrive late.
	Snapshots, Begins, Late bool
	// Refounded starts with a caller that has a lease from another cluster.
	Refounded bool
	// Grace gives the caller graceful routes beside its strict ones.
	Grace bool
	// Refreshes lets a caller with grace refresh the token early.
	Refreshes bool
	// Interim lets a caller with grace keep verdicts of any node while it has no lease. It then caches none, as the two kinds do not
	// affect each other.
	Interim bool
	// Visits selects the model of visits.go, which has no other bounds.
	Visits bool
}

// The participants. A leads, except that others can have led before.
const (
	nodeA uint8 = iota
	nodeB
	theCaller
	maxNodes = 2
)

// set is a set of participants, as a bit mask.
type set uint8

func (s set) has(who uint8) bool { return s>>who&1 == 1 }

func of(some ...uint8) (s set) {
	for _, who := range some {
		s |= 1 << who
	}
	return s
}

// Event is something that must happen in some of the runs. Otherwise a result without errors proves little.
type Event uint16

// The events.
const (
	RevokedByAll Event = 1 << iota
	RevokedByTime
	Accepted
	NotAccepted
	RefusedLate
	AcceptedInGrace
	RevokedInGrace
	MovedInGrace
	RefreshedAfterRevoke
	IdleBeforeGrace
	InheritedInGrace
	InterimInGrace
)

// Action is one step of a run.
type Action struct {
	words     string
	node, pos uint8
}

// String describes the step.
func (a Action) String() string {
	return strings.NewReplacer("%node", string(rune('A'+a.node)), "%pos", string(rune('0'+a.pos))).Replace(a.words)
}

// Result is the result of an exploration.
type Result struct {
	explore.Result[Action]

	Seen Event
}

type model struct {
	explore.Search[State, Action]

	bounds Bounds
	off    Rule
	seen   Event
}

// Explore explores all runs within the bounds with the given rules switched off, up to the first broken promise. It returns
// explore.ErrTooMany if there are more than limit states.
func Explore(b Bounds, limit int, off Rule) (Result, error) {
	if b.Visits {
		return exploreVisits(limit, off)
	}
	m := &model{bounds: b, off: off}
	m.Successors = m.successors
	r, err := m.Run(m.start(), limit)
	if err != nil {
		return Result{}, fmt.Errorf("%s: %w", b.Name, err)
	}
	return Result{r, m.seen}, nil
}

func (m *model) start() State {
	s := State{committed: 1}
	for n := range s.nodes {
		s.nodes[n].view = 1
		if !m.bounds.Behind.has(uint8(n)) {
			s.nodes[n].fresh[1], s.nodes[n].heard = 1, 1
		}
	}
	if m.bounds.Grace {
		s.grace.unleased = graceSteps + 1
	}
	if m.bounds.Refounded {
		s.caller = caller{cluster: another, seen: m.bounds.Last, complete: 1, lease: longest + 1, asks: nodeA + 1}
	}
	return s
}

func (m *model) successors(s *State) {
	m.verify(s)
	m.commit(s)
	for n := range uint8(maxNodes) {
		m.apply(s, n)
		m.prove(s, n)
		m.tell(s, n)
		m.report(s, n)
		m.restart(s, n)
	}
	m.revoke(s)
	m.ask(s)
	m.answer(s)
	m.take(s)
	if !m.bounds.Interim {
		m.judge(s)
	}
	m.leave(s)
	m.pass(s)
	if m.bounds.Grace {
		m.useGrace(s)
	}
}

func (m *model) step(next *State, words string, node, pos uint8) {
	m.tidy(next)
	m.Step(Action{words, node, pos}, next)
}
