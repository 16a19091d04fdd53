package sim_test

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/internal/testkit"
	"github.com/keyquorum/keyquorum/test/internal/browsers"
	"github.com/keyquorum/keyquorum/test/judge"
	"github.com/keyquorum/keyquorum/test/sim"
)

// total sums up the seeds of TestSeeds.
var total struct {
	sync.Mutex
	seeds, bites, operations, violations int
	remembered                           int
	simulated, watched                   time.Duration
	bit, tried                           map[sim.Fault]int
	outcomes, finality, binding          map[string]int
	browsers                             browsers.Counts
	late                                 map[sim.Delivery]int
	grace                                judge.GraceCounts
	front                                sim.FrontCounts
}

// TestMain prints the sum of all seeds at the end.
func TestMain(m *testing.M) {
	total.bit, total.tried, total.outcomes = make(map[sim.Fault]int), make(map[sim.Fault]int), make(map[string]int)
	total.finality, total.late = make(map[string]int), make(map[sim.Delivery]int)
	total.binding = make(map[string]int)
	debug.SetGCPercent(400) // the worlds are small and short-lived
	flag.Var(&chosen, "seeds", "the seeds to run, such as 17 or 100-200, in place of those of the level")
	code := testkit.Search(m)
	if total.seeds > 0 && (testing.Verbose() || chosen != nil) {
		for _, f := range sim.Sorted(total.tried) {
			fmt.Printf("%-14s %5d of %5d bit\n", f, total.bit[f], total.tried[f])
		}
		fmt.Println(total.outcomes)
		fmt.Printf("browsers: %+v; checks of finality: %v\n", total.browsers, total.finality)
		fmt.Println("bound sessions:", total.binding)
		fmt.Println("late calls:", total.late)
		fmt.Printf("grace: %+v; the front: %+v\n", total.grace, total.front)
		fmt.Printf("P5 was looked at for %.2f hours\n", total.watched.Hours())
		fmt.Printf("%d seeds, %.2f simulated hours, %d faults that bit, %d operations, %d of them from the memory of applications, %d violations\n",
			total.seeds, total.simulated.Hours(), total.bites, total.operations, total.remembered, total.violations)
	}
	if code == 0 {
		for _, missing := range lacking() {
			fmt.Println(missing)
			code = 1
		}
	}
	os.Exit(code)
}

// Minimums for a run of many seeds. They show that the run really tested something: every kind of fault had an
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
	short = slices.Concat(short, lackingLogins(), lackingGrace(), lackingBinding())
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
func lackingLogins() []string {
	return below([]minimum{
		{"lost responses", total.browsers.Lost, 200},
		{"promotions", total.browsers.Promotions, 100},
		{"repeated offers", total.browsers.Repeats, 50},
		{"detected copies", total.browsers.Detected, 20},
		{"checks after SetClaims", total.finality["SetClaims"], 50},
		{"checks after RevokeOthers", total.finality["RevokeOthers"], 50},
		{"checks after the logout of an adopted session", total.finality["Revoke"], 25},
		{"checks after a replacing Login", total.finality["Login"], 50},
	})
}

// lackingBinding is lacking for P13.
func lackingBinding() []string {
	var all []minimum
	for event, per100 := range map[string]int{
		"tokens for the browser's proof": 200, "tokens for the app's proof": 500, "tokens for the thief's copy of a proof": 150,
		"thefts": 5000, "proofs that were held back": 40, "failed registrations": 40, "skipped refreshes": 100, "redirects": 20,
		"logouts": 40, "pages with the status 200": 400, "pages with the status 503": 100,
	} {
		all = append(all, minimum{event + " of bound sessions", total.binding[event], per100})
	}
	return below(all)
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
	total.grace.Add(r.History)
	total.front.Add(r.Front)
	for call, n := range r.Finality {
		total.finality[call] += n
	}
	for event, n := range r.Binding {
		total.binding[event] += n
	}
	for kind, n := range r.Late {
		total.late[kind] += n
	}
	for f, n := range r.Tried {
		total.tried[f] += n
		total.bit[f] += r.Bit[f]
	}
	for o, n := range r.Outcomes {
		total.outcomes[o] += n
	}
}

// seedList is the value of the flag -seeds.
type seedList []uint64

// chosen is nil unless the flag is set.
var chosen seedList

func (l *seedList) String() string { return fmt.Sprint([]uint64(*l)) }

func (l *seedList) Set(text string) error {
	from, to, isRange := strings.Cut(text, "-")
	if !isRange {
		to = from
	}
	first, err1 := strconv.ParseUint(from, 10, 63)
	last, err2 := strconv.ParseUint(to, 10, 63)
	if err1 != nil || err2 != nil || last < first {
		return errors.New("give a seed, or the first and the last of a range: 17, or 100-200")
	}
	*l = seedRange(first, last)
	return nil
}

func seedRange(first, last uint64) (all seedList) {
	for seed := first; seed <= last; seed++ {
		all = append(all, seed)
	}
	return all
}

// eachSeed runs the seeds of the flag, or else the first few, as many as the level asks for.
func eachSeed(t *testing.T, quick, full, deep uint64, test func(t *testing.T, seed uint64)) {
	seeds := chosen
	if seeds == nil {
		seeds = seedRange(1, testkit.ByLevel(quick, full, deep))
	}
	if len(seeds) == 0 {
		testkit.Full(t)
	}
	for _, seed := range seeds {
		t.Run(strconv.FormatUint(seed, 10), func(t *testing.T) {
			t.Parallel()
			test(t, seed)
		})
	}
}

// run runs one seed, and tells its story if it fails or was chosen alone.
func run(t *testing.T, seed uint64, opts sim.Options) sim.Report {
	t.Helper()
	r := sim.Run(t, seed, opts)
	if len(r.Violations) > 0 {
		t.Errorf("%d violations\n%s", len(r.Violations), r.Story())
	} else if len(chosen) == 1 {
		t.Log(r.Story())
	}
	return r
}

// runAlone runs seeds with one kind of fault at a time, which must have an effect.
func runAlone(t *testing.T, quick uint64, d time.Duration, faults ...sim.Fault) {
	for _, f := range faults {
		t.Run(string(f), func(t *testing.T) {
			t.Parallel()
			eachSeed(t, quick, 2, 10, func(t *testing.T, seed uint64) {
				if r := run(t, seed, sim.Options{Faults: []sim.Fault{f}, Duration: d}); r.Bit[f] == 0 {
					t.Errorf("none of %d faults bit\n%s", r.Tried[f], r.Story())
				}
			})
		})
	}
}

// TestSeeds leaves the cluster, the workload and the faults to the seed.
func TestSeeds(t *testing.T) {
	eachSeed(t, 2, 100, 1000, func(t *testing.T, seed uint64) { add(run(t, seed, sim.Options{})) })
}

// TestOnePortAtATime injects no other faults, so that the check whether a majority serves is always on.
func TestOnePortAtATime(t *testing.T) {
	eachSeed(t, 1, 3, 10, func(t *testing.T, seed uint64) {
		run(t, seed, sim.Options{Faults: []sim.Fault{sim.Port}, Duration: 28 * time.Second})
	})
}

// kept are seeds that once found something rare: a fault, planted or since fixed, that most seeds do not show, or a check that
// was too strict.
var kept = map[uint64]string{
	22:     "a login does not wait for a logout of its session that is still waiting",
	25:     "a waiter that joins a round already asked reads an old state",
	52:     "a leader that has learned the time only a moment ago has nothing rotated yet",
	62:     "a login replaces nothing, and does not wait, while everybody is being revoked",
	234:    "on slow links, with messages delayed, a rotation takes more than a second",
	871:    "a good proof for a session that is just ending is called wrong by a node that is behind",
	1244:   "a logout that was refused arrives again late, and ends a session of the user who visits in outages",
	5138:   "a transfer of leadership that hangs in an earlier term refuses all writes later",
	105031: "a node that was without the others for long carries the time on by a clock that is a tenth off",
}

// TestKept runs the kept seeds.
func TestKept(t *testing.T) {
	testkit.Full(t)
	for seed, why := range kept {
		t.Run(strconv.FormatUint(seed, 10), func(t *testing.T) {
			t.Parallel()
			if run(t, seed, sim.Options{}); t.Failed() {
				t.Log("this seed once showed that", why)
			}
		})
	}
}

// TestRare runs faults that most seeds do not have, each by itself. Two of them make the members' states differ, by different logs and
// with the same log. The members have to notice this, and to agree in the end.
func TestRare(t *testing.T) {
	runAlone(t, 0, 30*time.Second, sim.Misread, sim.PutBack, sim.Comeback, sim.ClocksOff, sim.DiskFill)
}

// TestReturns runs the faults in which a member returns to an old cluster.
func TestReturns(t *testing.T) {
	runAlone(t, 1, 3*time.Second, sim.CleanReturn, sim.CrashReturn)
	runAlone(t, 0, 3*time.Second, sim.SlowSnapshot)
}
