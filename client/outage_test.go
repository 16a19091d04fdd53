package client

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/keyquorum/keyquorum/client/internal/verdicts"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// withGrace runs a test with a grace of a minute, a lease of 10 s, and a verdict on "token".
func withGrace(t *testing.T, test func(*testing.T, *memory)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		m := newMemory(nil, 8)
		m.grace = newGrace(m, time.Minute)
		m.respond(10 * time.Second)
		m.put("token", time.Hour)
		test(t, m)
	})
}

func (m *memory) respond(lease time.Duration, ended ...string) {
	m.apply(&v1.FollowResponse{Through: 2, EndedKeyIds: ended, Time: timestamppb.Now(), Lease: durationpb.New(lease)}, time.Now(), 1)
}

func (m *memory) hasGrace() bool { return m.grace.lookup("token", verdicts.Audience{}, new(Verified)) }

func TestGraceCountsFromTheEndOfTheLastRealLease(t *testing.T) {
	t.Parallel()
	withGrace(t, func(t *testing.T, m *memory) {
		time.Sleep(time.Second)
		m.respond(0) // a greeting, after which the old node gets its goodbye
		time.Sleep(30 * time.Second)
		m.respond(0)
		if time.Sleep(29 * time.Second); !m.hasGrace() {
			t.Error("a response without a lease has ended grace")
		}
		if time.Sleep(time.Second); m.hasGrace() {
			t.Error("there is grace a minute after the lease was given up")
		}
	})
}

func TestGraceLacksKeysThatWereReportedWithoutALease(t *testing.T) {
	t.Parallel()
	withGrace(t, func(t *testing.T, m *memory) {
		if m.respond(0, "key"); m.hasGrace() {
			t.Error("the token of an ended key has grace")
		}
	})
}

// The grace has run out. A response then ends the key and grants a lease, while a lookup is in progress.
func TestANewLeaseGivesADroppedVerdictNoGrace(t *testing.T) {
	t.Parallel()
	for name, lookupFirst := range map[string]bool{"the lookup is held up": true, "the response is held up": false} {
		withGrace(t, func(t *testing.T, m *memory) {
			time.Sleep(2 * time.Minute)
			accepted := make(chan bool, 1)
			first, second := func() { accepted <- m.hasGrace() }, func() { m.respond(time.Second, "key") }
			if !lookupFirst {
				first, second = second, first
			}
			go first()
			synctest.Wait()
			if second(); <-accepted {
				t.Errorf("%s: the token of an ended key has grace", name)
			}
			time.Sleep(time.Second)
		})
	}
}

func TestAnAnswerEndsAnOutageAndOutdatesAProbe(t *testing.T) {
	t.Parallel()
	withGrace(t, func(t *testing.T, m *memory) {
		g := m.grace
		if g.unanswered(g.answers); g.inOutage() {
			t.Fatal("an outage has begun under a lease")
		}
		time.Sleep(10 * time.Second)
		before := g.answers
		if g.unanswered(before); !g.inOutage() {
			t.Fatal("no outage has begun")
		}
		m.respond(0)
		if g.unanswered(before); g.inOutage() {
			t.Error("the outage goes on after an answer")
		}
	})
}

func TestAFloodOfFailedLogoutsIsBoundedAndLiftsNoBar(t *testing.T) {
	t.Parallel()
	withGrace(t, func(t *testing.T, m *memory) {
		c, failure := &Client{memory: m}, errors.New("no cluster")
		m.cache.Put("bystander", verdicts.Audience{}, &verdicts.Verdict{User: "bob", IssuedAt: epoch, ExpiresAt: epoch},
			"other", time.Now().Add(time.Hour), callerID{})
		_ = c.ending().session("", nil).done(failure)
		for i := range maxBars + 1 {
			_ = c.ending().session(fmt.Sprint("user-", i), nil).done(failure)
		}
		if m.hasGrace() || !m.has("bystander") || len(m.grace.bars.byUser) > maxBars {
			t.Errorf("barred: %v, bystander cached: %v, %d bars", !m.hasGrace(), m.has("bystander"), len(m.grace.bars.byUser))
		}
	})
}

func TestGraceIsLimitedAndNeedsTheCache(t *testing.T) {
	t.Parallel()
	for _, cfg := range []Config{{Grace: -1}, {Grace: MaxGrace + 1}, {Grace: time.Minute, MaxKept: -1}} {
		if _, err := New(cfg); err == nil || !strings.HasPrefix(err.Error(), "Grace: ") {
			t.Errorf("Grace %v with MaxKept %d: %v", cfg.Grace, cfg.MaxKept, err)
		}
	}
}

func TestAnInterimVerdictNeedsATimeWithoutLeasesAndEnds(t *testing.T) {
	t.Parallel()
	everything := func(m *memory) {
		m.apply(&v1.FollowResponse{Through: 2, Everything: true, Time: timestamppb.Now()}, time.Now(), 1)
	}
	for name, c := range map[string]struct {
		// before is before the request, and during and after are before and after the verdict arrives.
		before, during, after func(*memory)
		want                  bool
	}{
		"nothing happens":           {want: true},
		"a response has no lease":   {during: func(m *memory) { m.respond(0, "other") }, after: func(m *memory) { m.respond(0) }, want: true},
		"asked for under a lease":   {before: func(m *memory) { m.respond(time.Second) }, during: func(m *memory) { m.respond(0) }},
		"a lease comes and goes":    {during: func(m *memory) { m.respond(time.Second); m.respond(0) }},
		"a lease follows":           {after: func(m *memory) { m.respond(time.Second) }},
		"its key has ended":         {before: func(m *memory) { m.respond(0, "key") }},
		"that list was cleared":     {before: func(m *memory) { m.respond(0, "key"); everything(m); everything(m) }},
		"its key ends":              {after: func(m *memory) { m.respond(0, "key") }},
		"any key may end meanwhile": {during: everything},
		"any key may end":           {after: everything},
	} {
		withGrace(t, func(t *testing.T, m *memory) {
			happen := func(event func(*memory)) {
				if event != nil {
					event(m)
				}
			}
			m.cache.Clear()
			m.respond(0)
			happen(c.before)
			table := m.grace.interimTable()
			happen(c.during)
			now := time.Now()
			m.grace.keepInterim(table, "token", verdicts.Audience{}, &verdicts.Verdict{IssuedAt: now, ExpiresAt: now.Add(time.Hour)}, "key")
			if happen(c.after); m.hasGrace() != c.want || m.has("token") {
				t.Errorf("%s: grace: %v, cached: %v", name, m.hasGrace(), m.has("token"))
			}
		})
	}
}

// Without a lease the list only grows, so a pass for each new token would take quadratic time.
func TestWithoutALeaseTheCacherPausesBetweenPasses(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := newMemory(new(rpcclient.Client), 8)
		m.grace = newGrace(m, time.Minute)
		m.respond(time.Second)
		m.respond(0)
		defer m.close()
		g, now := m.grace, time.Now()
		m.goroutines.Go(g.runCacher)
		synctest.Wait()
		for _, token := range []string{"first", "second"} {
			g.keepInterim(g.interimTable(), token, verdicts.Audience{}, &verdicts.Verdict{IssuedAt: now, ExpiresAt: now.Add(time.Hour)}, "key")
			g.uncached.add("", token)
			synctest.Wait()
		}
		if len(g.uncached.wakeup) == 0 {
			t.Error("each token has begun a pass")
		}
		if time.Sleep(2 * cachePause); len(g.uncached.wakeup) > 0 {
			t.Error("no pass has followed the pause")
		}
	})
}
