package planted

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"text/tabwriter"
	"time"

	"github.com/keyquorum/keyquorum/internal/testkit"
	"github.com/keyquorum/keyquorum/test/model/leases"
	"github.com/keyquorum/keyquorum/test/sim"
)

const (
	// most is the maximum number of seeds for a fault.
	most = 150
	// control is how many of the seeds are run without the fault too.
	control = 3
	// timeout limits one seed with a fault, in real time, so that the search goes on after a world that is stuck.
	// Without a fault, the simulation's own limit applies.
	timeout = 45 * time.Second
)

var chosen = flag.String("faults", "", "the only faults to plant, separated by commas")

// catch says how a fault was found.
type catch struct {
	// By are the checks that found something; none if the fault was not found.
	By []string
	// Seeds is the last seed that was run.
	Seeds uint64
	// Story describes the run.
	Story string `json:",omitempty"`
	// Stuck is set if the last seed did not end.
	Stuck bool
	cpu   time.Duration
	err   error
}

func TestMain(m *testing.M) {
	debug.SetGCPercent(400) // the simulated worlds are small and short-lived
	os.Exit(testkit.Search(m))
}

// faults returns the names of the patches.
func faults(t *testing.T) []string {
	t.Helper()
	all, err := filepath.Glob("*.patch")
	if err != nil || len(all) == 0 {
		t.Fatalf("no patches here: %v", err)
	}
	for i, patch := range all {
		all[i] = strings.TrimSuffix(patch, ".patch")
	}
	return all
}

func TestEachKnownFaultHasAPatch(t *testing.T) {
	all := faults(t)
	known := slices.Concat(slices.Collect(maps.Keys(options)), slices.Collect(maps.Keys(tests)), sample)
	for _, r := range leases.Rules() {
		known = append(known, r.String())
	}
	for _, f := range known {
		if !slices.Contains(all, f) {
			t.Errorf("there is no %s.patch", f)
		}
	}
}

// build applies all patches, and compiles with them the tests of this package and of those that find faults.
func build(t *testing.T) {
	t.Helper()
	folders := []string{"./test/planted"}
	for _, test := range tests {
		folders = append(folders, "./"+test[0])
	}
	slices.Sort(folders)
	compile := "go test -c -vet off -ldflags -w -overlay bin/_planted/overlay.json -o bin/_planted/ " + strings.Join(slices.Compact(folders), " ")
	cmd := exec.CommandContext(t.Context(), "bash", "-ec", "test/planted/overlay; "+compile)
	cmd.Dir = testkit.Root()
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
}

// built returns the test binary of a package that build has compiled.
func built(folder string) string {
	return testkit.Root("bin", "_planted", filepath.Base(folder)+".test")
}

// TestPlanted checks that each fault is found, and that the last of these seeds find nothing without it.
func TestPlanted(t *testing.T) {
	testkit.Full(t)
	build(t)
	all := faults(t)
	switch {
	case *chosen != "":
		all = strings.Split(*chosen, ",")
	case testkit.ByLevel(false, true, false):
		all = slices.DeleteFunc(all, func(f string) bool { return tests[f][0] == "" && !slices.Contains(sample, f) })
	}
	caught := make([]catch, len(all))
	turns := make(chan struct{}, runtime.NumCPU())
	var over sync.WaitGroup
	for i, f := range all {
		over.Go(func() {
			turns <- struct{}{}
			defer func() { <-turns }()
			caught[i] = hunt(f)
		})
	}
	over.Wait()
	t.Logf("\n%s", table(all, caught))
	for i, f := range all {
		if c := caught[i]; c.err != nil || len(c.By) == 0 {
			t.Errorf("%s: caught by %q: %v", f, c.By, c.err)
		}
	}
}

// table returns a table with a line for each fault.
func table(all []string, caught []catch) string {
	var b strings.Builder
	w := tabwriter.NewWriter(&b, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, "fault\tcaught by\tseed\tCPU seconds")
	var total time.Duration
	for i, f := range all {
		c := caught[i]
		fmt.Fprintf(w, "%s\t%s\t%d\t%.1f\n", f, strings.Join(c.By, ", "), c.Seeds, c.cpu.Seconds())
		total += c.cpu
	}
	fmt.Fprintf(w, "all\t\t\t%.1f\n", total.Seconds())
	_ = w.Flush()
	return b.String()
}

// controls has, by folder and name, the run of each test without a fault. Many faults are found by the same test.
var controls sync.Map

// tested runs the test that finds a fault, with and without the fault.
func tested(f, folder, name string) (c catch) {
	run := func(planted string) string {
		cmd := exec.Command(built(folder), "-test.run", "^"+name+"$", "-test.v", "-test.failfast")
		cmd.Dir, cmd.Env = testkit.Root(folder), append(os.Environ(), "KEYQUORUM_FAULT="+planted)
		out, _ := cmd.CombinedOutput() // whether the test has failed is in the output
		c.cpu += cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
		return string(out)
	}
	if out := run(f); strings.Contains(out, "--- FAIL: "+name) {
		c.By = []string{name}
	} else {
		c.err = errors.Join(c.err, errors.New(out))
	}
	sound, _ := controls.LoadOrStore([2]string{folder, name}, sync.OnceValue(func() string { return run("") }))
	if out := sound.(func() string)(); !strings.Contains(out, "--- PASS: "+name) {
		c.err = errors.Join(c.err, fmt.Errorf("without the fault:\n%s", out))
	}
	return c
}

// hunt searches for one fault. If it has both a test and options, both must find it, but the level full runs only the test.
func hunt(f string) catch {
	t, hasTest := tests[f]
	if !hasTest {
		return simulated(f)
	}
	c := tested(f, t[0], t[1])
	if _, both := options[f]; !both || c.err != nil || *chosen == "" && testkit.ByLevel(false, true, false) {
		return c
	}
	also := simulated(f)
	if also.cpu += c.cpu; len(also.By) > 0 {
		also.By = append(also.By, c.By...)
	}
	return also
}

// simulated searches for a fault with the simulation. The process with the fault may panic.
func simulated(f string) catch {
	c := watched(f, f, 1, most)
	for c.Stuck && c.Seeds < most { // a fault can keep a world from ending, which does not count as found by a check
		next := watched(f, f, c.Seeds+1, most)
		next.cpu += c.cpu
		c = next
	}
	if c.err != nil || len(c.By) == 0 {
		return c
	}
	sound := watched(f, "", max(control, c.Seeds)-control+1, c.Seeds)
	c.cpu += sound.cpu
	if c.err = sound.err; len(sound.By) > 0 {
		c.err = fmt.Errorf("without the fault, %q found something at seed %d:\n%s", sound.By, sound.Seeds, sound.Story)
	}
	return c
}

// watched runs seeds with the options of f in a separate process, until a check finds something. planted is the fault that is
// switched on, either f or none ("").
func watched(f, planted string, from, to uint64) catch {
	cmd := exec.Command(built("test/planted"), "-test.run", "^TestSeedsWith$", "-test.timeout", "0")
	cmd.Env = append(os.Environ(), "KEYQUORUM_FAULT="+planted, fmt.Sprintf("KEYQUORUM_PLANTED_SEEDS=%s %d %d", f, from, to))
	var out bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &out
	err := cmd.Run()
	c := outcome(out.String(), err)
	c.cpu = cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
	return c
}

var (
	result = regexp.MustCompile(`(?m)^result (.*)$`)
	begun  = regexp.MustCompile(`(?m)^seed (\d+)$`)
	died   = regexp.MustCompile(`(?m)^panic: (.*)$`)
	// endless matches panics of the test itself because something took too long.
	endless = regexp.MustCompile(`a seed takes too long|the world did not end`)
)

// outcome parses the output of a process. If the process panicked, the panic counts as the check.
func outcome(out string, failure error) (c catch) {
	if m := result.FindStringSubmatch(out); m != nil {
		c.err = json.Unmarshal([]byte(m[1]), &c)
		return c
	}
	seeds := begun.FindAllStringSubmatch(out, -1)
	panicked := died.FindStringSubmatch(out)
	if len(seeds) == 0 || panicked == nil {
		c.err = errors.Join(failure, errors.New(out[max(0, len(out)-3000):]))
		return c
	}
	c.Seeds, c.err = strconv.ParseUint(seeds[len(seeds)-1][1], 10, 64)
	if c.Stuck = endless.MatchString(panicked[1]); c.Stuck {
		c.err = errors.Join(failure, errors.New(out[:min(len(out), 20_000)]))
		return c
	}
	c.By = []string{"a member panics: " + panicked[1]}
	return c
}

// TestSeedsWith runs in the processes that TestPlanted starts.
func TestSeedsWith(t *testing.T) {
	var f string
	var from, last uint64
	if _, err := fmt.Sscan(os.Getenv("KEYQUORUM_PLANTED_SEEDS"), &f, &from, &last); err != nil {
		t.Skip("it is for TestPlanted to start")
	}
	c := catch{Seeds: last}
	for seed := from; seed <= last; seed++ {
		fmt.Printf("seed %d\n", seed)
		watchdog := time.AfterFunc(timeout, tooLong)
		if os.Getenv("KEYQUORUM_FAULT") == "" {
			watchdog.Stop()
		}
		r := sim.Run(t, seed, options[f])
		watchdog.Stop()
		if by := checks(r.Violations); len(by) > 0 {
			c = catch{By: by, Seeds: seed, Story: r.Story()}
			break
		}
	}
	text, err := json.Marshal(c)
	if err != nil {
		t.Fatal(err)
	}
	fmt.Printf("result %s\n", text)
}

// tooLong ends the process, because a bubble that is blocked forever cannot be ended, and its time continues.
func tooLong() {
	stacks := make([]byte, 1<<16)
	panic(fmt.Sprintf("a seed takes too long\n%s", stacks[:runtime.Stack(stacks, true)]))
}

// kinds maps texts in violations to the checks that report them.
var kinds = []struct{ text, check string }{
	{"are not linearizable", "P1 (porcupine)"},
	{"a later change has no higher revision", "P1 (revisions)"},
	{"a newer call has replaced it", "P1 (late calls)"},
	{"P1: ", "P1"},
	{"accepts what it has seen revoked", "P2 (in one state)"},
	{"P2: ", "P2"},
	{"P3: ", "P3"},
	{"went back", "a state went back"},
	{"P4: ", "P4"},
	{"P5: ", "P5"},
	{"P8: ", "P8"},
	{"P9: ", "P9"},
	{"P10: ", "P10"},
	{"P11: ", "P11"},
	{"P12: ", "P12"},
	{"P13: ", "P13"},
	{"finished a snapshot", "snapshots out of order"},
	{"differ", "states differ"},
	{"ended by itself", "a member ended"},
	{"a majority does not serve", "a majority serves"},
	{"return: ", "a member returns"},
	{"greed: ", "a greedy user"},
	{"settle", "does not settle"},
	{"no write for", "no writes with a majority"},
}

// checks returns the checks that found the violations, each once. Goroutines that a fault leaves behind do not count as a
// check.
func checks(violations []string) (by []string) {
	for _, v := range violations {
		line, _, _ := strings.Cut(v, "\n")
		for _, k := range kinds {
			if strings.Contains(line, k.text) {
				by = append(by, k.check)
				break
			}
		}
	}
	slices.SortFunc(by, cmp.Compare[string])
	return slices.Compact(by)
}
