package cluster_test

import (
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/keyquorum/keyquorum/internal/audit"
	"github.com/keyquorum/keyquorum/node"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/test/cluster"
)

// longSession logs a user in, with an audience so that the session stores claims.
func longSession(t *testing.T, c *cluster.Cluster, user string, ttl, life time.Duration) *v1.LoginResponse {
	t.Helper()
	res, err := c.Leader().Node().Services.Logins.Login(cluster.As(t.Context()), &v1.LoginRequest{
		User: user, Session: "phone", Audience: []string{"shop"}, Ttl: durationpb.New(ttl), Max: durationpb.New(life),
	})
	if err != nil {
		t.Fatal(err)
	}
	return res
}

func wake(t *testing.T, c *cluster.Cluster, token string) (*v1.RefreshResponse, error) {
	return c.Leader().Node().Services.Logins.Refresh(cluster.As(t.Context()), &v1.RefreshRequest{RefreshToken: token})
}

func mustWake(t *testing.T, c *cluster.Cluster, token string) *v1.RefreshResponse {
	t.Helper()
	res, err := wake(t, c, token)
	if err != nil {
		t.Fatal(err)
	}
	if !validForShop(t, c, res.GetToken()) {
		t.Fatal("the new access token is not valid")
	}
	return res
}

func validForShop(t *testing.T, c *cluster.Cluster, token string) bool {
	t.Helper()
	res, err := application(t, c).Verify(t.Context(), &v1.VerifyRequest{Token: token, Audience: "shop"})
	if err != nil {
		t.Fatal(err)
	}
	return res.GetReason() == valid
}

func TestDormantSessionsSurviveClocksThatJumpAMonthAhead(t *testing.T) {
	in(t, func(t *testing.T) {
		var clocks wrongClocks
		c := cluster.New(t, 3, cluster.Options{Wall: clocks.wall})
		away, leaving := longSession(t, c, "ada", 5*time.Second, time.Hour), longSession(t, c, "eve", time.Second, time.Hour)
		time.Sleep(time.Minute) // longer than the jump, so that the nodes know which time is right
		clocks.set(31*24*time.Hour, c.Members()...)
		time.Sleep(30 * time.Second)
		if _, err := wake(t, c, away.GetRefreshToken()); err == nil || !strings.Contains(err.Error(), "maximum age") {
			t.Errorf("a refresh past the limit: %v", err)
		}
		logOut(t, c, &v1.RevokeRequest{Token: new(leaving.GetRefreshToken())})
		ahead := longSession(t, c, "bob", time.Minute, time.Hour)
		clocks.mend()
		time.Sleep(2 * time.Second)
		awaitIssue(t, c)

		mustWake(t, c, away.GetRefreshToken())
		if validForShop(t, c, ahead.GetToken()) {
			t.Error("a token that is dated ahead is valid")
		}
		if left := time.Until(mustWake(t, c, ahead.GetRefreshToken()).GetSessionExpiresAt().AsTime()); left > time.Hour {
			t.Errorf("a session of an hour that began during the jump has %v left", left)
		}
		if _, err := wake(t, c, leaving.GetRefreshToken()); err == nil {
			t.Error("a session that was logged out during the jump is back")
		}
		c.AwaitAgreed()
	})
}

func TestDormantSessionIsDeletedAnHourAfterItsLimit(t *testing.T) {
	in(t, func(t *testing.T) {
		var slept atomic.Int64 // as if the machine had been suspended
		booted := time.Now()
		c := cluster.New(t, 1, cluster.Options{Config: func(cfg *node.Config) {
			cfg.Wall = func() time.Time { return time.Now().Add(time.Duration(slept.Load())) }
			cfg.Mono = func() time.Duration { return cfg.Wall().Sub(booted) }
		}})
		longSession(t, c, "ada", time.Second, 5*time.Second)
		time.Sleep(20 * time.Second)
		slept.Store(int64(59 * time.Minute))
		time.Sleep(40 * time.Second)
		if c.Leader().View().DormantCount() != 1 {
			t.Fatal("the session was deleted within the hour")
		}
		time.Sleep(30 * time.Second)
		records := c.AwaitAudited()
		if last := records[len(records)-1]; last.Reason != audit.MaxAge || c.Leader().View().SessionCount() != 0 {
			t.Errorf("the session was not deleted: %+v", last)
		}
	})
}

func TestDormantAndActiveSessionsOutliveTheirMasterKey(t *testing.T) {
	in(t, func(t *testing.T) {
		c := cluster.New(t, 3, cluster.Options{})
		dormant, active := longSession(t, c, "ada", 5*time.Second, time.Hour), longSession(t, c, "bob", time.Hour, time.Hour)
		c.Await("a dormant session", func() bool { return c.Leader().View().DormantCount() == 1 })
		next, before, added := rotated(t, c.Keyring)
		giveAll(c, next)
		awaitPrimary(c, added)
		awaitRewrapped(c)
		if err := retire(t, c, before); err != nil {
			t.Fatal(err)
		}
		giveAll(c, next.WithoutKey(before))
		c.Await("the old master key to be dropped", func() bool {
			return states(status(t, c.Leader())) == "RETIRED by 0, PRIMARY by 3"
		})
		leader := c.Leader()
		c.Kill(leader)
		c.Restart(leader)
		c.AwaitSettled()
		mustWake(t, c, dormant.GetRefreshToken())
		mustWake(t, c, active.GetRefreshToken())
	})
}

func TestDormantSessionIsRecoveredWithAnOfferFromAfterTheBackup(t *testing.T) {
	in(t, func(t *testing.T) {
		c := cluster.New(t, 1, cluster.Options{})
		m, first := c.Leader(), longSession(t, c, "ada", time.Minute, time.Hour)
		time.Sleep(301 * time.Second)
		r := restorationOf(t, c)
		later := mustWake(t, c, first.GetRefreshToken())
		restartAllEmpty(c)
		r.finish(t, m)
		c.AwaitSettled()
		mustWake(t, c, later.GetRefreshToken())
	})
}
