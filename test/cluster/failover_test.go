package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/fault"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/test/cluster"
)

// user is the history of one user, known completely because only one worker writes it.
type user struct {
	subject string
	// live tokens must be valid; dead ones, whose keys were revoked, must be invalid; all others can be either.
	live, dead []string
	expiries   map[string]time.Time
}

func (u *user) issue(ctx context.Context, at *cluster.Member, ttl time.Duration) {
	res, err := at.Issue(ctx, u.subject, ttl)
	if err != nil {
		return // whatever the outcome is, nobody has the token
	}
	u.live = append(u.live, res.GetToken())
	u.expiries[res.GetToken()] = res.GetExpiresAt().AsTime()
}

// revoke revokes the user's keys. The tokens are then dead if the revocation was acknowledged, and undecided if its outcome is
// unknown.
func (u *user) revoke(ctx context.Context, at *cluster.Member) {
	_, err := at.Revoke(ctx, u.subject)
	if err == nil {
		u.dead = append(u.dead, u.live...)
	}
	u.live = nil
}

// check verifies every token at a member, and compares the answers with what must be true now.
func (u *user) check(t *testing.T, at *cluster.Member) {
	t.Helper()
	for _, token := range u.live {
		if expiry := u.expiries[token]; time.Now().Before(expiry.Add(-time.Second)) {
			if got := at.MustVerify(t, token); got != valid {
				t.Errorf("%s at %s: an acknowledged token that lives until %v: %v", u.subject, at.Host, expiry, got)
			}
		}
	}
	for _, token := range u.dead {
		if got := at.MustVerify(t, token); got == valid {
			t.Errorf("%s at %s: a revoked token is valid again", u.subject, at.Host)
		}
	}
}

// work writes one user's history until ctx ends.
func (u *user) work(ctx context.Context, c *cluster.Cluster, seed uint64) {
	rng := rand.New(rand.NewPCG(seed, 1))
	ttls := []time.Duration{time.Second, 3 * time.Second, time.Hour}
	for ctx.Err() == nil {
		at := c.Members()[rng.IntN(len(c.Members()))]
		attempt, cancel := context.WithTimeout(ctx, time.Second)
		if rng.IntN(5) == 0 {
			u.revoke(attempt, at)
		} else {
			u.issue(attempt, at, ttls[rng.IntN(len(ttls))])
		}
		cancel()
		pause(ctx, time.Duration(rng.IntN(200))*time.Millisecond)
	}
}

func pause(ctx context.Context, d time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
}

func TestLeadersKilledUnderLoadLoseNothing(t *testing.T) {
	for seed := range uint64(repeats(50)) {
		t.Run(fmt.Sprintf("seed=%d", seed), func(t *testing.T) {
			t.Parallel()
			in(t, func(t *testing.T) { killLeaders(t, seed) })
		})
	}
}

func killLeaders(t *testing.T, seed uint64) {
	c := cluster.New(t, 3, cluster.Options{})
	rng := rand.New(rand.NewPCG(seed, 0))
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	var users []*user
	var workers sync.WaitGroup
	for i := range 8 {
		u := &user{subject: fmt.Sprintf("user-%d", i), expiries: make(map[string]time.Time)}
		users = append(users, u)
		workers.Go(func() { u.work(ctx, c, seed<<8|uint64(i)) })
	}
	for range 3 {
		time.Sleep(time.Duration(rng.IntN(1500)) * time.Millisecond)
		leader := c.Leader()
		term := leaderTerm(t, leader)
		c.Kill(leader)
		if next := c.Leader(); next == leader || leaderTerm(t, next) <= term {
			t.Error("the kill did not bite: no new leader came of it")
		}
		time.Sleep(time.Duration(rng.IntN(1500)) * time.Millisecond)
		c.Restart(leader)
	}
	time.Sleep(2 * time.Second) // some load after the last restart
	stop()
	workers.Wait()
	c.AwaitSettled()
	time.Sleep(2 * time.Second)
	c.AwaitAgreed()
	acknowledged := 0
	for _, u := range users {
		acknowledged += len(u.live) + len(u.dead)
		for _, m := range c.Members() {
			u.check(t, m)
		}
	}
	if acknowledged < 50 {
		t.Errorf("only %d acknowledged tokens to check: the load did not get through", acknowledged)
	}
	nothingOverdue(t, c)
}

func leaderTerm(t *testing.T, m *cluster.Member) uint64 {
	t.Helper()
	status, err := m.Node().Services.Cluster.Status(context.Background(), &v1.StatusRequest{})
	if err != nil {
		t.Fatal(err)
	}
	return status.GetTerm()
}

// nothingOverdue checks that no key has been due for rotation or deletion for more than a second.
func nothingOverdue(t *testing.T, c *cluster.Cluster) {
	t.Helper()
	for _, m := range c.Members() {
		for _, due := range m.View().Due(time.Now().Add(-time.Second), 1000) {
			t.Errorf("%s at %s: a key has been due since %v", due.User, m.Host, due.At)
		}
	}
}

// aYear is the error of a very wrong clock.
const aYear = 365 * 24 * time.Hour

// wrongClocks are the wall clocks of a cluster's nodes, some of them wrong.
type wrongClocks struct{ off sync.Map }

func (w *wrongClocks) wall(host string) func() time.Time {
	return func() time.Time {
		off, _ := w.off.LoadOrStore(host, time.Duration(0))
		return time.Now().Add(off.(time.Duration))
	}
}

// set puts the clocks of members off.
func (w *wrongClocks) set(off time.Duration, members ...*cluster.Member) {
	for _, m := range members {
		w.off.Store(m.Host, off)
	}
}

func (w *wrongClocks) mend() { w.off.Clear() }

func TestOneClockAYearAheadChangesNothing(t *testing.T) {
	for _, where := range []string{"leader", "follower"} {
		t.Run(where, func(t *testing.T) {
			in(t, func(t *testing.T) {
				var ahead wrongClocks
				c := cluster.New(t, 3, cluster.Options{Wall: ahead.wall})
				token := c.Leader().MustIssue(t, "ada", time.Hour)
				c.AwaitAgreed()
				key := keysOf(c.Leader())["ada"]
				wrong := c.Leader()
				if where == "follower" {
					wrong = c.Follower()
				}
				ahead.set(aYear, wrong)

				time.Sleep(2 * time.Minute)
				for _, m := range c.Members() {
					if got := m.MustVerify(t, token); got != valid {
						t.Errorf("at %s: a clock a year ahead made the token %v", m.Host, got)
					}
				}
				if keysOf(c.Leader())["ada"] != key {
					t.Error("a clock a year ahead rotated a key early")
				}
				if c.Leader() == wrong {
					t.Error("a node leads whose clock is a year ahead")
				}
				laterTokensExpireOnTime(t, c, wrong)
			})
		})
	}
}

func laterTokensExpireOnTime(t *testing.T, c *cluster.Cluster, issuer *cluster.Member) {
	t.Helper()
	issued := time.Now()
	token := issuer.MustIssue(t, "bob", 10*time.Second)
	time.Sleep(9*time.Second - time.Since(issued))
	for _, m := range c.Members() {
		if got := m.MustVerify(t, token); got != valid {
			t.Errorf("at %s: a token of 10 s after 9 s: %v", m.Host, got)
		}
	}
	time.Sleep(2500 * time.Millisecond) // tokens end at whole seconds; and the clock bound
	for _, m := range c.Members() {
		if got := m.MustVerify(t, token); got != expired {
			t.Errorf("at %s: a token of 10 s after 11.5 s: %v", m.Host, got)
		}
	}
	nothingOverdue(t, c)
}

func TestWithoutTheTimeNothingIsIssuedAndRevocationGoesOn(t *testing.T) {
	in(t, func(t *testing.T) {
		var apart wrongClocks
		c := cluster.New(t, 3, cluster.Options{Wall: apart.wall})
		token := c.Leader().MustIssue(t, "ada", time.Hour)
		for i, m := range c.Members() {
			apart.set(time.Duration(i)*time.Hour, m)
		}
		time.Sleep(30 * time.Second)
		leader := c.Leader()
		if _, err := leader.Issue(t.Context(), "bob", time.Minute); !errors.Is(err, fault.ErrTimeUnknown) {
			t.Errorf("issue while no two clocks agree: %v", err)
		}
		if got := leader.MustVerify(t, token); got != valid {
			t.Errorf("verify while no two clocks agree: %v", got)
		}
		if _, err := leader.Revoke(t.Context(), "ada"); err != nil {
			t.Errorf("revoke while no two clocks agree: %v", err)
		}
		if got := leader.MustVerify(t, token); got != keyNotFound {
			t.Errorf("after the revocation: %v", got)
		}
	})
}

func TestARotationThatWouldNeedAThirdKeyIsRefused(t *testing.T) {
	in(t, func(t *testing.T) {
		c := cluster.New(t, 3, cluster.Options{})
		first := c.Leader().MustIssue(t, "ada", time.Hour)
		if _, err := c.Leader().Rotate(t.Context(), "ada"); err != nil {
			t.Fatal(err)
		}
		second := c.Leader().MustIssue(t, "ada", time.Minute)
		_, err := c.Leader().Rotate(t.Context(), "ada")
		refusal, ok := errors.AsType[*fsm.Refusal](err)
		if !ok || refusal.Code != fsm.CodeTooManyKeys || refusal.RetryAt.IsZero() {
			t.Fatalf("a third key: %v", err)
		}
		c.AwaitAgreed()
		for _, token := range []string{first, second} {
			if got := c.Follower().MustVerify(t, token); got != valid {
				t.Errorf("after the refusal a token is %v", got)
			}
		}
		time.Sleep(time.Until(refusal.RetryAt) + time.Second)
		if _, err := c.Leader().Rotate(t.Context(), "ada"); err != nil {
			t.Errorf("at the time that the refusal named: %v", err)
		}
	})
}

func TestALeaderWithAWrongClockOutlivesATransferToNobody(t *testing.T) {
	in(t, func(t *testing.T) {
		var ahead wrongClocks
		c := cluster.New(t, 3, cluster.Options{Wall: ahead.wall})
		c.Leader().MustIssue(t, "ada", time.Hour)
		wrong := c.Leader()
		c.Partition(c.Follower()) // the likely successor
		ahead.set(aYear, wrong)
		time.Sleep(30 * time.Second)
		c.Heal()
		ahead.mend()
		c.AwaitSettled() // all three still run
		c.Await("tokens to be issued again", func() bool {
			_, err := c.Leader().Issue(t.Context(), "bob", time.Minute)
			return err == nil
		})
	})
}

// A follower with a wrong clock does not become a candidate, but notices a dead leader as quickly as the others, and votes.
func TestAWrongClockHoldsUpNoElection(t *testing.T) {
	in(t, func(t *testing.T) {
		var ahead wrongClocks
		c := cluster.New(t, 3, cluster.Options{Wall: ahead.wall})
		wrong := c.Follower()
		ahead.set(aYear, wrong)
		time.Sleep(10 * time.Second)
		c.Kill(c.Leader()) // the third member needs the vote of the one with the wrong clock
		lost := time.Now()
		if c.Leader() == wrong {
			t.Error("a node leads whose clock is wrong")
		}
		if took := time.Since(lost); took > 3*time.Second {
			t.Errorf("with a wrong clock among the followers, another led after %v only", took)
		}
	})
}

func TestLeadershipComesToRestWithAClockThatIsRight(t *testing.T) {
	in(t, func(t *testing.T) {
		var ahead wrongClocks
		c := cluster.New(t, 5, cluster.Options{Wall: ahead.wall})
		ahead.set(aYear, c.Follower())
		ahead.set(aYear, c.Leader())
		time.Sleep(20 * time.Second)
		leader := c.Leader()
		term := leaderTerm(t, leader)
		if off, _ := ahead.off.Load(leader.Host); off != time.Duration(0) {
			t.Error("a node leads whose clock is wrong, though three are right")
		}
		time.Sleep(time.Minute)
		if c.Leader() != leader || leaderTerm(t, leader) != term {
			t.Error("leadership goes on changing hands")
		}
	})
}
