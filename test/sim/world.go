package sim

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"log/slog"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/audit"
	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
	"github.com/keyquorum/keyquorum/internal/seal"
	"github.com/keyquorum/keyquorum/rpc"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/test/internal/browsers"
	"github.com/keyquorum/keyquorum/test/judge"
	"github.com/keyquorum/keyquorum/test/memnet"
)

// World is a simulated cluster with its machines, network, callers and faults.
type World struct {
	seed     uint64
	opts     Options
	plan     Plan
	net      *memnet.Net
	injector *injector
	keyring  *seal.Keyring
	log      *slog.Logger
	members  []*member
	courier  *courier
	// history has the operations on sessions, values those on claims and settings.
	history, values *judge.History
	timely          timely
	books           []*book
	apps            []*app
	browsers        []*browsers.Browser
	bindings        bindings
	// streams is a client with call streams. Its attempts are not counted, so its calls are not in history.
	streams *rpcclient.Client
	began   time.Time
	// records is the audit chain of the healed cluster; nil if it did not heal.
	records []audit.Entry
	// lasted does not include down, the length of the outages.
	lasted, down time.Duration
	// slowed is the one-way delay of the links.
	slowed atomic.Int64
	// slowWrite is the slow write to come; nil for none.
	slowWrite atomic.Pointer[slowWrite]
	// losing is set while a member is lost for good: of three members, a cluster can lose one at a time.
	losing atomic.Bool
	// lossy is set if acknowledged writes can be lost. What callers saw is then not checked, only that the members agree in the
	// end.
	lossy atomic.Bool
	// corruptionSpread is set once a member with a corrupted state has led: others can have installed its snapshot.
	corruptionSpread atomic.Bool
	// excused is set if the only goroutines left are those that a library is known to leak.
	excused bool

	// over stops the background goroutines; running waits for them.
	over    atomic.Bool
	ending  chan struct{}
	running sync.WaitGroup

	mu         sync.Mutex
	violations []string
	suspicions []suspicion
	finality   map[string]int
	front      FrontCounts
	ended      map[string]ended // by user
	notes      []string
	bites      map[Fault]int
	tried      map[Fault]int
	// lastFault is when a fault last began or ended.
	lastFault time.Time
	// faults counts the present faults, others those that are not about one port.
	faults, others int
	// recoveredAt is when the cluster must have recovered from the last of the others.
	recoveredAt time.Time
}

func as(ctx context.Context) context.Context {
	return rpc.WithOrigin(ctx, fsm.Origin{Actor: "sim", Source: "127.0.0.1", Node: "sim"})
}

func newWorld(seed uint64, opts Options, keyring *seal.Keyring) *World {
	w := &World{
		seed: seed, opts: opts, net: memnet.New(), injector: &injector{wires: make(map[raft.ServerID]*wire)},
		keyring: keyring, log: quiet, history: new(judge.History), values: new(judge.History), began: time.Now(), ending: make(chan struct{}),
		bites: make(map[Fault]int), tried: make(map[Fault]int), finality: make(map[string]int), ended: make(map[string]ended),
		bindings: bindings{devices: make(map[string]*boundDevice), counts: make(BindingCounts)},
		timely:   timely{Clocks: judge.Clocks{Every: lookEvery}, lives: make(map[string]*life)},
	}
	if opts.Logger != nil {
		w.log = opts.Logger
	}
	w.plan, w.courier = NewPlan(seed, opts), newCourier(w)
	for i := range w.plan.Nodes + w.plan.Replicas {
		m := w.newMember(fmt.Sprintf("n%d", i+1))
		m.replica = i >= w.plan.Nodes
		w.members = append(w.members, m)
	}
	return w
}

// random returns a separate random source for each purpose, so that one user of randomness does not affect the others.
func (w *World) random(purpose string) *rand.Rand { return source(w.seed, purpose) }

func source(seed uint64, purpose string) *rand.Rand {
	h := fnv.New64a()
	_, _ = h.Write([]byte(purpose))
	return rand.New(rand.NewPCG(seed, h.Sum64()))
}

// at returns the time since the world began.
func (w *World) at() time.Duration { return time.Since(w.began).Round(time.Millisecond) }

// violation records a broken promise.
func (w *World) violation(format string, args ...any) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.violations = append(w.violations, fmt.Sprintf("%v: ", w.at())+fmt.Sprintf(format, args...))
}

// forgive drops the violations recorded so far.
func (w *World) forgive() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.violations = nil
}

// note records an event, for those who investigate a failure.
func (w *World) note(format string, args ...any) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.notes = append(w.notes, fmt.Sprintf("%v: ", w.at())+fmt.Sprintf(format, args...))
}

// sleep waits for d, and returns false if the world ends first.
func (w *World) sleep(d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-w.ending:
		return false
	}
}

// await waits until ok returns true, for at most d.
func (w *World) await(d time.Duration, ok func() bool) bool {
	for deadline := time.Now().Add(d); !ok(); {
		if time.Now().After(deadline) || !w.sleep(20*time.Millisecond) {
			return false
		}
	}
	return true
}

// leader returns a member that leads; nil if there is none.
func (w *World) leader() *member {
	for _, m := range w.members {
		if m.leads() {
			return m
		}
	}
	return nil
}

// found starts all members, and founds the cluster at the first.
func (w *World) found() bool {
	for _, m := range w.members {
		m.start()
	}
	wanted := uint32(w.plan.Nodes)
	settings := &v1.Settings{
		Mode: w.plan.Mode, WantedVoters: &wanted, MinTtl: durationpb.New(time.Second),
		ForgetAfter: durationpb.New(w.plan.ForgetAfter),
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	first := w.values.Begin(judge.Set, maxTTL)
	first.Value = fsm.DefaultSettings().MaxTTL.String()
	_, err := w.members[0].process().node.Services.Cluster.Init(as(ctx), &v1.InitRequest{Settings: settings})
	if w.record(first, err); err != nil {
		w.violation("the cluster could not be founded: %v", err)
		return false
	}
	if !w.await(2*time.Minute, w.settled) {
		w.violation("the new cluster did not settle: %s", w.unsettled())
		return false
	}
	return true
}

// settled reports whether all members are ready, vote, and have applied the same log.
func (w *World) settled() bool { return w.unsettled() == "" }

// unsettled says why the cluster is not settled; "" if it is.
func (w *World) unsettled() string {
	if missing := w.notVoting(w.members); missing != "" {
		return missing
	}
	for _, m := range w.members[1:] {
		if first := w.members[0]; m.position() != first.position() {
			return fmt.Sprintf("%s has applied %d, %s %d", m.host, m.position(), first.host, first.position())
		}
	}
	return ""
}

// notVoting says why these members do not all serve and vote, as each of them knows it; "" if they do. A hashicorp/raft node
// votes only for candidates that are voters in its own configuration. So until all members have the new configuration, losing
// the leader that made a node a voter can leave a majority that cannot elect a leader.
func (w *World) notVoting(members []*member) string {
	if w.leader() == nil {
		return "nobody leads"
	}
	for _, m := range members {
		l := m.process()
		if l == nil {
			return m.host + " is down"
		}
		if err := l.node.Ready(); err != nil {
			return fmt.Sprintf("%s is not ready: %v", l.name, err)
		}
		res, err := l.node.Services.Cluster.Members(context.Background(), &v1.MembersRequest{})
		if err != nil {
			return err.Error()
		}
		voters, known := 0, len(res.GetMembers())
		for _, m := range res.GetMembers() {
			if m.GetRole() == v1.Member_VOTER {
				voters++
			}
		}
		if voters != w.plan.Nodes || known != len(w.members) {
			return fmt.Sprintf("%d of %d members vote, as %s knows it", voters, known, m.host)
		}
	}
	return ""
}

// calm undoes all faults.
func (w *World) calm() {
	w.net.Heal()
	w.injector.now.Store(nil)
	for _, m := range w.members {
		m.disk.fail(false)
		m.start()
	}
}

// readmit wipes members that find themselves removed after a removal with an unknown outcome, as their error message asks for.
// They then join again.
func (w *World) readmit() {
	for _, m := range w.members {
		if l := m.process(); l != nil && m.maybeRemoved.Load() && errors.Is(l.node.Ready(), fault.ErrRemoved) {
			m.maybeRemoved.Store(false)
			m.empty()
			m.start()
		}
	}
}

// compare compares the members' states, byte for byte. It returns false if they are at different positions.
func (w *World) compare() bool {
	var views []*fsm.View
	for _, m := range w.members {
		v := m.view()
		if v == nil || len(views) > 0 && v.Position() != views[0].Position() {
			return false
		}
		views = append(views, v)
	}
	var first bytes.Buffer
	for i, v := range views {
		var b bytes.Buffer
		if err := v.WriteSnapshot(&b); err != nil {
			w.violation("the state of %s: %v", w.members[i].host, err)
		}
		if i == 0 {
			first = b
		} else if !bytes.Equal(first.Bytes(), b.Bytes()) {
			w.violation("the states of %s and %s at position %d differ", w.members[0].host, w.members[i].host, v.Position())
		}
	}
	return true
}

func bounded(d time.Duration) (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.Background(), d)
}

// stop ends all members in an orderly way, and all background goroutines.
func (w *World) stop() {
	w.over.Store(true)
	close(w.ending)
	for _, m := range w.members {
		m.shutdown()
	}
	w.running.Wait()
}
