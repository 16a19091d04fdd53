package client

import (
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

func TestTheAgeOfALoginIsByTheClustersTime(t *testing.T) {
	t.Parallel()
	for _, skew := range []time.Duration{-time.Hour, 0, time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			c, at := leasedClient(), time.Now().Add(skew)
			c.memory.lease.Store(&lease{asked: time.Now(), length: time.Second, time: at})
			v := &Verified{IssuedAt: at, LoggedInAt: at}
			if time.Sleep(5 * time.Minute); !c.isRecent(v, 5*time.Minute) {
				t.Errorf("skew %v: too old at the limit", skew)
			}
			if time.Sleep(time.Second); c.isRecent(v, 5*time.Minute) {
				t.Errorf("skew %v: recent after the limit", skew)
			}
			c.memory.lease.Store(nil)
			if v.IssuedAt = at.Add(6 * time.Minute); c.isRecent(v, 5*time.Minute) {
				t.Errorf("skew %v: without a lease, recent with a token from after the limit", skew)
			}
		})
	}
}

// A node of release 0.1.0 sends neither field.
func TestAVerdictKeepsWhatTheNodeSaidAboutTheLogin(t *testing.T) {
	t.Parallel()
	for _, known := range []bool{true, false} {
		c, token := leasedClient(), sampleToken(1)
		miss, res := new(Verified), c.sampleVerdict(1)
		if known {
			res.LoggedInAt, res.Bound = res.GetIssuedAt(), new(true)
		}
		err := miss.set(token, res.GetUser(), res)
		c.memory.store(miss, c.audience, res.GetKeyId(), res.GetKept())
		hit := new(Verified)
		c.memory.lookup(token, c.audience, hit)
		for _, v := range []*Verified{miss, hit} {
			if err != nil || v.User == "" || v.Bound != known || v.LoggedInAt.IsZero() == known || c.isRecent(v, time.Hour) != known {
				t.Errorf("known is %v: %+v, %v", known, v, err)
			}
		}
	}
}

func TestATokenThatWasIssuedWithoutALeaseHasItsLoginInGrace(t *testing.T) {
	t.Parallel()
	withGrace(t, func(t *testing.T, m *memory) {
		c, at, v := &Client{memory: m}, timestamppb.Now(), new(Verified)
		time.Sleep(11 * time.Second)
		c.coverIssued(m.grace.interimTable(), &v1.RefreshResponse{
			Token: sampleToken(1), IssuedAt: at, ExpiresAt: timestamppb.New(time.Now().Add(time.Hour)), LoggedInAt: at, Bound: new(true),
		})
		if !m.grace.lookup(sampleToken(1), c.audience, v) || !v.LoggedInAt.Equal(at.AsTime()) || !v.Bound {
			t.Errorf("%+v", v)
		}
	})
}
