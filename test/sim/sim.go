// Package sim runs whole clusters through schedules of random faults, under a random workload of all operations. It checks what
// callers saw against what Keyquorum promises. The code of node, fsm, rpc and client is the real code, with the same wrappers
// around Raft's transport and stores as in production. Network, disks, clocks and gossip are simulated, and time is virtual
// (testing/synctest), so that hours pass in minutes.
//
// A seed decides the plan: the cluster's settings, and which fault affects which member, when, and for how long. Two runs of a
// seed have the same plan, but are not identical, because Go chooses which goroutine runs next.
//
// docs/internals/simulation.md says what is simulated, and what cannot be.
package sim

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"path"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/keyquorum/keyquorum/internal/rpcclient"
	"github.com/keyquorum/keyquorum/internal/seal"
	"github.com/keyquorum/keyquorum/test/internal/browsers"
	"github.com/keyquorum/keyquorum/test/judge"
)

// Options replace parts of what a seed would choose. The zero value replaces nothing.
type Options struct {
	// Nodes is the number of members, and Duration how long faults and workload last. Zero leaves them to the seed.
	Nodes    int
	Duration time.Duration
	// Faults are the only kinds of fault to inject; all if empty.
	Faults []Fault
	// Revoking has callers revoke much more often.
	Revoking bool
	// Replicas has every seed have some.
	Replicas bool
	// Logger receives the nodes' logs; nil discards them.
	Logger *slog.Logger
}

// asks reports whether the options name the fault.
func (o Options) asks(f Fault) bool { return slices.Contains(o.Faults, f) }

// Report is the result of one run.
type Report struct {
	Seed uint64
	Plan Plan
	// Violations are the broken promises; none in a good run.
	Violations []string
	// Notes are the events of the run, in order.
	Notes []string
	// Bit counts the faults of each kind that had a proven effect, Tried all of them.
	Bit, Tried map[Fault]int
	// Operations counts the calls, Outcomes their results.
	Operations int
	Outcomes   map[string]int
	// Simulated is the virtual time that has passed.
	Simulated time.Duration
	History   []*judge.Op
	// Watched is how long P5 was checked. It is checked only after a leader has been able to write for some time.
	Watched time.Duration
	// Remembered counts the tokens that applications accepted from their memory.
	Remembered int
	// Browsers counts the refreshes. Finality counts the tokens that were verified after a call had ended them, by call.
	Browsers browsers.Counts
	Finality map[string]int
	// Front counts the early refreshes and the idle times of the application with grace.
	Front FrontCounts
	// Binding counts what devices with keys and their thieves have done.
	Binding BindingCounts
	// Late counts the late calls that a node has answered.
	Late map[Delivery]int

	// test is the test that takes the seed from its flag -seeds, if the run had options.
	test string
}

// Bites returns the number of faults that had an effect.
func (r Report) Bites() (n int) {
	for _, of := range r.Bit {
		n += of
	}
	return n
}

// Story returns all that is needed to investigate a run.
func (r Report) Story() string {
	var b strings.Builder
	fmt.Fprintf(&b, "seed %d: %s", r.Seed, r.Plan)
	for _, n := range r.Notes {
		fmt.Fprintln(&b, n)
	}
	for _, v := range r.Violations {
		fmt.Fprintf(&b, "VIOLATION %s\n", v)
	}
	fmt.Fprintf(&b, "again: go test ./test/sim -count=1 -v -run %s -seeds %d\n", cmp.Or(r.test, "TestSeeds"), r.Seed)
	return b.String()
}

// sharedKeyring is used by all worlds, since creating a keyring takes longer than many runs.
var sharedKeyring = sync.OnceValues(seal.NewKeyring)

// Run runs one seed in its own synctest bubble.
func Run(t *testing.T, seed uint64, opts Options) Report {
	t.Helper()
	keyring, err := sharedKeyring()
	if err != nil {
		t.Fatal(err)
	}
	var world atomic.Pointer[World]
	defer time.AfterFunc(longestReal, func() { world.Load().stuck(longestReal) }).Stop()
	deadlock := bubble(t, func(*testing.T) {
		w := newWorld(seed, opts, keyring)
		world.Store(w)
		w.live()
	})
	w := world.Load()
	if deadlock != nil && !w.excused {
		w.violation("the bubble: %v", deadlock)
	}
	r := w.report()
	if len(opts.Faults) > 0 && strings.HasSuffix(t.Name(), fmt.Sprint("/", seed)) {
		r.test = path.Dir(t.Name())
	}
	if !w.lossy.Load() {
		w.judgeHistory(&r)
	}
	return r
}

// judgeHistory adds the verdict on what callers saw to a report.
func (w *World) judgeHistory(r *Report) {
	history, violations := r.History, []judge.Violation(nil)
	if w.records != nil { // otherwise the report already says that the cluster did not heal
		history, violations = judge.Resolve(history, w.records)
	}
	rules := judge.Rules{Mode: w.plan.Mode, ForgetAfter: w.plan.ForgetAfter}
	for _, v := range slices.Concat(violations, checkHistory(rules, history), judge.CheckOverwrites(w.values.All())) {
		r.Violations = append(r.Violations, v.String())
	}
	w.checkLogins(r, browsers.Revocations(history))
	w.checkThieves(r)
	w.checkBindings(r)
}

// bubble runs f under virtual time. If goroutines are left at the end, synctest panics; bubble recovers and returns that value,
// so that the test process goes on.
func bubble(t *testing.T, f func(*testing.T)) (deadlock any) {
	t.Helper()
	defer func() { deadlock = recover() }()
	synctest.Test(t, f)
	return nil
}

func (w *World) report() Report {
	w.mu.Lock()
	defer w.mu.Unlock()
	r := Report{
		Seed: w.seed, Plan: w.plan, Violations: w.violations, Notes: w.notes, Bit: w.bites, Tried: w.tried,
		Outcomes: make(map[string]int), Simulated: w.lasted, History: w.history.All(),
		Watched: time.Duration(w.timely.watched.Load()), Finality: w.finality, Late: w.courier.delivered(), Front: w.front,
	}
	r.Operations = len(r.History)
	for _, o := range r.History {
		name := fmt.Sprintf("%s %s", o.Kind, o.Outcome)
		if o.Kind == judge.Verify && o.Outcome == judge.OK {
			name = fmt.Sprintf("verify %s", o.Reason)
		}
		r.Outcomes[name]++
		if o.FromMemory {
			r.Remembered++
		}
	}
	return r
}

// A world that does not end within longest, in virtual time, is blocked forever. One that does not end within longestReal, in
// real time, is in a busy loop.
const (
	longest     = 40 * time.Minute
	longestReal = 4 * time.Minute
)

// stuck ends the test process, because a blocked or busy bubble cannot be stopped.
func (w *World) stuck(after time.Duration) {
	panic(fmt.Sprintf("the world did not end in %v\n%s\n%s", after, w.report().Story(), stacks()))
}

// stacks returns the stacks of all goroutines, also those of other seeds.
func stacks() string {
	for size := 1 << 20; ; size *= 2 {
		buf := make([]byte, size)
		if n := runtime.Stack(buf, true); n < size {
			return string(buf[:n])
		}
	}
}

// live runs a world from start to end.
func (w *World) live() {
	defer time.AfterFunc(longest, func() { w.stuck(longest) }).Stop()
	if w.found() {
		w.runPlan()
	}
	w.stop()
	w.lasted = time.Since(w.began) - w.down
	time.Sleep(time.Minute) // for goroutines that end by themselves
	synctest.Wait()
	left := leftovers()
	own := slices.DeleteFunc(slices.Clone(left), wedgedTransfer)
	if len(own) > 0 {
		w.violation("goroutines are left:\n%s", strings.Join(own, "\n\n"))
	}
	w.excused = len(left) > 0 && len(own) == 0
}

// wedgedTransfer reports whether a stack is one of the two that hashicorp/raft 1.8.0 leaks if a leader is deposed while it
// transfers leadership to a member that does not answer (issue 696).
func wedgedTransfer(stack string) bool {
	return strings.Contains(stack, "raft.(*Raft).leadershipTransfer(") || strings.Contains(stack, "raft.(*Raft).leaderLoop.func2(")
}

// runPlan takes a founded cluster through all phases of its plan.
func (w *World) runPlan() {
	lib, err1 := w.newLibrary(rpcclient.WithInterceptors(judge.Attempts))
	streams, err2 := w.newLibrary(rpcclient.WithStreams())
	if err := errors.Join(err1, err2); err != nil {
		w.violation("the client library: %v", err)
		return
	}
	defer lib.Close()
	defer streams.Close()
	w.streams = streams
	if w.hasLogins() {
		w.openBrowsers(lib)
	}
	if w.hasOutages() {
		w.ageSessions()
	}
	if w.plan.Old {
		w.age(0)
		w.note("all members have snapshots and truncated logs")
	}
	w.runFaults(lib)
	w.checkHealed()
	if w.plan.After.Fault != "" {
		w.runStep(w.plan.After)
		w.checkHealed()
	}
	if w.hasOutages() {
		w.revisit()
	}
}

// runFaults injects the faults while callers use the cluster.
func (w *World) runFaults(lib *rpcclient.Client) {
	for i := range w.plan.Users {
		w.books = append(w.books, &book{user: fmt.Sprintf("user-%d", i)})
	}
	if w.plan.Before.Fault != "" {
		w.runStep(w.plan.Before)
	}
	var all sync.WaitGroup
	for i := range apps {
		w.apps = append(w.apps, w.newApp(i))
	}
	watching := make(chan struct{})
	all.Go(func() { w.watch(watching) })
	var busy sync.WaitGroup
	busy.Go(w.inject)
	until := time.Now().Add(w.plan.Duration)
	busy.Go(func() { w.upgrade(until) })
	busy.Go(func() { w.useAPITokens(until) })
	if w.hasLogins() {
		ada := account{w, "ada"}
		busy.Go(func() { w.changeDevices(until) })
		busy.Go(func() { w.changeRoles(ada, until) })
		busy.Go(func() { w.readRoles(ada, until) })
		busy.Go(func() { w.changeMaxTTL(until) })
		busy.Go(func() { w.useBoundDevices(false, until) })
		busy.Go(func() { w.useBoundDevices(true, until) })
	}
	for _, b := range w.browsers {
		busy.Go(func() { b.Run(context.Background(), until, 4*time.Second) })
	}
	for _, a := range w.apps {
		for i := range handlers {
			busy.Go(func() { a.handle(w.random(fmt.Sprint(a.host, i)), until) })
		}
	}
	if front := w.apps[frontApp]; front.grace != 0 {
		for i := range cookieUsers {
			busy.Go(func() { front.sendCookies(fmt.Sprint(cookiePrefix, i), until) })
		}
	}
	w.work(w.books, lib, until)
	busy.Wait()
	close(watching)
	all.Wait()
	for _, a := range w.apps {
		a.stop(false)
	}
}

// checkHealed undoes all faults, and checks that all members agree with each other and with what callers were told.
func (w *World) checkHealed() {
	w.records = nil
	w.calm()
	if w.lossy.Load() {
		w.forgive()
	}
	if !w.await(90*time.Second, func() bool { w.readmit(); return w.settled() }) {
		w.violation("the healed cluster does not settle: %s", w.unsettled())
		return
	}
	w.finalReads()
	w.checkKeptDevices()
	for range 200 {
		if w.compare() {
			if !w.lossy.Load() {
				w.compareAudit()
			}
			return
		}
		time.Sleep(50 * time.Millisecond)
	}
	w.violation("the members never came to rest at one position")
}

// finalReads reads every user's sessions at the leader, and verifies all live tokens at all members.
func (w *World) finalReads() {
	for _, b := range w.books {
		c := &worker{world: w, book: b, rng: w.random("last look")}
		ctx, cancel := bounded(5 * time.Second)
		for _, token := range b.live() {
			for _, m := range w.members {
				c.judge(ctx, service{member: m}, judge.Bounded, token)
			}
		}
		if leader := w.leader(); leader != nil {
			c.look(ctx, service{member: leader}, judge.Linearizable)
		}
		cancel()
	}
}

// leftovers returns the stacks of the other goroutines that are left in this bubble.
func leftovers() (left []string) {
	buf := make([]byte, 1<<16)
	own := string(buf[:runtime.Stack(buf, false)])
	name := bubbleOf(own)
	if name == "" {
		return nil // this version of Go does not show the bubble
	}
	for i, stack := range strings.Split(stacks(), "\n\n") {
		head, _, _ := strings.Cut(stack, "\n")
		if i > 0 && bubbleOf(head) == name && !strings.Contains(stack, "testing/synctest.Test") && !strings.Contains(stack, "synctest.Run") {
			left = append(left, stack)
		}
	}
	return left
}

// bubbleOf returns the name of the bubble in a stack's first line.
func bubbleOf(stack string) string {
	head, _, _ := strings.Cut(stack, "\n")
	_, name, ok := strings.Cut(head, "synctest bubble ")
	if !ok {
		return ""
	}
	name, _, _ = strings.Cut(name, "]")
	name, _, _ = strings.Cut(name, ",")
	return name
}

// Sorted returns the kinds of fault in a report, in order.
func Sorted(counts map[Fault]int) []Fault { return slices.Sorted(maps.Keys(counts)) }
