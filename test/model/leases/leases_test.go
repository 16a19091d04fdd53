package leases

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/keyquorum/keyquorum/internal/testkit"
)

func TestMain(m *testing.M) { os.Exit(testkit.Search(m)) }

// deep explores longer runs.
var deep = testkit.ByLevel(false, false, true)

// limit is the maximum number of states. Each takes about 100 bytes.
func limit() int {
	if deep {
		return 60_000_000
	}
	return 3_000_000
}

// plain has one revocation. B can be behind. The clocks are the worst for a lease: those of the nodes are fast, and the caller's is slow.
func plain() Bounds {
	return Bounds{Name: "plain", Last: 2, Ends: 2, Behind: of(nodeB), Fast: of(nodeA, nodeB)}
}

func late() Bounds {
	x := plain()
	x.Name, x.Late, x.Snapshots, x.Begins = "late verdicts", true, true, true
	return x
}

func refounded() Bounds {
	x := plain()
	x.Name, x.Late, x.Refounded = "another cluster", true, true
	return x
}

func restarts() Bounds {
	x := plain()
	x.Name, x.Restarts = "restarts", of(nodeB)
	return x
}

// graceful has strict and graceful routes side by side.
func graceful() Bounds {
	x := plain()
	x.Name, x.Grace = "grace", true
	return x
}

// interim has verdicts that no node has noted.
func interim() Bounds {
	x := graceful()
	x.Name, x.Interim = "interim verdicts", true
	return x
}

// refreshing has early refreshes. No node is behind, which keeps it small: a refresh is the leader's work.
func refreshing() Bounds {
	x := graceful()
	x.Name, x.Refreshes, x.Behind = "early refreshes", true, 0
	return x
}

func visiting() Bounds { return Bounds{Name: "visits", Visits: true} }

// first has a revocation and its retry. In second, another user is revoked before.
func first() Bounds {
	x := plain()
	x.Name, x.Last = "the first of two revocations", 3
	return x
}

func second() Bounds {
	x := plain()
	x.Name, x.Last, x.Ends = "the second of two revocations", 3, 3
	return x
}

func designed() []Bounds {
	all := []Bounds{plain(), late(), refounded(), restarts(), second(), graceful(), interim(), refreshing()}
	switch {
	case deep:
		return append(deepened(append(all, first())), visiting())
	case testkit.Quick():
		return []Bounds{plain(), visiting()}
	default:
		return append(all, visiting())
	}
}

// deepened has all combinations of clocks. Without grace, it also lets both nodes be behind.
func deepened(all []Bounds) (more []Bounds) {
	for _, x := range all {
		if !x.Grace {
			x.Behind = of(nodeA, nodeB)
		}
		for x.Fast = range of(nodeA, nodeB, theCaller) + 1 {
			more = append(more, x)
		}
	}
	return more
}

// boundsOf returns the bounds in which a promise is broken if the rule is off.
func boundsOf(r Rule) Bounds {
	switch {
	case r >= GraceKeepsLease:
		return visiting()
	case r >= GraceHeirNeedsVerdict:
		return refreshing()
	case r >= GraceInterimAfterLease:
		return interim()
	case r >= GraceOnlyWhereChosen:
		return graceful()
	}
	switch r {
	case NewID, AgeBeforeState, EverythingIfUnknown, NotedWithState, NotedBeforeLook, VerdictsOfThisID, OthersDropped, UnknownIsAny:
		return late()
	case NewClusterBeginsAnew, VerdictsOfOneCluster:
		return refounded()
	case EarlierRunHolds, MarkedWhileLent, GoodbyeAfterLeases, LostIsNew:
		return restarts()
	case UnknownKeyIsAnyUser:
		return late()
	case EarlierEntriesCount:
		return first()
	case DoneNotApplied:
		return second()
	default:
		return plain()
	}
}

// With all rules on, the protocol keeps its promises in every run within the bounds, and all events happen.
func TestAsDesigned(t *testing.T) {
	var seen Event
	var mu sync.Mutex
	t.Run("bounds", func(t *testing.T) { // this Run returns when all parallel subtests have ended
		for _, bounds := range designed() {
			t.Run(bounds.Name, func(t *testing.T) {
				if !deep {
					t.Parallel()
				}
				r, err := Explore(bounds, limit(), 0)
				if err != nil {
					t.Fatal(err)
				}
				t.Logf("%d states within %+v", r.States, bounds)
				if r.Wrong != "" {
					t.Errorf("a promise is broken:\n%v", r)
				}
				mu.Lock()
				defer mu.Unlock()
				seen |= r.Seen
			})
		}
	})
	events := map[Event]string{
		RevokedByAll: "a Revoke returned because all were done", RevokedByTime: "a Revoke returned because its time ran out",
		Accepted: "a token was accepted", NotAccepted: "a token was not accepted any more", RefusedLate: "a late verdict was refused",
		IdleBeforeGrace: "an idle front gave grace", InheritedInGrace: "an inherited verdict gave grace",
	}
	if !testkit.Quick() {
		events[AcceptedInGrace], events[MovedInGrace] = "a token got grace", "a token got grace after a move"
		events[InterimInGrace] = "an interim verdict gave grace"
		events[RevokedInGrace], events[RefreshedAfterRevoke] = "a revoked token got grace", "an early refresh arrived after the Revoke"
	}
	for event, what := range events {
		if seen&event == 0 {
			t.Errorf("in no run %s", what)
		}
	}
}

// Each rule is needed: if it is switched off, and all others are on, a promise is broken, or a user gets no grace.
func TestEachRuleMatters(t *testing.T) {
	testkit.Full(t)
	for _, rule := range Rules() {
		t.Run(rule.String(), func(t *testing.T) {
			t.Parallel()
			r, err := Explore(boundsOf(rule), limit(), rule)
			if err != nil {
				t.Fatal(err)
			}
			if rule == GraceKeepsVerdicts {
				if r.Wrong != "" || r.Seen&(AcceptedInGrace|MovedInGrace) != AcceptedInGrace {
					t.Fatalf("want grace, but none after a move; the events are %b\n%v", r.Seen, r)
				}
				return
			}
			if r.Wrong == "" {
				t.Fatalf("nothing goes wrong without %v in %d states", rule, r.States)
			}
			t.Logf("without %v:\n%v", rule, r)
		})
	}
}

// The table in docs/internals/protocol.md has each rule, in the order of Rules, and no other.
func TestDocumentHasEachRule(t *testing.T) {
	text, err := os.ReadFile("../../../docs/internals/protocol.md")
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(text), "\n### Rules of leases")
	section, _, _ = strings.Cut(section, "\n## Watches") // their rules are simulated instead
	var documented, all []string
	for _, m := range regexp.MustCompile("(?m)^\\| `([a-z-]+)` \\|").FindAllStringSubmatch(section, -1) {
		documented = append(documented, m[1])
	}
	for _, rule := range Rules() {
		all = append(all, rule.String())
	}
	if !slices.Equal(documented, all) {
		t.Errorf("docs/internals/protocol.md has the rules\n%q\nand the model\n%q", documented, all)
	}
}
