package freshness_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/keyquorum/keyquorum/node/freshness"
	peerv1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/peer/v1"
)

type heardBy struct{ *leader }

func (h heardBy) LastHeard(member string) (time.Duration, bool) { return h.Heard(member) }
func (heardBy) LimitEarlierRun(time.Duration)                   {}

func TestASilenceIsReportedOnlyInItsTerm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLeader(t, "a")
		service := &freshness.Service{FSM: l.fsm, Ticks: l.Ticks, Restarts: heardBy{l}}
		expect := func(when string, want time.Duration) {
			t.Helper()
			res, err := service.Tick(t.Context(), &peerv1.TickRequest{NodeId: "a"})
			if got := time.Duration(res.GetSilenceNanos()); err != nil || got != want {
				t.Errorf("%s: got a silence of %v (%v), want %v", when, got, err, want)
			}
		}
		time.Sleep(time.Minute)
		expect("the last request is unknown", 0)
		time.Sleep(time.Minute)
		expect("a minute after the last tick", time.Minute+hold)
		time.AfterFunc(hold/2, func() { l.term.Add(1) })
		expect("the term changes before the tick", 0)
	})
}
