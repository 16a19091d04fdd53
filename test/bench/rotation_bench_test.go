package bench

import (
	"flag"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/internal/testkit"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

var wave = flag.Int("wave", 20_000, "users whose tokens expire in the same second, for BenchmarkRotation")

// BenchmarkRotation lets the tokens of many users expire in the same second, and measures how fast the keys are rotated. Three
// members share the machine and its disk. An operation is one such second. The time for issuing the tokens is not included.
//
// The lag is the time from the expiry until the rotation is applied at the leader. It is mostly due to the number of keys,
// since the last key waits for all others.
func BenchmarkRotation(b *testing.B) {
	c := newCluster(b, 3)
	leader := c.leader()
	var lags []time.Duration
	disk, total, first := 0.0, time.Duration(0), time.Duration(0)
	for b.Loop() {
		b.StopTimer()
		disk = fsyncs(b)
		expiry := c.issueWave(leader, *wave)
		rotated := leader.rotations(b)
		c.awaitTime(expiry)
		b.StartTimer()
		w := leader.watchWave(b, expiry, rotated, *wave)
		lags, total, first = append(lags, w...), total+w[len(w)-1], first+w[0]
	}
	b.ReportMetric(float64(len(lags))/total.Seconds(), "rotations/s")
	b.ReportMetric(ms(first)/float64(b.N), "first-ms")
	b.ReportMetric(ms(quantile(lags, .5)), "lag-p50-ms")
	b.ReportMetric(ms(quantile(lags, .99)), "lag-p99-ms")
	b.ReportMetric(ms(quantile(lags, 1)), "lag-max-ms")
	b.ReportMetric(disk, "fsyncs/s")
}

// issueWave issues a token to each of n users. All tokens expire at the time that it returns. It first measures how long
// issuing takes.
func (c *cluster) issueWave(leader *member, n int) time.Time {
	c.b.Helper()
	issue := func(first, n int, ttl func() time.Duration) time.Duration {
		start := time.Now()
		issueAll(c.b, c.tokens(leader), 256, n, func(i int) *v1.IssueRequest { return request(user(first+i), ttl()) })
		return time.Since(start)
	}
	const trial = 2000
	took := issue(n, trial, func() time.Duration { return time.Hour })
	expiry := time.Now().Add(2*took*time.Duration(n)/trial + 5*time.Second).Truncate(time.Second)
	// An expiry is rounded up to the second, and counts from when the request is in the log.
	const onTheWay = 800 * time.Millisecond
	issue(0, n, func() time.Duration { return (time.Until(expiry) - onTheWay).Truncate(time.Millisecond) })
	if left := time.Until(expiry); left < 2*time.Second {
		c.b.Fatalf("issuing %d tokens was slower than the trial: %s left until they expire", n, left)
	}
	return expiry
}

func (c *cluster) awaitTime(t time.Time) {
	c.b.Helper()
	c.await("expiry", func() bool { return !time.Now().Before(t) })
}

func (m *member) rotations(b *testing.B) int {
	sum, _ := m.setup.counter(b, "keyquorum_rotations_total")
	return int(sum)
}

// watchWave returns, for each of n rotations, the time from the expiry until the rotation was seen, in order, with a precision
// of some milliseconds.
func (m *member) watchWave(b *testing.B, expiry time.Time, before, n int) []time.Duration {
	b.Helper()
	lags := make([]time.Duration, 0, n)
	seen := func() bool {
		done := min(n, m.rotations(b)-before)
		for at := time.Since(expiry); len(lags) < done; {
			lags = append(lags, at)
		}
		return len(lags) == n
	}
	if !often(seen) {
		b.Fatalf("%d of %d keys were rotated within %s; the member leads: %t", len(lags), n, testkit.Timeout, m.Leading())
	}
	return lags
}
