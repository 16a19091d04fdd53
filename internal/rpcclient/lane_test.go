package rpcclient

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

// fullLane returns a lane whose only slot is in use.
func fullLane(patient bool) *lane { return &lane{most: 1, limit: 1, active: 1, patient: patient} }

func TestHowLongACallWaitsForASlot(t *testing.T) {
	for name, c := range map[string]struct {
		patient              bool
		ahead, ended         int
		since, timeout, want time.Duration
	}{
		"burst":          {timeout: time.Minute, want: 2 * time.Second},
		"short timeout":  {timeout: time.Second, want: time.Second / 4},
		"standing queue": {ahead: 9, ended: 20, since: time.Second, timeout: time.Minute, want: 250 * time.Millisecond},
		"too slow":       {ahead: 10, ended: 20, since: time.Second, timeout: time.Minute},
		"full queue":     {ahead: maxQueued, timeout: time.Minute},
		"log-out":        {patient: true, ahead: 1, since: time.Second, timeout: time.Minute, want: time.Minute / 2},
	} {
		synctest.Test(t, func(t *testing.T) {
			l := fullLane(c.patient)
			for range c.ahead {
				go func() { _ = l.acquire(t.Context(), time.Time{}) }()
			}
			synctest.Wait()
			time.Sleep(c.since)
			l.ended.add(c.ended)
			start := time.Now()
			if err := l.acquire(t.Context(), start.Add(c.timeout)); !errors.Is(err, errBacklog) || time.Since(start) != c.want {
				t.Errorf("%s: got %v after %s", name, err, time.Since(start))
			}
		})
	}
}

func TestACanceledCallLeavesItsPlaceToTheNext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := fullLane(false)
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(time.Millisecond, cancel)
		if err := l.acquire(ctx, time.Time{}); !errors.Is(notAdmitted("Issue", err), ErrCanceled) {
			t.Errorf("got %v", err)
		}
		time.AfterFunc(time.Millisecond, l.release)
		if err := l.acquire(t.Context(), time.Time{}); err != nil {
			t.Error(err)
		}
	})
}
