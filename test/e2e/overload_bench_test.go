//go:build unix

package e2e_test

import (
	"context"
	"net/http"
	"net/http/httptrace"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/internal/identity"
	"github.com/keyquorum/keyquorum/test/e2e"
)

// BenchmarkOverload measures the capacity of three nodes over TLS with 700 callers of one Go client. The client then
// offers five times as much, with up to 8,000 calls in flight, while it logs users out and verifies a cached token.
// An iteration is one second of overload: use -benchtime 20x.
func BenchmarkOverload(b *testing.B) {
	var dials dialCounter
	f, ctx := &flood{app: secureClient(b, &dials)}, b.Context()
	cached, err := f.app.Issue(ctx, "cached", nil)
	if err != nil {
		b.Fatal(err)
	}
	f.capacity(ctx, 2*time.Second) // to warm up
	capacity := f.capacity(ctx, 4*time.Second)
	f.issued.Store(0)
	f.offered.Store(0)

	flooding, stop := context.WithCancel(ctx)
	defer f.calls.Wait()
	defer stop()
	f.calls.Go(func() { f.offer(flooding, 5*capacity) })
	var logouts []time.Duration
	pace := time.Tick(20 * time.Millisecond)
	for b.Loop() {
		for end := time.Now().Add(time.Second); time.Now().Before(end); <-pace {
			start := time.Now()
			if err := f.app.RevokeUser(ctx, strconv.Itoa(len(logouts))); err != nil {
				b.Error(err)
			}
			logouts = append(logouts, time.Since(start))
			if _, err := f.app.Verify(ctx, cached.Reveal()); err != nil {
				b.Error(err)
			}
		}
	}
	goodput := float64(f.issued.Load()) / b.Elapsed().Seconds()
	b.ReportMetric(capacity, "capacity/s")
	b.ReportMetric(float64(f.offered.Load())/b.Elapsed().Seconds(), "offered/s")
	b.ReportMetric(goodput, "goodput/s")
	b.ReportMetric(goodput/capacity, "goodput/capacity")
	b.ReportMetric(float64(dials.n.Load()), "connections")
	slices.Sort(logouts)
	b.ReportMetric(1000*logouts[len(logouts)/2].Seconds(), "logout-p50-ms")
	b.ReportMetric(1000*logouts[len(logouts)*99/100].Seconds(), "logout-p99-ms")
	b.ReportMetric(float64(f.app.Stats().Hits)/float64(len(logouts)), "hits/verify")
}

// dialCounter counts the connections that requests dial.
type dialCounter struct {
	next http.RoundTripper
	n    atomic.Int64
}

func (d *dialCounter) RoundTrip(r *http.Request) (*http.Response, error) {
	trace := &httptrace.ClientTrace{ConnectStart: func(_, _ string) { d.n.Add(1) }}
	return d.next.RoundTrip(r.WithContext(httptrace.WithClientTrace(r.Context(), trace)))
}

// secureClient returns a client of a new cluster with TLS.
func secureClient(b *testing.B, dials *dialCounter) *client.Client {
	b.Helper()
	c := e2e.Start(b, 3)
	files := c.CA().Client(b, "shop", identity.Issuer, identity.Revoker, identity.Verifier)
	app, err := client.New(client.Config{
		Addrs: []string{c.Leader().Addr()}, CAFile: files.CA, CertFile: files.Certificate, KeyFile: files.Key,
		WrapTransport: func(next http.RoundTripper) http.RoundTripper { dials.next = next; return dials },
	})
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(app.Close)
	return app
}

// flood calls Issue, and counts the calls and their successes.
type flood struct {
	app             *client.Client
	calls           sync.WaitGroup
	offered, issued atomic.Int64
}

func (f *flood) issue(ctx context.Context) {
	if _, err := f.app.Issue(ctx, strconv.Itoa(int(f.offered.Add(1))%10_000), nil); err == nil {
		f.issued.Add(1)
	}
}

// capacity returns the issues per second of callers that each wait for their response.
func (f *flood) capacity(ctx context.Context, d time.Duration) float64 {
	start, before := time.Now(), f.issued.Load()
	for range 700 {
		f.calls.Go(func() {
			for time.Since(start) < d {
				f.issue(ctx)
			}
		})
	}
	f.calls.Wait()
	return float64(f.issued.Load()-before) / time.Since(start).Seconds()
}

// offer starts calls at a fixed rate until ctx ends. It skips those that are due while all callers are busy.
func (f *flood) offer(ctx context.Context, perSecond float64) {
	due := make(chan struct{})
	defer close(due)
	for range 8000 {
		f.calls.Go(func() {
			for range due {
				f.issue(context.WithoutCancel(ctx))
			}
		})
	}
	pace := time.Tick(time.Millisecond)
	for start, n := time.Now(), 0.0; ctx.Err() == nil; <-pace {
		for until := perSecond * time.Since(start).Seconds(); n < until; n++ {
			select {
			case due <- struct{}{}:
			default:
			}
		}
	}
}
