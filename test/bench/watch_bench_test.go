package bench

import (
	"context"
	"fmt"
	"runtime"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/client"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// BenchmarkIdleWatches measures the share of a core that the process takes before and after a client has opened
// 10,000 watches. The node is in the same process, so this is an upper bound for the client. An iteration is a second.
func BenchmarkIdleWatches(b *testing.B) {
	for _, leases := range []bool{true, false} {
		b.Run(fmt.Sprint("leases=", leases), func(b *testing.B) {
			c := newClusterWith(b, 1, &v1.Settings{Leases: &leases})
			kq, err := client.New(client.Config{Addrs: []string{c.leader().RPCAddress}})
			if err != nil {
				b.Fatal(err)
			}
			b.Cleanup(kq.Close)
			before := percentOfCore(func() { staysOpen(b.Context(), b, 3*time.Second) })
			watched := make([]context.Context, 10_000)
			round(b, 64, 0, len(watched), func(i int) (err error) {
				watched[i], err = watchNewSession(b, kq, user(i)) //nolint:fatcontext // none is derived from another
				return err
			})
			with := percentOfCore(func() {
				for b.Loop() {
					staysOpen(watched[0], b, time.Second)
				}
			})
			checks := round(b, 1, 0, len(watched), func(i int) error { return kq.Check(watched[i]) })
			b.ReportMetric(0, "ns/op")
			b.ReportMetric(before, "%core-before")
			b.ReportMetric(with, "%core")
			b.ReportMetric(float64(checks.time)/float64(len(watched)), "ns/check")
		})
	}
}

func watchNewSession(b *testing.B, kq *client.Client, user string) (context.Context, error) {
	token, err := kq.Issue(b.Context(), user, nil, client.WithRefresh(0, 0))
	if err != nil {
		return nil, err
	}
	me, err := kq.Verify(b.Context(), token.Reveal())
	if err != nil {
		return nil, err
	}
	ctx, stop := kq.Watch(b.Context(), me)
	b.Cleanup(stop)
	return ctx, context.Cause(ctx)
}

func percentOfCore(during func()) float64 {
	runtime.GC()
	begun, used := time.Now(), cpu()
	during()
	return 100 * float64(cpu()-used) / float64(time.Since(begun))
}

// staysOpen lets a window of measurement pass, and fails if ctx ends in it.
func staysOpen(ctx context.Context, b *testing.B, window time.Duration) {
	select {
	case <-ctx.Done():
		b.Fatal(context.Cause(ctx))
	case <-time.After(window):
	}
}
