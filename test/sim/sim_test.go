package sim_test

import (
	"fmt"
	"os"
	"runtime/debug"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/test/internal/browsers"
	"github.com/keyquorum/keyquorum/test/sim"
)

// total sums up all seeds of this process.
var total struct {
	sync.Mutex
	seeds, bites, operations, violations int
	remembered                           int
	simulated, watched                   time.Duration
	bit, tried                           map[sim.Fault]int
	outcomes, finality                   map[string]int
	browsers                             browsers.Counts
}

// TestMain prints the sum of all seeds at the end.
func TestMain(m *testing.M) {
	total.bit, total.tried, total.outcomes = make(map[sim.Fault]int), make(map[sim.Fault]int), make(map[string]int)
	total.finality = make(map[string]int)
	debug.SetGCPercent(400) // the worlds are small and short-lived
	code := m.Run()
	if testing.Verbose() || os.Getenv("KEYQUORUM_SEEDS") != "" {
		for _, f := range sim.Sorted(total.tried) {
			fmt.Printf("%-14s %5d of %5d bit\n", f, total.bit[f], total.tried[f])
		}
		fmt.Println(total.outcomes)
		fmt.Printf("browsers: %+v; checks of finality: %v\n", total.browsers, total.finality)
		fmt.Printf("P5 was looked at for %.2f hours\n", total.watched.Hours())
		fmt.Printf("%d seeds, %.2f simulated hours, %d faults that bit, %d operations, %d of them from the memory of applications, %d violations\n",
			total.seeds, total.simulated.Hours(), total.bites, total.operations, total.remembered, total.violations)
	}
	if seeds := os.Getenv("KEYQUORUM_SEEDS"); seeds != "" && code == 0 {
		for _, missing := range lacking() {
			fmt.Println(missing)
			code = 1
		}
	}
	os.Exit(code)
}

// Minimums for a run of as many seeds as CI uses. They show that the run really tested something: every kind of fault had an
// effect, and applications answered from their memory.
const (
	bitesPerSeed      = 4 // 2,000 in 500
	rememberedPerSeed = 100
	watchedPerHour    = 0.25
	seedsForEachFault = 500
)

// lacking says which minimums the run has not reached.
func lacking() (short []string) {
	if total.seeds < 50 { // with few seeds, the rare faults may be missing by chance
		return nil
	}
	if least := bitesPerSeed * total.seeds; total.bites < least {
		short = append(short, fmt.Sprintf("FAIL: %d faults bit in %d seeds, and at least %d should", total.bites, total.seeds, least))
	}
	if least := rememberedPerSeed * total.seeds; total.remembered < least {
		short = append(short, fmt.Sprintf("FAIL: applications accepted %d tokens from their memory in %d seeds, and at least %d should", total.remembered, total.seeds, least))
	}
	if hours := total.simulated.Hours(); total.watched.Hours() < watchedPerHour*hours {
		short = append(short, fmt.Sprintf("FAIL: P5 was looked at for %.2f of %.2f hours", total.watched.Hours(), hours))
	}
	short = append(short, lackingLogins()...)
	if total.seeds < seedsForEachFault {
		return short
	}
	for _, f := range sim.Drawn() {
		if total.bit[f] == 0 {
			short = append(short, fmt.Sprintf("FAIL: %s was tried %d times in %d seeds, and never bit", f, total.tried[f], total.seeds))
		}
	}
	return short
}

// lackingLogins is lacking for sessions that can refresh.
func lackingLogins() (short []string) {
	for _, c := range []struct {
		what        string
		got, per100 int
	}{
		{"lost responses", total.browsers.Lost, 200},
		{"promotions", total.browsers.Promotions, 100},
		{"repeated offers", total.browsers.Repeats, 50},
		{"detected copies", total.browsers.Detected, 20},
		{"checks after SetClaims", total.finality["SetClaims"], 50},
		{"checks after RevokeOthers", total.finality["RevokeOthers"], 50},
		{"checks after the logout of an adopted session", total.finality["Revoke"], 25},
		{"checks after a replacing Login", total.finality["Login"], 50},
	} {
		if least := c.per100 * total.seeds / 100; c.got < least {
			short = append(short, fmt.Sprintf("FAIL: %d %s in %d seeds, want %d", c.got, c.what, total.seeds, least))
		}
	}
	return short
}

func add(r sim.Report) {
	total.Lock()
	defer total.Unlock()
	total.seeds++
	total.bites += r.Bites()
	total.operations += r.Operations
	total.violations += len(r.Violations)
	total.simulated += r.Simulated
	total.watched += r.Watched
	total.remembered += r.Remembered
	total.browsers.Add(r.Browsers)
	for call, n := range r.Finality {
		total.finality[call] += n
	}
	for f, n := range r.Tried {
		total.tried[f] += n
		total.bit[f] += r.Bit[f]
	}
	for o, n := range r.Outcomes {
		total.outcomes[o] += n
	}
}

// number returns a number from the environment.
func number(t *testing.T, name string, otherwise uint64) uint64 {
	t.Helper()
	text := os.Getenv(name)
	if text == "" {
		return otherwise
	}
	n, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		t.Fatalf("%s: %v", name, err)
	}
	return n
}

// TestSeeds runs KEYQUORUM_SEEDS seeds, starting with KEYQUORUM_SEED_FROM.
func TestSeeds(t *testing.T) {
	few := uint64(5)
	if testing.Short() {
		few = 2
	}
	from, n := number(t, "KEYQUORUM_SEED_FROM", 1), number(t, "KEYQUORUM_SEEDS", few)
	for seed := from; seed < from+n; seed++ {
		t.Run(strconv.FormatUint(seed, 10), func(t *testing.T) {
			t.Parallel()
			r := sim.Run(t, seed, sim.Options{})
			add(r)
			if len(r.Violations) > 0 {
				t.Errorf("%d violations\n%s", len(r.Violations), r.Story())
			} else if n == 1 {
				t.Log(r.Story())
			}
		})
	}
}

// TestOnePortAtATime injects no other faults, so that the check whether a majority serves is always on.
func TestOnePortAtATime(t *testing.T) {
	for seed := range uint64(3) {
		t.Run(strconv.FormatUint(seed, 10), func(t *testing.T) {
			t.Parallel()
			r := sim.Run(t, seed, sim.Options{Faults: []sim.Fault{sim.Port}, Duration: 28 * time.Second})
			add(r)
			if len(r.Violations) > 0 {
				t.Errorf("%d violations\n%s", len(r.Violations), r.Story())
			}
		})
	}
}

// kept are seeds that once found something rare: a fault, planted or since fixed, that most seeds do not show, or a check that
// was too strict.
var kept = map[uint64]string{
	25:     "a waiter that joins a round already asked reads an old state",
	52:     "a leader that has learned the time only a moment ago has nothing rotated yet",
	62:     "a login replaces nothing, and does not wait, while everybody is being revoked",
	234:    "on slow links, with messages delayed, a rotation takes more than a second",
	5138:   "a transfer of leadership that hangs in an earlier term refuses all writes later",
	105031: "a node that was without the others for long carries the time on by a clock that is a tenth off",
}

// TestKept runs the kept seeds.
func TestKept(t *testing.T) {
	for seed, why := range kept {
		t.Run(strconv.FormatUint(seed, 10), func(t *testing.T) {
			t.Parallel()
			r := sim.Run(t, seed, sim.Options{})
			add(r)
			if len(r.Violations) > 0 {
				t.Errorf("%s: %d violations\n%s", why, len(r.Violations), r.Story())
			}
		})
	}
}

// TestRare runs faults that most seeds do not have, each by itself. Two of them make the members' states differ, by different logs and
// with the same log. The members have to notice this, and to agree in the end.
func TestRare(t *testing.T) {
	n := number(t, "KEYQUORUM_SEEDS", 2)
	for _, f := range []sim.Fault{sim.Misread, sim.PutBack, sim.Comeback, sim.ClocksOff, sim.DiskFill} {
		for seed := uint64(1); seed <= n; seed++ {
			t.Run(fmt.Sprintf("%s/%d", f, seed), func(t *testing.T) {
				t.Parallel()
				r := sim.Run(t, seed, sim.Options{Faults: []sim.Fault{f}, Duration: 30 * time.Second})
				add(r)
				if len(r.Violations) > 0 || r.Bit[f] == 0 {
					t.Errorf("%d violations, and %d of %d faults bit\n%s", len(r.Violations), r.Bit[f], r.Tried[f], r.Story())
				} else if n == 1 {
					t.Log(r.Story())
				}
			})
		}
	}
}

// TestReturns runs the faults in which a member returns to an old cluster.
func TestReturns(t *testing.T) {
	for _, f := range []sim.Fault{sim.CleanReturn, sim.CrashReturn, sim.SlowSnapshot} {
		for seed := range number(t, "KEYQUORUM_SEEDS", 1) {
			t.Run(fmt.Sprintf("%s/%d", f, seed), func(t *testing.T) {
				t.Parallel()
				r := sim.Run(t, seed, sim.Options{Faults: []sim.Fault{f}, Duration: 3 * time.Second})
				add(r)
				if len(r.Violations) > 0 || r.Bit[f] == 0 {
					t.Errorf("%d violations, and %d faults bit\n%s", len(r.Violations), r.Bit[f], r.Story())
				}
			})
		}
	}
}
