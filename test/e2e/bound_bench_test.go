//go:build unix

package e2e_test

import (
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/internal/rpcclient"
	"github.com/keyquorum/keyquorum/internal/softkey"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/test/e2e"
)

// BenchmarkBoundRefresh compares the two kinds of refresh on three nodes, in alternating turns. A bound one includes
// the call for its challenge, but not the signature, which the device makes. Use -benchtime 5x.
func BenchmarkBoundRefresh(b *testing.B) {
	app := e2e.Start(b, 3).Client(rpcclient.WithStreams())
	for _, callers := range []int{1, 8, 64} {
		b.Run(fmt.Sprint("callers=", callers), func(b *testing.B) {
			ctx, key, n := b.Context(), softkey.New(), 200+50*callers
			tokens, ids, proofs := make([]string, n), make([]string, n), make([]string, n)
			turn(b, 64, n, func(i int) error {
				req := &v1.LoginRequest{User: strconv.Itoa(i), OfferBinding: true}
				unbound, err := app.Login(ctx, req)
				if err != nil {
					return err
				}
				browser, err := app.Login(ctx, req)
				if err != nil {
					return err
				}
				res, err := app.Register(ctx, &v1.RegisterRequest{Proof: key.Registration(browser.GetBindingChallenge())})
				tokens[i], ids[i] = unbound.GetRefreshToken(), res.GetDeviceId()
				return err
			})
			var unbound, bound time.Duration
			for b.Loop() {
				unbound += turn(b, callers, n, func(i int) error {
					_, err := app.RefreshUnproven(ctx, &v1.RefreshRequest{RefreshToken: tokens[i]})
					return err
				})
				bound += turn(b, callers, n, func(i int) error {
					res, err := app.ChallengeUnproven(ctx, &v1.ChallengeRequest{Token: ids[i]})
					proofs[i] = res.GetChallenge()
					return err
				})
				turn(b, 2, n, func(i int) error { proofs[i] = key.Proof(proofs[i]); return nil })
				bound += turn(b, callers, n, func(i int) error {
					_, err := app.RefreshBoundUnproven(ctx, &v1.RefreshBoundRequest{Token: ids[i], Proof: proofs[i]})
					return err
				})
			}
			b.ReportMetric(float64(b.N*n)/unbound.Seconds(), "unbound/s")
			b.ReportMetric(float64(b.N*n)/bound.Seconds(), "bound/s")
			b.ReportMetric(bound.Seconds()/unbound.Seconds(), "bound/unbound")
		})
	}
}

// turn has the callers share n calls, and returns how long that took.
func turn(b *testing.B, callers, n int, call func(i int) error) time.Duration {
	b.Helper()
	var all sync.WaitGroup
	var next atomic.Int64
	start := time.Now()
	for range callers {
		all.Go(func() {
			for i := int(next.Add(1)) - 1; i < n && !b.Failed(); i = int(next.Add(1)) - 1 {
				if err := call(i); err != nil {
					b.Error(err)
				}
			}
		})
	}
	all.Wait()
	return time.Since(start)
}
