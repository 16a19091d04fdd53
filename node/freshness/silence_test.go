package freshness_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/keyquorum/keyquorum/node/freshness"
	peerv1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/peer/v1"
)

type restarts struct{ *freshness.Ticks }

func (restarts) LimitEarlierRun(time.Duration) {}

func TestASilenceIsReportedOnlyInItsTerm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLeader(t, "a")
		service := &freshness.Service{FSM: l.fsm, Ticks: l.Ticks, Restarts: restarts{l.Ticks}}
		expect := func(when string, want time.Duration) {
			t.Helper()
			res, err := service.Tick(t.Context(), &peerv1.TickRequest{NodeId: "a"})
			if got := time.Duration(res.GetSilenceNanos()); err != nil || got != want {
				t.Errorf("%s: got a silence of %v (%v), want %v", when, got, err, want)
			}
		}
		time.Sleep(time.Minute)
		expect("this node has not led", 0)
		time.Sleep(time.Minute)
		l.BeginTerm(l.term.Load())
		time.Sleep(time.Second)
		expect("a second after the election", time.Second)
		time.Sleep(time.Minute)
		expect("a minute after the last tick", time.Minute+hold)
		time.AfterFunc(hold/2, func() { l.term.Add(1) })
		expect("the term changes before the tick", 0)
		l.BeginTerm(l.term.Load() - 1)
		time.Sleep(time.Minute)
		expect("this node has led only in an earlier term", 0)
	})
}
