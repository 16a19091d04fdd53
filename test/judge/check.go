// Package judge decides from what callers saw whether a cluster kept its promises: P1 to P6 and P12 from a history of calls, by a
// sequential model of a session and by direct checks, and P8 from the audit records of all nodes. The history can come from a
// simulation or from real nodes. docs/internals/protocol.md states the promises.
package judge

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/keyquorum/keyquorum/fsm"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// checkTimeout limits porcupine's search for one session, in real time.
const checkTimeout = 20 * time.Second

// Rules are the settings of the cluster that decide what is allowed.
type Rules struct {
	Mode v1.Settings_Mode
	// ForgetAfter is how long the cluster keeps an unnamed session after its last token has expired; zero for ever.
	ForgetAfter time.Duration
	// MaxStaleness is the bound S; by default 5 s.
	MaxStaleness time.Duration
}

// Violation is a broken promise, with the operations or the audit records that show it.
type Violation struct {
	// What begins with the promise's number: "P2: ...".
	What    string
	Ops     []*Op
	Records []Record
	// Undecided is set if the check could not be completed, so that the promise may have been kept.
	Undecided bool
}

func (v Violation) String() string {
	var text strings.Builder
	text.WriteString(v.What)
	for _, o := range v.Ops {
		fmt.Fprintf(&text, "\n  %v", o)
	}
	for _, r := range v.Records {
		fmt.Fprintf(&text, "\n  %v", r)
	}
	return text.String()
}

// Check returns the broken promises that it finds in a history.
func Check(r Rules, ops []*Op) (violations []Violation) {
	add := func(what string, ops ...*Op) { violations = append(violations, Violation{What: what, Ops: ops}) }
	checkRevisions(ops, add)
	r.MaxStaleness = cmp.Or(r.MaxStaleness, fsm.DefaultSettings().MaxStaleness)
	checkStaleness(r.MaxStaleness, ops, add)
	checkProcesses(ops, add)
	logins := perLogin(ops)
	checkGrace(ops, logins, add)
	for _, l := range slices.SortedFunc(maps.Keys(logins), func(a, b login) int {
		return cmp.Or(strings.Compare(a.user, b.user), strings.Compare(a.session, b.session))
	}) {
		mine := logins[l]
		checkRevoked(mine, add)
		checkGone(r, mine, add)
		checkValid(r, mine, add)
		checkExpiry(mine, add)
		violations = append(violations, checkLinearizable(r, l, mine)...)
	}
	return violations
}

type adder = func(what string, ops ...*Op)

// login names a session.
type login struct{ user, session string }

// perLogin returns the operations that concern each session. Revocations of a user or of everybody concern several.
func perLogin(ops []*Op) map[login][]*Op {
	all := make(map[login][]*Op)
	several := func(o *Op) bool { return o.Kind == RevokeUser || o.Kind == RevokeEverybody }
	for _, o := range ops {
		if o.User != "" && !several(o) {
			all[login{o.User, o.Session}] = nil
		}
	}
	for _, o := range ops {
		if l := (login{o.User, o.Session}); o.User != "" && !several(o) {
			all[l] = append(all[l], o)
		}
		for l := range all {
			if several(o) && (o.Kind == RevokeEverybody || o.User == l.user) {
				all[l] = append(all[l], o)
			}
		}
	}
	return all
}

// moment is the begin or the end of an operation.
type moment struct {
	at    int64
	begin bool
	op    *Op
}

// sweep calls begin and end for each successful operation, in the order in which they happened.
func sweep(ops []*Op, begin, end func(*Op)) {
	var all []moment
	for _, o := range ops {
		if o.Outcome == OK {
			all = append(all, moment{o.Invoked, true, o}, moment{o.Returned, false, o})
		}
	}
	slices.SortStableFunc(all, func(a, b moment) int { return cmp.Compare(a.at, b.at) })
	for _, m := range all {
		if m.begin {
			begin(m.op)
		} else {
			end(m.op)
		}
	}
}

func isChange(o *Op) bool { return o.Kind == Rotate || o.Sessions > 0 }

func isRead(o *Op) bool { return o.Kind == Verify || o.Kind == Sessions }

// checkRevisions checks P1 across users: a change that began after another had returned must have a higher revision.
func checkRevisions(ops []*Op, add adder) {
	var newest *Op
	before := make(map[*Op]*Op)
	sweep(ops, func(o *Op) {
		if isChange(o) {
			before[o] = newest
		}
	}, func(o *Op) {
		if !isChange(o) {
			return
		}
		if earlier := before[o]; earlier != nil && o.Revision <= earlier.Revision {
			add("P1: a later change has no higher revision", earlier, o)
		}
		if newest == nil || o.Revision > newest.Revision {
			newest = o
		}
	})
}

// ClockBound is how far off a node's time may be if the node has recently measured the clocks of a majority.
const ClockBound = 500 * time.Millisecond

// checkStaleness checks P4. The state behind a verdict must include all changes that were acknowledged more than S ago, by the
// slowest clock allowed. At LINEARIZABLE it must include all changes that were acknowledged before the call.
func checkStaleness(maxStaleness time.Duration, ops []*Op, add adder) {
	var done []*Op // changes in the order in which they returned, with the highest revision up to each of them
	var highest []uint64
	sweep(ops, func(o *Op) {
		if o.Kind != Verify || o.Level == StaleOK || o.FromMemory {
			return
		}
		n := len(done)
		if o.Level == Bounded {
			if o.Staleness > maxStaleness {
				add("P4: an answer from a state that it calls too old", o)
			}
			oldest := o.Began.Add(-slowest(maxStaleness))
			n, _ = slices.BinarySearchFunc(done, oldest, func(c *Op, at time.Time) int { return c.Ended.Compare(at) })
		}
		if n > 0 && highest[n-1] > o.Revision {
			add(fmt.Sprintf("P4: an answer from a state that lacks revision %d", highest[n-1]), done[n-1], o)
		}
	}, func(o *Op) {
		if isChange(o) {
			most := o.Revision
			if len(highest) > 0 {
				most = max(most, highest[len(highest)-1])
			}
			done, highest = append(done, o), append(highest, most)
		}
	})
}

// slowest returns how long a time can last by a clock that is allowed to run a tenth too slow.
func slowest(d time.Duration) time.Duration { return d * 10 / 9 }

// checkProcesses checks that the state of a process never goes back.
func checkProcesses(ops []*Op, add adder) {
	newest, before := make(map[string]*Op), make(map[*Op]*Op)
	sweep(ops, func(o *Op) {
		if o.Direct && isRead(o) {
			before[o] = newest[o.Process]
		}
	}, func(o *Op) {
		if !o.Direct || !isRead(o) {
			return
		}
		if earlier := before[o]; earlier != nil && o.Revision < earlier.Revision {
			add("P4: the state of a process went back", earlier, o)
		}
		if n := newest[o.Process]; n == nil || o.Revision > n.Revision {
			newest[o.Process] = o
		}
	})
}

// checkRevoked checks P2: a verification that starts after a revocation has returned accepts no token that was issued before. Nor
// does a state accept a token that it has itself seen revoked.
func checkRevoked(ops []*Op, add adder) {
	var returned, all []*Op
	before := make(map[*Op][]*Op)
	sweep(ops, func(o *Op) {
		if o.Kind == Verify && o.Reason == v1.VerifyResponse_NONE {
			before[o] = returned
		}
	}, func(o *Op) {
		if o.Kind.revokes() {
			returned = append(returned, o)
		}
	})
	all = returned
	for _, o := range ops {
		earlier, accepted := before[o]
		if !accepted {
			continue
		}
		if i := slices.IndexFunc(earlier, func(r *Op) bool { return r.ends(o.Key) }); i >= 0 && o.Level != StaleOK && !o.marked() {
			add("P2: a token was accepted after its session had been revoked", earlier[i], o)
		}
		if i := slices.IndexFunc(all, func(r *Op) bool { return r.ends(o.Key) && r.Revision <= o.Revision }); i >= 0 {
			add("P2: a state accepts what it has seen revoked", all[i], o)
		}
	}
}

// checkGone checks P4 also where a verdict names no state: once S has passed since a key was known to have ended, nobody accepts it.
func checkGone(r Rules, ops []*Op, add adder) {
	for _, o := range ops {
		if o.Kind != Verify || o.Outcome != OK || o.Reason != v1.VerifyResponse_NONE || o.Level == StaleOK {
			continue
		}
		oldest := o.Began.Add(-slowest(r.MaxStaleness) - o.grace())
		if i := slices.IndexFunc(ops, func(by *Op) bool { return by.Ended.Before(oldest) && lacks(r, by, o.Key) }); i >= 0 {
			add("P4: a token was accepted from a state that is too old", ops[i], o)
		}
	}
}

// lacks reports whether the operation shows that the session does not have the key any more.
func lacks(r Rules, o *Op, key fsm.KeyID) bool {
	switch {
	case o.Outcome != OK:
		return false
	case o.Kind == Verify:
		return o.Level != StaleOK && o.Key == key && o.Reason == v1.VerifyResponse_KEY_NOT_FOUND
	}
	return o.Kind == Rotate && r.Mode == v1.Settings_STRICT && o.Revision > key.Revision
}

// ends reports whether the session does not have the key once the revocation has been carried out. If a revocation that names a key
// ended nothing, the session can go on with another one.
func (o *Op) ends(key fsm.KeyID) bool {
	if !o.Named.IsZero() && o.Sessions == 0 {
		return key == o.Named
	}
	return key.Revision <= o.Revision
}

// checkValid checks P3: a token that Issue has returned must not be called invalid unless something can have ended it.
func checkValid(r Rules, ops []*Op, add adder) {
	for _, o := range ops {
		if o.Kind != Verify || o.Outcome != OK || o.Reason == v1.VerifyResponse_NONE || o.Ended.After(o.Expires.Add(-max(o.Early, ClockBound)-o.Off)) {
			continue
		}
		if o.Reason != v1.VerifyResponse_KEY_NOT_FOUND || !slices.ContainsFunc(ops, func(by *Op) bool { return canEnd(r, by, o) }) {
			add("P3: a good token was called invalid", append(lastRevocations(ops, o), o)...)
		}
	}
}

// lastRevocations returns the last few revocations that began before a verification ended.
func lastRevocations(ops []*Op, verify *Op) []*Op {
	before := slices.DeleteFunc(slices.Clone(ops), func(o *Op) bool { return !o.Kind.revokes() || o.Invoked > verify.Returned })
	return before[max(0, len(before)-3):]
}

// canEnd reports whether an operation can have ended a token by the time at which the token was verified. If the operation was
// sent more than once, an earlier attempt can have done it, whatever the last one returned.
func canEnd(r Rules, by, verify *Op) bool {
	open := by.Outcome == Open || by.Hidden > 0
	if by.Invoked > verify.Returned || by.Outcome != OK && !open || by.spares(verify.Key.Revision) {
		return false
	}
	strict := r.Mode == v1.Settings_STRICT
	switch by.Kind {
	case Revoke, RevokeUser, RevokeEverybody:
		return open || by.Sessions > 0 && by.Revision > verify.Key.Revision
	case Rotate:
		return strict && (open || by.Revision > verify.Key.Revision)
	case Issue: // in strict mode, a key is deleted when the first of its tokens expires
		same := open || by.Key == verify.Key
		return strict && same && by.Began.Add(by.TTL-max(by.slack(), verify.slack())).Before(verify.Ended)
	default:
		return false
	}
}

// checkExpiry checks P5: expired tokens are not accepted.
func checkExpiry(ops []*Op, add adder) {
	for _, o := range ops {
		if o.Kind != Verify || o.Outcome != OK {
			continue
		}
		if o.Reason == v1.VerifyResponse_NONE && o.Began.After(o.Expires.Add(max(o.Late, ClockBound)+o.Off)) {
			add("P5: an expired token was accepted", o)
		}
	}
}

// checkLinearizable checks P1: there is an order of a session's operations that the sequential model allows.
func checkLinearizable(r Rules, l login, ops []*Op) []Violation {
	m := model{overlap: r.Mode == v1.Settings_OVERLAP, named: l.session != ""}
	if !m.named {
		m.forgetAfter = r.ForgetAfter
	}
	history := operations(ops)
	switch result, info := porcupine.CheckOperationsVerbose(m.porcupine(), history, checkTimeout); result {
	case porcupine.Unknown:
		what := fmt.Sprintf("P1: porcupine could not tell in %v whether the %d operations of %v are linearizable", checkTimeout, len(history), l)
		return []Violation{{What: what, Undecided: true}}
	case porcupine.Illegal:
		return []Violation{{What: fmt.Sprintf("P1: the operations of %v are not linearizable", l), Ops: misfit(history, info)}}
	default:
		return nil
	}
}

// misfit returns the operation that fits into no order, after the last ones that do.
func misfit(history []porcupine.Operation, info porcupine.LinearizationInfo) (shown []*Op) {
	const most = 20
	var longest []int
	for _, order := range info.PartialLinearizations()[0] {
		if len(order) > len(longest) {
			longest = order
		}
	}
	for _, i := range longest[max(0, len(longest)-most+1):] {
		shown = append(shown, history[i].Input.(*Op))
	}
	first := -1
	for i, o := range history {
		if !slices.Contains(longest, i) && (first < 0 || o.Return < history[first].Return) {
			first = i
		}
	}
	return append(shown, history[first].Input.(*Op))
}

// operations returns the operations that the model covers. Those that failed changed nothing, unless an earlier attempt did. Reads of
// a node's own memory may be old.
func operations(ops []*Op) (history []porcupine.Operation) {
	for _, o := range ops {
		if modelled(o) {
			history = append(history, operation(o))
		}
		hidden := o.Hidden
		switch {
		case isRead(o):
			hidden = 0
		case o.Outcome == Open:
			hidden-- // one of them is o
		}
		for range hidden {
			earlier := *o
			earlier.Outcome, earlier.Revision = Open, 0
			history = append(history, operation(&earlier))
		}
	}
	return history
}

func modelled(o *Op) bool {
	// lives: a token that was verified or named, and that the session does not have, had not expired.
	lives := o.Ended.Before(o.Expires.Add(-o.slack()))
	switch {
	case o.Outcome == Failed, o.Outcome == Exhausted:
		return false
	case o.Kind == Issue && o.Outcome == Conflict, o.Kind == Revoke && !o.Named.IsZero() && o.Outcome == OK && o.Sessions == 0:
		return lives
	case o.Kind == Sessions:
		return o.Level == Linearizable && (o.Outcome == OK || o.Outcome == NotFound)
	case o.Kind == Verify:
		return o.Level == Linearizable && o.Outcome == OK && (o.Reason == v1.VerifyResponse_NONE || o.Reason == v1.VerifyResponse_KEY_NOT_FOUND && lives)
	}
	return true
}

func operation(o *Op) porcupine.Operation {
	op := porcupine.Operation{Input: o, Call: o.Invoked, Return: o.Returned}
	if o.Outcome == Open {
		op.Return = math.MaxInt64
	}
	return op
}
