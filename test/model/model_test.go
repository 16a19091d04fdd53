package model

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

// limit is the maximum number of states. Each takes about 130 bytes.
func limit() int {
	if deep {
		return 60_000_000
	}
	return 4_000_000
}

// parallel runs explorations in parallel, except deep ones, each of which needs the memory of a whole machine.
func parallel(t *testing.T) {
	t.Helper()
	if !deep {
		t.Parallel()
	}
}

// With all rules on, the protocol keeps its promises in every run within the bounds, and all events happen.
func TestAsDesigned(t *testing.T) {
	var seen Event
	var mu sync.Mutex
	t.Run("bounds", func(t *testing.T) { // this Run returns when all parallel subtests have ended
		for _, bounds := range designed() {
			t.Run(bounds.Name, func(t *testing.T) {
				parallel(t)
				r, err := Explore(bounds, limit())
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
	for event, what := range map[Event]string{
		RevokedByAll: "a Revoke returned because all had applied it", RevokedByTime: "a Revoke returned because its time ran out",
		RevokedByDeposed: "a deposed leader finished a Revoke", Accepted: "a token was accepted",
		Invalid: "a token was called invalid", RefusedStale: "a stale state was refused",
		FromFuture: "a token came from the future", NoRound: "a verification got no round", Forgot: "a former member was forgotten",
	} {
		if seen&event == 0 {
			t.Errorf("in no run %s", what)
		}
	}
}

// Each rule is needed: if it is switched off, and all others are on, a promise is broken.
func TestEachRuleMatters(t *testing.T) {
	testkit.Full(t)
	for _, rule := range Rules() {
		t.Run(string(rule), func(t *testing.T) {
			parallel(t)
			r, err := Explore(BoundsOf(rule), limit(), rule)
			if err != nil {
				t.Fatal(err)
			}
			if r.Wrong == "" {
				t.Fatalf("nothing goes wrong without %s in %d states", rule, r.States)
			}
			t.Logf("without %s:\n%v", rule, r)
		})
	}
}

// The bounds in which a missing rule breaks a promise are also explored with all rules on. The exception is
// OldSnapshotsRefused: in its bounds, old snapshots exist only because the rule is off.
func TestBoundsOfRulesAreSound(t *testing.T) {
	if testkit.ByLevel(true, false, true) {
		t.Skip("only the level full explores the same bounds")
	}
	known := designed()
	for _, rule := range Rules() {
		bounds := BoundsOf(rule)
		if rule == OldSnapshotsRefused {
			bounds.Restores = 0
		}
		if !slices.Contains(known, bounds) {
			t.Errorf("the bounds of %s, %q, are not among those that are explored as designed", rule, bounds.Name)
		}
	}
}

// docs/internals/protocol.md has a table row for each rule, in the order of Rules, and for no other.
func TestDocumentHasEachRule(t *testing.T) {
	text, err := os.ReadFile("../../docs/internals/protocol.md")
	if err != nil {
		t.Fatal(err)
	}
	section, _, _ := strings.Cut(string(text), "\n### Rules of leases") // they have a model of their own
	var documented []Rule
	for _, m := range regexp.MustCompile("(?m)^\\| `([a-z0-9-]+)` \\|").FindAllStringSubmatch(section, -1) {
		documented = append(documented, Rule(m[1]))
	}
	if !slices.Equal(documented, Rules()) {
		t.Errorf("docs/internals/protocol.md has the rules\n%q\nand the model\n%q", documented, Rules())
	}
}

// Each rule has its own flag.
func TestEveryRuleHasASwitchOfItsOwn(t *testing.T) {
	seen := make(map[flags]Rule)
	for _, rule := range Rules() {
		off := without([]Rule{rule})
		if other, ok := seen[off]; ok || off == (flags{}) {
			t.Errorf("%s switches off what %q does", rule, other)
		}
		seen[off] = rule
	}
}
