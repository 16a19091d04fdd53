package leases_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/rpc"
	peerv1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/peer/v1"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// pod is a process with the credential "shop" that acknowledges at once, until it is killed.
type pod struct {
	kill              context.CancelFunc
	granted, withheld atomic.Int32
}

func (n *node) pod(address string) *pod {
	ctx, kill := context.WithCancel(rpc.WithOrigin(n.t.Context(), fsm.Origin{Actor: "shop", Source: address}))
	p := &pod{kill: kill}
	req := &v1.FollowRequest{CallerId: fmt.Appendf(nil, "%016x", rand.Uint64()), NodeId: "n1", Seen: 1, Begins: true}
	go func() {
		for ctx.Err() == nil {
			res, err := n.Follow(ctx, req)
			if res.GetLease().AsDuration() > 0 {
				p.granted.Add(1)
			} else if err == nil {
				p.withheld.Add(1)
				if res.GetLease() == nil || res.GetNoLeaseBecause() == "" {
					n.t.Errorf("the client is not told to keep polling, or why: %v", res)
					return
				}
			}
			req.Seen, req.Begins = res.GetThrough(), false
		}
	}()
	time.Sleep(time.Second)
	return p
}

func TestACrashingPodCostsItsSiblingsNoLease(t *testing.T) {
	on(t, func(t *testing.T, n *node) {
		sibling := n.pod("10.0.0.1")
		for crash := range 12 {
			p := n.pod("10.0.0.1")
			time.Sleep(4 * time.Second)
			p.kill()
			_, revoke := n.session()
			n.confirmed(revoke(), bound)
			if leased := p.granted.Load() > 0; leased != (crash < 3) {
				t.Errorf("after %d crashes, the pod got leases: %t", crash, leased)
			}
		}
		elsewhere, repaired := n.pod("10.0.0.2"), n.pod("10.0.0.1")
		time.Sleep(12 * time.Second)
		if sibling.withheld.Load() > 0 || elsewhere.withheld.Load() > 0 {
			t.Error("a healthy pod was refused a lease")
		}
		if repaired.granted.Load() == 0 || repaired.withheld.Load() > 10 {
			t.Errorf("a pod that stays up got %d leases after %d polls", repaired.granted.Load(), repaired.withheld.Load())
		}
	})
}

func TestAPauseOfTheNodeIsNotHeldAgainstHolders(t *testing.T) {
	on(t, func(t *testing.T, n *node) {
		for range 5 {
			p := n.pod("10.0.0.1")
			if p.kill(); p.granted.Load() == 0 {
				t.Fatal("the pod got no lease")
			}
			_, revoke := n.session()
			position := revoke()
			n.Report(t.Context(), position)
			time.Sleep(1500 * time.Millisecond) // the node does nothing
			n.Report(t.Context(), position)
			time.Sleep(bound)
		}
	})
}

func TestAReportOmitsNoUserHoweverManyArePending(t *testing.T) {
	on(t, func(t *testing.T, n *node) {
		n.caller()
		ended := make(map[string]uint64)
		for range 1100 {
			user := fmt.Sprint("user-", n.index)
			_, revoke := n.session()
			ended[user] = revoke()
			n.confirmed(n.index, 0)
		}
		_, through, pending := n.Report(t.Context(), n.index)
		if through != n.index || len(pending) >= len(ended) {
			t.Fatalf("%d entries through position %d of %d", len(pending), through, n.index)
		}
		for user, position := range ended {
			if !slices.ContainsFunc(pending, func(p *peerv1.PendingUser) bool {
				return (p.GetUser() == user || p.GetUser() == "") && p.GetPosition() <= position
			}) {
				t.Fatalf("%s is missing", user)
			}
		}
	})
}

// logOutOften ends sessions of ada, each in an entry of its own.
func (n *node) logOutOften(times int) {
	for range times {
		n.apply(fsm.Issue{User: "ada", TTL: time.Hour, Candidate: &fsm.Candidate{Random: rand.Uint64(), Sealed: []byte("ada")}})
		n.confirmed(n.apply(fsm.Revoke{User: "ada"}).Position, 0)
	}
}

func TestOneUserCannotMakeAllLogoutsWaitForAHolder(t *testing.T) {
	on(t, func(t *testing.T, n *node) {
		n.caller() // it hangs
		n.logOutOften(1100)
		_, revoke := n.session()
		revoke()
		_, _, pending := n.Report(t.Context(), n.index)
		if len(pending) != 2 || pending[0].GetUser() == "" || pending[1].GetUser() == "" {
			t.Errorf("want two users by name: %v", pending)
		}
	})
}

// The node has forgotten the keys that ended after the position that the holder has seen.
func TestAHolderIsToldOfItsOwnKeysOnly(t *testing.T) {
	on(t, func(t *testing.T, n *node) {
		n.apply(fsm.Upgrade{Format: 3})
		c := n.caller()
		c.req.Noted = true
		c.acknowledge(c.ask())
		key, revoke := n.session()
		id, _ := fsm.ParseKeyID(key)
		if !n.Keep(t.Context(), c.req.GetCallerId(), id, n.index) {
			t.Fatal("the caller cannot keep a verdict")
		}
		c.acknowledge(c.ask())
		answers := make(chan *v1.FollowResponse)
		go func() { answers <- c.ask() }()
		synctest.Wait()
		n.logOutOften(2)
		n.forgetsBefore = n.index
		revoke()
		n.logOutOften(3)
		res := <-answers
		if res.GetEverything() || !slices.Equal(res.GetEndedKeyIds(), []string{key}) {
			t.Errorf("want only %s: %v", key, res)
		}
		if again := c.ask(); !slices.Equal(again.GetEndedKeyIds(), []string{key}) {
			t.Errorf("that response was lost, and the next is %v", again)
		}
	})
}

// The holder could move to a node of release 0.1.0 that is behind.
func TestBeforeFormat3AHolderIsToldOfAllKeys(t *testing.T) {
	on(t, func(t *testing.T, n *node) {
		c := n.caller()
		c.req.Noted = true
		c.acknowledge(c.ask())
		key, revoke := n.session()
		revoke()
		if res := c.ask(); !slices.Equal(res.GetEndedKeyIds(), []string{key}) {
			t.Errorf("want %s: %v", key, res)
		}
	})
}

// The allowance for clock drift grows with a lease's age. It must not be mistaken for a jump of the log's time.
func TestALongLeaseDelaysUnrelatedLogoutsOnlyAfterATimeJump(t *testing.T) {
	on(t, func(t *testing.T, n *node) {
		settings := fsm.DefaultSettings()
		settings.MaxStaleness = fsm.MaxStalenessLimit
		n.fsm = fsm.New(fsm.Config{})
		n.apply(fsm.Found{ClusterID: "c", Settings: settings, KeyringCheck: []byte("check")})
		n.cfg.State = n.fsm.State
		n.start()
		c := n.caller()
		c.req.Noted = true
		asked := time.Now()
		c.ask() // it renews its lease, and then hangs
		held := time.Since(asked)
		time.Sleep(7 * time.Second)
		for _, n.ahead = range []time.Duration{0, held} {
			_, revoke := n.session()
			position := revoke()
			if waits := n.confirmed(position, 0) < position; waits != (n.ahead > 0) {
				t.Errorf("with the log's time ahead by %v, the logout waits: %t", n.ahead, waits)
			}
		}
	})
}
