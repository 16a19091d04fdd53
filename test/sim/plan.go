package sim

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// Fault is a kind of fault.
type Fault string

// The faults.
const (
	Crash        Fault = "crash"         // a process crashes, and loses what was not synced
	Blackout     Fault = "blackout"      // all processes crash at once
	Halves       Fault = "halves"        // the members are split into two groups
	OneWay       Fault = "one-way"       // what one member sends to some others is lost
	Bridge       Fault = "bridge"        // the members are split into two groups, and one member reaches both
	Lone         Fault = "lone"          // one member is disconnected
	Holding      Fault = "holding"       // messages from one member to another are held back, and all arrive at the end
	Slow         Fault = "slow"          // links are slow
	Resets       Fault = "resets"        // connections break
	Messages     Fault = "messages"      // Raft's messages are lost, delayed, repeated or reordered
	Pause        Fault = "pause"         // a member is frozen while its clocks continue
	WallJump     Fault = "wall-jump"     // a wall clock is wrong
	Rate         Fault = "rate"          // a monotonic clock runs fast or slow
	Restart      Fault = "restart"       // a process is stopped in an orderly way, and restarted
	Transfer     Fault = "transfer"      // leadership is transferred
	Replace      Fault = "replace"       // a member is removed, wiped, and added as a new one
	Wipe         Fault = "wipe"          // a member loses its disk
	Lag          Fault = "lag"           // a member falls so far behind that it needs a snapshot
	DiskHang     Fault = "disk-hang"     // disk writes block
	DiskFail     Fault = "disk-fail"     // disk writes fail
	DiskFill     Fault = "disk-fill"     // audit records fill the disks of some voters, before the callers start
	ExpiryStorm  Fault = "expiry-storm"  // many tokens expire in the same second
	Port         Fault = "port"          // a firewall blocks one port of one member
	Stall        Fault = "stall"         // a snapshot transfer stalls, and its sender is disconnected or frozen
	Rot          Fault = "rot"           // a bit flips in the metadata of a snapshot on disk
	Comeback     Fault = "comeback"      // the leader crashes with entries that only it has; the next leader's disk is slow at first
	Misread      Fault = "misread"       // a follower reads a log entry with a flipped bit, and applies it
	PutBack      Fault = "put-back"      // an old copy of a member's disk is restored, and acknowledged writes are lost
	Rollout      Fault = "rollout"       // voters are wiped and replaced one after another, by readiness alone
	Readdress    Fault = "readdress"     // the address of a member that is down is given to a new node
	ClocksOff    Fault = "clocks-off"    // the wall clocks of a majority are wrong, before the callers start
	AppPause     Fault = "app-pause"     // an application is frozen, and goes on with its memory
	AppMove      Fault = "app-move"      // the node that gives an application its leases refuses its connections
	AppRestart   Fault = "app-restart"   // an application crashes, or ends, and starts again
	AppBalanced  Fault = "app-balanced"  // a round-robin balancer spreads an application's requests over the nodes
	AppOutage    Fault = "app-outage"    // the application with grace reaches no node
	CleanReturn  Fault = "clean-return"  // a member with a snapshot returns long after an orderly stop
	CrashReturn  Fault = "crash-return"  // the same after a crash
	SlowSnapshot Fault = "slow-snapshot" // the leader takes new snapshots faster than it can send one
	LateCalls    Fault = "late-calls"    // writes arrive again, or only, seconds after they were sent
	Greedy       Fault = "greedy"        // a user refreshes in a loop, keeps logging in, and sends made-up tokens
	firstApp           = 100             // the first application, in place of a member
	leaderTarget       = -1              // the member that leads when the step begins
	none               = -2              // no member
	warmUp             = 2 * time.Second // time without faults at the beginning
)

// Plan is everything that a seed decides: the cluster's settings and the schedule of faults.
type Plan struct {
	Nodes int
	// Replicas is the number of additional members that never vote.
	Replicas    int
	Mode        v1.Settings_Mode
	ForgetAfter time.Duration
	// SnapshotInterval, SnapshotThreshold and TrailingLogs are settings of the nodes.
	SnapshotInterval                time.Duration
	SnapshotThreshold, TrailingLogs uint64
	Users                           int
	// Duration is how long the faults and the workload last.
	Duration time.Duration
	// Before is a step before the workload starts; its Fault is empty if there is none.
	Before Step
	Steps  []Step
	// After is a step after the cluster has healed; its Fault is empty if there is none.
	After Step
	// Old is set if all members have snapshots and truncated logs before the first fault.
	Old bool
	// Grace is that of one application; zero if none has any.
	Grace time.Duration
}

// Step is one fault.
type Step struct {
	Fault Fault
	// At is when the fault begins, and For how long it lasts.
	At, For time.Duration
	// Who is the affected member, as an index; leaderTarget for the one that leads. Other is a second member.
	Who, Other int
	// Side is a set of members, by index.
	Side []int
	// By is the size of the fault, if it has one.
	By time.Duration
	// Factor is the rate of a clock.
	Factor float64
	// Messages says what happens to Raft's messages.
	Messages messageFaults
	// Firewall says which port is blocked.
	Firewall firewall
	// Apart disconnects a member while it is removed, so that it does not learn of its removal. Moved transfers leadership
	// right after the removal.
	Apart, Moved bool
	// Hangs has requests get no answer, where they would fail at once.
	Hangs bool
	// Idle has the application get no requests for longer than the idle limit, before its outage.
	Idle bool
}

func (s Step) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%8v %-12s", s.At.Round(time.Millisecond), s.Fault)
	if s.Who != none {
		fmt.Fprintf(&b, " %s", place(s.Who))
	}
	if s.Other != none {
		fmt.Fprintf(&b, " and %s", place(s.Other))
	}
	if len(s.Side) > 0 {
		fmt.Fprintf(&b, " with")
		for _, i := range s.Side {
			fmt.Fprintf(&b, " %s", place(i))
		}
	}
	if s.By != 0 {
		fmt.Fprintf(&b, " by %v", s.By)
	}
	if s.Factor != 0 {
		fmt.Fprintf(&b, " at %.3f", s.Factor)
	}
	if s.Messages != (messageFaults{}) {
		fmt.Fprintf(&b, " %+v", s.Messages)
	}
	if s.Firewall != (firewall{}) {
		fmt.Fprintf(&b, " %+v", s.Firewall)
	}
	if s.Apart {
		fmt.Fprint(&b, " while it is cut off")
	}
	if s.Idle {
		fmt.Fprint(&b, " after it was idle")
	}
	if s.Hangs {
		fmt.Fprint(&b, ", whose requests hang,")
	}
	if s.Moved {
		fmt.Fprint(&b, ", and another leads then,")
	}
	fmt.Fprintf(&b, " for %v", s.For.Round(time.Millisecond))
	return b.String()
}

func place(i int) string {
	switch {
	case i == leaderTarget:
		return "the leader"
	case i >= firstApp:
		return fmt.Sprintf("app-%d", i-firstApp+1)
	}
	return fmt.Sprintf("n%d", i+1)
}

func (p Plan) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%d nodes and %d replicas, mode %s, forget after %v, snapshots every %v at %d entries with %d trailing, %d users, %v\n",
		p.Nodes, p.Replicas, p.Mode, p.ForgetAfter, p.SnapshotInterval, p.SnapshotThreshold, p.TrailingLogs, p.Users, p.Duration)
	if p.Grace != 0 {
		fmt.Fprintf(&b, "%s has a grace of %v\n", place(firstApp+frontApp), p.Grace)
	}
	if p.Before.Fault != "" {
		fmt.Fprintln(&b, p.Before)
	}
	for _, s := range p.Steps {
		fmt.Fprintln(&b, s)
	}
	if p.After.Fault != "" {
		fmt.Fprintln(&b, p.After)
	}
	return b.String()
}

// NewPlan returns the plan of a seed. Options that are set replace what the seed would choose.
func NewPlan(seed uint64, opts Options) Plan {
	r := source(seed, "plan")
	p := Plan{
		Nodes: 3, Mode: v1.Settings_OVERLAP, Users: 5 + r.IntN(3), Duration: time.Duration(35+r.IntN(20)) * time.Second,
		SnapshotInterval: time.Duration(1+r.IntN(4)) * time.Second, SnapshotThreshold: uint64(30 + r.IntN(200)),
		TrailingLogs: uint64(4 + r.IntN(60)),
	}
	if r.IntN(4) == 0 {
		p.Nodes = 5
	}
	if r.IntN(3) == 0 {
		p.Mode = v1.Settings_STRICT
	}
	if r.IntN(5) == 0 {
		p.ForgetAfter = time.Duration(2+r.IntN(10)) * time.Second
	}
	if opts.Nodes != 0 {
		p.Nodes = opts.Nodes
	}
	if opts.Duration != 0 {
		p.Duration = opts.Duration
	}
	p.Steps = (&planner{r: r, plan: &p, only: opts.Faults, free: make(map[string]time.Duration)}).steps()
	p.extend(seed, opts)
	p.planAge(seed, opts.Faults)
	p.Steps = slices.DeleteFunc(p.Steps, func(s Step) bool { return s.Fault == LateCalls || s.Fault == Greedy })
	p.planLateCalls(seed, opts)
	p.planGreed(seed, opts)
	p.planGrace(seed, opts)
	slices.SortStableFunc(p.Steps, func(a, b Step) int { return cmp.Compare(a.At, b.At) })
	return p
}

// extend adds faults with random sources of their own, so that the rest of a seed's plan does not change when a kind of fault
// is added.
func (p *Plan) extend(seed uint64, opts Options) {
	r := source(seed, "replicas")
	if n := r.IntN(6); n < 2 || opts.Replicas { // two seeds in six
		p.Replicas = 1 + n%2
	}
	wanted := func(f Fault) bool { return len(opts.Faults) == 0 || slices.Contains(opts.Faults, f) }
	if p.Replicas > 0 {
		apart := []Fault{Lone, Pause, Crash, Restart}
		p.addSteps(r, slices.DeleteFunc(apart, func(f Fault) bool { return !wanted(f) }), func() int { return p.Nodes + r.IntN(p.Replicas) })
	}
	if r := source(seed, "restarts"); wanted(Restart) {
		p.addSteps(r, []Fault{Restart}, func() int { return r.IntN(p.Nodes+1) - 1 })
	}
	if r := source(seed, "ports"); len(opts.Faults) == 0 && r.IntN(4) == 0 {
		s := Step{Fault: Port, At: warmUp + time.Duration(r.IntN(12_000))*time.Millisecond, Who: r.IntN(p.Nodes+1) - 1, Other: none}
		(&planner{r: r}).firewall(&s)
		if s.At+s.For <= p.Duration {
			p.Steps = append(p.Steps, s)
		}
	}
	p.changeBits(seed, opts, wanted)
	if r := source(seed, "rollouts"); wanted(Rollout) && (r.IntN(4) == 0 || len(opts.Faults) > 0) {
		p.once(r, Rollout)
	}
	if r := source(seed, "addresses"); wanted(Readdress) && p.Replicas > 0 {
		p.once(r, Readdress)
	}
	if r := source(seed, "stalls"); r.IntN(6) == 0 && wanted(Stall) || slices.Contains(opts.Faults, Stall) {
		// This fault needs a majority without other faults.
		p.Steps = []Step{{Fault: Stall, At: warmUp, For: 20 * time.Second, Who: r.IntN(p.Nodes), Other: none, Apart: r.IntN(2) == 0}}
	}
	// ClocksOff comes before them, and the planner knows no applications.
	p.Steps = slices.DeleteFunc(p.Steps, func(s Step) bool { return s.Fault == ClocksOff || slices.Contains(appFaults, s.Fault) })
	p.Steps = slices.DeleteFunc(p.Steps, func(s Step) bool { return s.Fault == DiskFill })
	p.troubleApps(seed, wanted)
	if wanted(ClocksOff) {
		p.clocksOff(source(seed, "clocks"), len(opts.Faults) > 0)
	}
	if wanted(DiskFill) {
		p.fillDisks(seed, len(opts.Faults) > 0)
	}
}

// planLateCalls has writes arrive late in half of the seeds, for as long as the workload lasts.
func (p *Plan) planLateCalls(seed uint64, opts Options) {
	if source(seed, "late calls").IntN(2) == 0 && len(opts.Faults) == 0 || opts.asks(LateCalls) {
		p.Steps = append(p.Steps, Step{Fault: LateCalls, For: p.Duration, Who: none, Other: none})
	}
}

// has reports whether one of the steps has the fault.
func (p *Plan) has(f Fault) bool {
	return slices.ContainsFunc(p.Steps, func(s Step) bool { return s.Fault == f })
}

// troubleApps adds faults of each kind to each application.
func (p *Plan) troubleApps(seed uint64, wanted func(Fault) bool) {
	for _, f := range appFaults {
		for i := range apps {
			if wanted(f) && f != AppOutage {
				p.addSteps(source(seed, fmt.Sprintf("%s %d", f, i)), []Fault{f}, func() int { return firstApp + i })
			}
		}
	}
}

// clocksOff makes the clocks of a majority wrong at the beginning: always, or for one seed in eight.
func (p *Plan) clocksOff(r *rand.Rand, always bool) {
	if r.IntN(8) == 0 || always {
		by := time.Duration(90+r.IntN(48*60)) * time.Second
		if r.IntN(3) == 0 {
			by = -by
		}
		most := p.Nodes/2 + 1
		p.Before = Step{
			Fault: ClocksOff, For: time.Duration(1+r.IntN(8)) * time.Second, By: by, Side: r.Perm(p.Nodes)[:most+r.IntN(p.Nodes-most+1)],
			Who: r.IntN(p.Nodes+1) - 1, Other: none,
		}
	}
}

// changeBits adds flipped bits on disks and in memory.
func (p *Plan) changeBits(seed uint64, opts Options, wanted func(Fault) bool) {
	if r := source(seed, "rotten"); r.IntN(3) == 0 && wanted(Rot) {
		p.addSteps(r, []Fault{Rot}, func() int { return r.IntN(p.Nodes) })
	}
	if r := source(seed, "misread"); len(opts.Faults) == 0 && r.IntN(4) == 0 {
		p.addSteps(r, []Fault{Misread}, func() int { return r.IntN(p.Nodes + p.Replicas) })
	}
}

// once adds one step with this fault.
func (p *Plan) once(r *rand.Rand, f Fault) {
	p.Steps = append(p.Steps, Step{
		Fault: f, At: warmUp + time.Duration(r.Int64N(int64(p.Duration/2))), For: time.Duration(r.IntN(5000)) * time.Millisecond,
		Who: r.IntN(p.Nodes+1) - 1, Other: none,
	})
}

// addSteps adds steps with some of the faults, one after another. They may overlap with the planner's own steps: they affect
// other members, or are undone without side effects.
func (p *Plan) addSteps(r *rand.Rand, faults []Fault, who func() int) {
	if len(faults) == 0 {
		return
	}
	for at := warmUp + time.Duration(r.IntN(12_000))*time.Millisecond; ; {
		s := Step{Fault: faults[r.IntN(len(faults))], At: at, For: time.Duration(300+r.IntN(7000)) * time.Millisecond, Who: who(), Other: none}
		if at += s.For + time.Duration(8000+r.IntN(20_000))*time.Millisecond; s.At+s.For > p.Duration {
			return
		}
		p.Steps = append(p.Steps, s)
	}
}

// planner chooses steps at random. Faults of one class never overlap if the end of one would undo the other.
type planner struct {
	r    *rand.Rand
	plan *Plan
	only []Fault
	free map[string]time.Duration // when the next fault of a class may begin
}

// odds has the weight and the class of each fault.
var odds = []struct {
	fault  Fault
	weight int
	class  string
}{
	{Crash, 14, "crash"},
	{Blackout, 2, "crash"},
	{Halves, 8, "links"},
	{OneWay, 8, "links"},
	{Bridge, 4, "links"},
	{Lone, 10, "links"},
	{Holding, 6, "links"},
	{Slow, 6, "slow"},
	{Resets, 5, ""},
	{Messages, 12, "messages"},
	{Pause, 10, "pause"},
	{WallJump, 7, "wall"},
	{Rate, 5, "rate"},
	{Transfer, 8, "transfer"},
	{Replace, 5, "links"},
	{Wipe, 3, ""},
	{Lag, 5, "links"},
	{DiskHang, 5, "disk"},
	{DiskFail, 4, "disk"},
	{ExpiryStorm, 5, "storm"},
	{Port, 0, "ports"},     // added by extend, or on request
	{Comeback, 0, "links"}, // only on request
	{Stall, 0, "links"},    // added by extend
	{Rot, 0, ""},           // added by extend
	{Misread, 0, ""},       // added by extend
	{PutBack, 0, "links"},  // only on request
	{Rollout, 0, ""},       // added by extend
	{Readdress, 0, ""},
	{ClocksOff, 0, ""},
	{DiskFill, 0, ""},
	{AppPause, 0, ""}, // added by extend
	{AppMove, 0, ""},
	{AppRestart, 0, ""},
	{AppBalanced, 0, ""},
	{AppOutage, 0, ""}, // added by planGrace
	{LateCalls, 0, ""},
	{Greedy, 0, ""},      // added by planGreed
	{CleanReturn, 0, ""}, // added by planAge
	{CrashReturn, 0, ""},
	{SlowSnapshot, 0, ""},
}

// appFaults are about applications. No node may notice them.
var appFaults = []Fault{AppPause, AppMove, AppRestart, AppBalanced, AppOutage}

// Drawn returns the faults that a plan can have without a request for them.
func Drawn() []Fault {
	drawn := append([]Fault{Restart, Port, Rot, Stall, Misread, Rollout, Readdress, ClocksOff, DiskFill, LateCalls, Greedy}, appFaults...)
	for _, o := range odds {
		if o.weight > 0 {
			drawn = append(drawn, o.fault)
		}
	}
	return append(drawn, lateFaults...)
}

func (p *planner) steps() []Step {
	var steps []Step
	at := warmUp
	for {
		at += time.Duration(300+p.r.IntN(4200)) * time.Millisecond
		s := p.draw(at)
		if at+s.For > p.plan.Duration {
			break
		}
		if p.admit(s) {
			steps = append(steps, s)
		}
	}
	slices.SortStableFunc(steps, func(a, b Step) int { return cmp.Compare(a.At, b.At) })
	return steps
}

// admit reports whether the step does not overlap with another one of its class.
func (p *planner) admit(s Step) bool {
	for _, o := range odds {
		if o.fault != s.Fault || o.class == "" {
			continue
		}
		if s.At < p.free[o.class] {
			return false
		}
		p.free[o.class] = s.At + s.For + time.Second
	}
	return true
}

// pick chooses one of the wanted faults, by weight.
func (p *planner) pick() Fault {
	total := 0
	for _, o := range odds {
		total += p.weight(o.fault, o.weight)
	}
	n := p.r.IntN(total)
	for _, o := range odds {
		if n -= p.weight(o.fault, o.weight); n < 0 {
			return o.fault
		}
	}
	return Crash
}

func (p *planner) weight(f Fault, usual int) int {
	if len(p.only) > 0 && !slices.Contains(p.only, f) {
		return 0
	}
	if len(p.only) > 0 {
		return max(usual, 1)
	}
	return usual
}

// draw creates a random step.
func (p *planner) draw(at time.Duration) Step {
	s := Step{Fault: p.pick(), At: at, For: time.Duration(500+p.r.IntN(6000)) * time.Millisecond, Who: p.who(), Other: none}
	if shape := p.shape(&s); shape != nil {
		shape()
	}
	return s
}

// shape returns a function that sets the parts of a step that only its kind of fault has.
func (p *planner) shape(s *Step) func() {
	return map[Fault]func(){
		Blackout:    func() { s.Who = none },
		Slow:        func() { s.Who, s.By = none, time.Duration(5+p.r.IntN(200))*time.Millisecond },
		ExpiryStorm: func() { s.Who = none },
		Halves:      func() { s.Side, s.For, s.Who = p.side(), s.For+3*time.Second, none },
		OneWay:      func() { s.Side = p.side() },
		Bridge:      func() { s.Who, s.Side = p.r.IntN(p.plan.Nodes), p.side() },
		Lone:        func() { s.For += time.Duration(p.r.IntN(9000)) * time.Millisecond },
		Holding:     func() { s.Other = p.r.IntN(p.plan.Nodes) },
		Resets:      func() { s.For = 0 },
		Messages:    func() { s.Who, s.Messages, s.For = none, p.messageFaults(), s.For+2*time.Second },
		WallJump:    func() { s.By, s.For = p.jump(), s.For+3*time.Second },
		Rate:        func() { s.Factor = 0.9 + 0.2*p.r.Float64() },
		Transfer:    func() { s.Who, s.For = none, min(s.For, 2*time.Second) },
		DiskFail:    func() { s.For = min(s.For, 2*time.Second) },
		Lag:         func() { s.For += 8 * time.Second },
		Replace:     func() { s.Apart, s.Moved, s.For = p.r.IntN(3) > 0, p.r.IntN(2) == 0, s.For+2*time.Second },
		Wipe:        func() { s.For = min(s.For, 3*time.Second) },
		Port:        func() { p.firewall(s) },
		Pause:       func() { s.For += time.Duration(p.r.IntN(3)) * 3 * time.Second },
	}[s.Fault]
}

// firewall blocks a port, for longer than a node's state stays fresh.
func (p *planner) firewall(s *Step) {
	s.Firewall = firewall{Port: []string{"7400", "7400", "7401"}[p.r.IntN(3)], In: p.r.IntN(3) > 0, Refuse: p.r.IntN(2) == 0}
	s.Firewall.Out = !s.Firewall.In || p.r.IntN(3) == 0
	if p.r.IntN(2) == 0 {
		s.Who = leaderTarget
	}
	s.For = time.Duration(14_000+p.r.IntN(8000)) * time.Millisecond
}

// jump returns a random offset for a wall clock.
func (p *planner) jump() time.Duration {
	by := time.Duration(600+p.r.IntN(60_000)) * time.Millisecond
	if p.r.IntN(2) == 0 {
		return -by
	}
	return by
}

// who returns a random member, or leaderTarget in three of ten cases.
func (p *planner) who() int {
	if p.r.IntN(10) < 3 {
		return leaderTarget
	}
	return p.r.IntN(p.plan.Nodes)
}

// side returns a random set of members: at least one, and not all.
func (p *planner) side() []int {
	all := p.r.Perm(p.plan.Nodes)
	side := all[:1+p.r.IntN(p.plan.Nodes-1)]
	slices.Sort(side)
	return side
}

func (p *planner) messageFaults() messageFaults {
	chance := func() float64 {
		if p.r.IntN(2) == 0 {
			return 0
		}
		return 0.02 + 0.2*p.r.Float64()
	}
	return messageFaults{
		lose: chance() / 2, mute: chance() / 2, late: chance() / 2, delay: chance(), repeat: 0.02 + chance(),
		most: time.Duration(20+p.r.IntN(700)) * time.Millisecond,
	}
}
