package sim

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/keyquorum/keyquorum/node"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// inject runs the scheduled steps, and returns when all faults are undone.
func (w *World) inject() {
	start := time.Now()
	done := make(chan struct{})
	for _, step := range w.plan.Steps {
		if !w.sleep(time.Until(start.Add(step.At))) {
			break
		}
		go func() {
			defer func() { done <- struct{}{} }()
			w.runStep(step)
		}()
	}
	for range w.plan.Steps {
		<-done
	}
}

// runStep runs one step, and counts it if the fault had an effect.
func (w *World) runStep(s Step) {
	w.countFault(s.Fault, 1)
	defer w.countFault(s.Fault, -1)
	w.note("begins: %v", s)
	proof := w.carryOut(s)
	w.mu.Lock()
	w.tried[s.Fault]++
	if proof != "" {
		w.bites[s.Fault]++
	}
	w.mu.Unlock()
	w.note("ends: %s (%s)", s.Fault, proof)
}

func (w *World) countFault(f Fault, by int) {
	if slices.Contains(appFaults, f) || f == LateCalls || f == Greedy { // they give nodes no excuse
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.faults += by
	w.lastFault = time.Now()
	if f != Port {
		w.others += by
		w.recoveredAt = time.Now().Add(recovery)
	}
}

// sinceFault returns how long ago the last fault ended, and false while there is one.
func (w *World) sinceFault() (time.Duration, bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return time.Since(w.lastFault), w.faults == 0
}

// carryOut injects a fault and undoes it. It returns a proof that the fault had an effect, and "" if it had none.
func (w *World) carryOut(s Step) string {
	return map[Fault]func(Step) string{
		Crash: w.crash, Blackout: w.blackout,
		CleanReturn: w.returns, CrashReturn: w.returns, SlowSnapshot: w.slowSnapshot,
		Halves: w.halves, OneWay: w.oneWay, Bridge: w.bridge, Lone: w.lone,
		Holding: w.holding, Slow: w.slow, Resets: w.resets, Messages: w.messages,
		Pause: w.pause, WallJump: w.wallJump, Rate: w.rate,
		Transfer: w.transfer, Restart: w.restart, Replace: w.replace, Wipe: w.wipe, Lag: w.lag,
		DiskHang: w.diskHang, DiskFail: w.diskFail, DiskFill: w.diskFill, ExpiryStorm: w.expiryStorm,
		Comeback: w.comeback, Port: w.port, Stall: w.stall, Rot: w.rot, Misread: w.misread, PutBack: w.putBack,
		Rollout: w.rollout, Readdress: w.readdress, ClocksOff: w.clocksOff,
		AppPause: w.appPause, AppMove: w.appMove, AppRestart: w.appRestart, AppBalanced: w.appBalanced, AppOutage: w.appOutage,
		LateCalls: w.lateCalls, Greedy: w.greedy,
	}[s.Fault](s)
}

// member returns the member that a step is about.
func (w *World) member(place int) *member {
	if place != leaderTarget {
		return w.members[place]
	}
	if m := w.leader(); m != nil {
		return m
	}
	return w.members[0]
}

// missed says how many entries the others wrote while a member was away.
func (w *World) missed(m *member, before uint64) string {
	for _, other := range w.members {
		if other != m && other.position() > before {
			return fmt.Sprintf("it missed %d entries", other.position()-before)
		}
	}
	return ""
}

func (w *World) crash(s Step) string {
	m := w.member(s.Who)
	led, before := m.leads(), m.position()
	lost, _, _ := m.disk.counts()
	if !m.crash() {
		m.start()
		return ""
	}
	w.sleep(s.For)
	proof := w.missed(m, before)
	if after, _, _ := m.disk.counts(); after > lost {
		proof += fmt.Sprintf(" %d writes were lost", after-lost)
	}
	if leader := w.leader(); led && leader != nil && leader != m {
		proof += " another leads"
	}
	m.start()
	return proof
}

func (w *World) blackout(s Step) string {
	leader := w.leader()
	for _, m := range w.members {
		m.crash()
	}
	w.sleep(s.For)
	for _, m := range w.members {
		m.start()
	}
	if leader == nil || !w.await(10*time.Second, func() bool { return w.leader() != nil }) {
		return ""
	}
	return "a leader was elected anew"
}

func (w *World) pause(s Step) string {
	m := w.member(s.Who)
	led, before := m.leads(), m.position()
	if m.process() == nil {
		return ""
	}
	m.pause()
	w.sleep(s.For)
	proof := w.missed(m, before)
	if leader := w.leader(); led && leader != nil && leader != m {
		proof += " another leads"
	}
	wait := w.verifyOnReturn(m)
	time.Sleep(time.Millisecond) // until the calls have started
	m.resume()
	wait()
	return proof
}

// wallJump changes a wall clock. Steps of this kind do not overlap, so at most a minority of the clocks is wrong.
func (w *World) wallJump(s Step) string {
	m := w.member(s.Who)
	was := m.clocks.jump(s.By)
	w.sleep(s.For)
	proof := ""
	if l := m.process(); l != nil {
		if res, err := l.node.Services.Cluster.Status(context.Background(), &v1.StatusRequest{}); err == nil && res.GetClock().GetOffset() != nil {
			if offset := res.GetClock().GetOffset().AsDuration(); offset.Abs() > 400*time.Millisecond {
				proof = fmt.Sprintf("it found its own clock off by %v", offset)
			}
		}
	}
	m.clocks.jump(was)
	return proof
}

// rate changes the rate of a monotonic clock.
func (w *World) rate(s Step) string {
	m := w.member(s.Who)
	was := m.clocks.run(s.Factor)
	start, mono := time.Now(), m.clocks.Mono()
	w.sleep(s.For)
	passed := time.Since(start)
	drift := m.clocks.Mono() - mono - time.Duration(was*float64(passed))
	if drift.Abs() > 50*time.Millisecond {
		return fmt.Sprintf("its clock shows %v more than it would have", drift)
	}
	return ""
}

// lag disconnects a member until the others have deleted log entries that it needs.
func (w *World) lag(s Step) string {
	m := w.member(s.Who)
	before := w.injector.installed.Load()
	w.cutOff(m)
	end := time.Now().Add(s.For)
	for i := 0; time.Now().Before(end) && w.sleep(30*time.Millisecond); i++ {
		w.filler(fmt.Sprintf("lag-%d", i%20), 30*time.Second)
	}
	w.mend()
	w.await(5*time.Second, func() bool { return w.injector.installed.Load() > before })
	if n := w.injector.installed.Load() - before; n > 0 {
		return fmt.Sprintf("%d snapshots were installed", n)
	}
	return ""
}

// stall makes a member need a snapshot. When the leader has begun to send it, the leader is disconnected or frozen.
func (w *World) stall(s Step) string {
	m := w.member(s.Who)
	w.cutOff(m)
	for i := 0; i < 250 && w.sleep(30*time.Millisecond); i++ {
		w.filler(fmt.Sprintf("stall-%d", i%20), 30*time.Second)
	}
	still := &standstill{sender: make(chan raft.ServerID, 1), over: make(chan struct{})}
	defer close(still.over)
	w.injector.standstill.Store(still)
	defer w.injector.standstill.Store(nil)
	w.mend()
	defer w.mend()
	var sender *member
	select {
	case id := <-still.sender:
		sender = w.members[slices.IndexFunc(w.members, func(m *member) bool { return m.identity() == string(id) })]
	case <-time.After(5 * time.Second):
		return ""
	}
	if s.Apart {
		w.cutOff(sender)
	} else {
		w.net.Freeze(sender.host)
		defer w.net.Thaw(sender.host)
	}
	w.sleep(s.For)
	return "a snapshot stood still"
}

// rot flips a bit on the disk of a member that is down. The member then either starts with its old state, or refuses to start.
// If it refuses, its disk is wiped, as the error message asks, and it joins again.
func (w *World) rot(s Step) string {
	if !w.losing.CompareAndSwap(false, true) {
		return ""
	}
	defer w.losing.Store(false)
	if !w.await(votingTimeout, w.allVoting) {
		return ""
	}
	m := w.member(s.Who)
	id := m.identity()
	m.damaged.Store(false)
	m.crash()
	changed := m.disk.rot()
	m.start()
	w.await(10*time.Second, func() bool { return m.ready() || m.damaged.Load() })
	if m.damaged.Load() {
		if w.renew(m, id) == "" {
			return ""
		}
		changed += ", and the member does not start from that"
	}
	return changed
}

// filler issues a token that is not part of the checked history.
func (w *World) filler(user string, ttl time.Duration) bool {
	leader := w.leader()
	if leader == nil {
		return false
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	_, _, err := direct(ctx, leader, func(ctx context.Context, n *node.Node) (*v1.IssueResponse, error) {
		return n.Services.Tokens.Issue(as(ctx), &v1.IssueRequest{User: user, Ttl: durationpb.New(ttl)})
	})
	return err == nil
}

func (w *World) diskHang(s Step) string {
	m := w.member(s.Who)
	_, before, _ := m.disk.counts()
	m.mu.Lock()
	ends := m.ownEnds
	m.mu.Unlock()
	m.disk.hold()
	w.sleep(s.For)
	m.disk.release()
	m.mu.Lock()
	ends = m.ownEnds - ends
	m.mu.Unlock()
	switch _, after, _ := m.disk.counts(); {
	case ends > 0:
		return "the watchdog ended it"
	case after > before:
		return fmt.Sprintf("%d writes hung", after-before)
	}
	return ""
}

func (w *World) diskFail(s Step) string {
	m := w.member(s.Who)
	_, _, before := m.disk.counts()
	m.disk.fail(true)
	w.sleep(s.For)
	m.disk.fail(false)
	if _, _, after := m.disk.counts(); after > before {
		return fmt.Sprintf("%d writes failed", after-before)
	}
	return ""
}

// stormUsers is the number of users whose tokens expire in the same second.
const stormUsers = 60

func (w *World) expiryStorm(Step) string {
	issued := make(chan bool, stormUsers)
	expires := time.Now().Truncate(time.Second).Add(3 * time.Second)
	for i := range stormUsers {
		go func() { issued <- w.filler(fmt.Sprintf("storm-%d", i), time.Until(expires)) }()
	}
	n := 0
	for range stormUsers {
		if <-issued {
			n++
		}
	}
	w.sleep(time.Until(expires.Add(2500 * time.Millisecond)))
	leader := w.leader()
	if leader == nil || n < stormUsers/2 {
		return ""
	}
	v := leader.view()
	if v == nil {
		return ""
	}
	rotated := 0
	for i := range stormUsers {
		if u, ok := v.Session(fmt.Sprintf("storm-%d", i), ""); ok && u.Active.Earliest == 0 && u.Active.Created >= expires.Add(-time.Second).UnixMilli() {
			rotated++
		}
	}
	if rotated < n/2 {
		return ""
	}
	return fmt.Sprintf("%d keys were rotated", rotated)
}

// comeback crashes a leader that has entries which only its own disk has. The next leader's disk is slow to write the first
// entry of the new term, so that the waits between retries of messages to the crashed node grow. That node restarts as soon as
// the entry is written.
func (w *World) comeback(s Step) string {
	m := w.leader()
	if m == nil || !w.allVoting() {
		return ""
	}
	last := m.disk.last()
	w.cutOff(m)
	w.sleep(300 * time.Millisecond)
	if !m.crash() {
		w.mend()
		return ""
	}
	written := make(chan struct{})
	w.slowWrite.Store(&slowWrite{length: 600*time.Millisecond + s.For/8, written: written})
	w.mend()
	select {
	case <-written:
	case <-time.After(10 * time.Second):
	}
	w.slowWrite.Store(nil)
	w.sleep(5 * time.Millisecond) // until another member has it
	alone := m.disk.last() - last
	m.start()
	w.sleep(3 * time.Second)
	if alone == 0 {
		return ""
	}
	return fmt.Sprintf("%d entries were on its disk alone", alone)
}
