package cluster_test

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/internal/testkit"
	"github.com/keyquorum/keyquorum/test/cluster"
	"github.com/keyquorum/keyquorum/test/internal/browsers"
)

// P11 at scale: messages take up to the whole bound, a tenth of the responses is lost, and the leader changes twice a
// minute. Three browsers in four are never robbed, so nothing excuses their logout.
func TestBrowsersStayLoggedInAndCopiesStop(t *testing.T) {
	n, length, refreshes := 200, 90*time.Second, 200
	if testkit.ByLevel(false, false, true) {
		n, length, refreshes = 2000, 30*time.Minute, 100_000
	}
	in(t, func(t *testing.T) {
		c := cluster.New(t, 3, cluster.Options{})
		c.Net.SetWindow(64 << 20)
		app := application(t, c)
		all := make([]*browsers.Browser, n)
		for i := range all {
			cfg := browsers.Config{
				User: fmt.Sprint("user-", i), TTL: time.Minute, Tabs: 5, Loss: 0.1, Timeout: 10 * time.Second,
			}
			cfg.Delay = []time.Duration{0, time.Second, (browsers.RoundTrip - cfg.Timeout) / 2}[i%3]
			if i%4 == 0 {
				cfg.Theft = 0.7
			}
			all[i] = browsers.New(app, cfg, rand.New(rand.NewPCG(uint64(i), 0)))
			all[i].Visit(t.Context())
		}
		switchOffFor(c, browsers.Quiet)
		until := time.Now().Add(length)
		var running sync.WaitGroup
		for i, b := range all {
			running.Go(func() { b.Run(t.Context(), until, time.Duration(1+i%5)*45*time.Second) })
		}
		changes := 0
		for ; time.Now().Before(until); changes++ {
			unseatLeader(c, changes)
		}
		running.Wait()
		outlastCopies(t, c, all)

		got, violations := browsers.Check(all)
		t.Logf("%d leader changes; %+v", changes, got)
		if len(violations) > 0 {
			t.Errorf("%d violations; the first is %v", len(violations), violations[0])
		}
		if got.Detected != got.Copies {
			t.Errorf("only %d of %d copies were stopped", got.Detected, got.Copies)
		}
		if got.Refreshes < refreshes || min(got.Lost, got.Promotions, got.Repeats) < refreshes/20 || got.Copies < n/50 {
			t.Errorf("the run has exercised too little: %+v", got)
		}
	})
}

// unseatLeader kills, stops or cuts off the leader, in turn, until another leads. Before that, it has slow links for
// a while, so that it falls with refreshes in its log.
func unseatLeader(c *cluster.Cluster, turn int) {
	old := c.Leader()
	for _, m := range c.Followers() {
		c.Net.Delay(old.Host, m.Host, 30*time.Millisecond)
	}
	time.Sleep(25 * time.Second)
	switch turn % 3 {
	case 0:
		c.Kill(old)
		defer c.Start(old)
	case 1:
		c.Shutdown(old)
		defer c.Start(old)
	default:
		c.Partition(old)
		defer c.Heal()
	}
	time.Sleep(5 * time.Second)
	c.Await("another leader", func() bool { return c.Leader() != old })
}

// outlastCopies continues the robbed sessions until each copy has stopped, or has broken its bound.
func outlastCopies(t *testing.T, c *cluster.Cluster, all []*browsers.Browser) {
	for range browsers.Rounds {
		switchOffFor(c, browsers.Apart)
		var visits sync.WaitGroup
		for _, b := range all {
			if b.Calm() {
				visits.Go(func() {
					b.Visit(t.Context())
					b.UseCopy(t.Context())
				})
			}
		}
		visits.Wait()
	}
}

// switchOffFor lets time pass while no member runs, which costs no CPU.
func switchOffFor(c *cluster.Cluster, d time.Duration) {
	for _, m := range c.Members() {
		c.Kill(m)
	}
	time.Sleep(d)
	for _, m := range c.Members() {
		c.Start(m)
	}
	c.AwaitSettled()
}
