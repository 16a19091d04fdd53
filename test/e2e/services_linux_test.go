package e2e_test

import (
	"cmp"
	"fmt"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/internal/testkit"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/test/e2e"
)

// many is how many clients with leases these benchmarks have.
const many = 1000

// BenchmarkServices measures what a node needs for clients that verify one known token a second, and for clients that verify nothing. An
// operation is a second.
func BenchmarkServices(b *testing.B) {
	c := e2e.Start(b, 1)
	verify := follow(b, c)
	for _, busy := range []bool{true, false} {
		b.Run(map[bool]string{true: "busy", false: "idle"}[busy], func(b *testing.B) {
			if !busy {
				<-time.After(15 * time.Second) // until they have given their leases back
			}
			before := e2e.ProcessorTime(b, c.Nodes[0].PID())
			tick := time.NewTicker(time.Second)
			defer tick.Stop()
			for b.Loop() {
				if busy {
					verify("")
				}
				<-tick.C
			}
			b.ReportMetric(100*(e2e.ProcessorTime(b, c.Nodes[0].PID())-before).Seconds()/b.Elapsed().Seconds(), "%-of-a-core")
		})
	}
}

// BenchmarkRevokeForServices measures revocations, five a second, while the clients have leases of three nodes: of users whom no client has seen,
// and of users whom all have seen and have to forget.
func BenchmarkRevokeForServices(b *testing.B) {
	c := e2e.Start(b, 3)
	verify, api := follow(b, c), c.Client()
	for _, seen := range []bool{false, true} {
		b.Run(map[bool]string{false: "unseen", true: "seen"}[seen], func(b *testing.B) {
			var took []time.Duration
			tick := time.NewTicker(200 * time.Millisecond)
			defer tick.Stop()
			for b.Loop() {
				user := fmt.Sprint("user-", len(took))
				token := issue(b, api, user)
				if seen {
					verify(token)
				} else if len(took)%25 == 0 {
					verify("") // so that no client is idle
				}
				<-tick.C
				begun := time.Now()
				if _, err := api.Revoke(b.Context(), &v1.RevokeRequest{User: user}); err != nil {
					b.Fatal(err)
				}
				took = append(took, time.Since(begun))
			}
			b.Log(e2e.Spread(took))
			b.ReportMetric(float64(e2e.Quantile(took, .5).Microseconds())/1000, "p50-ms")
			b.ReportMetric(float64(e2e.Quantile(took, .99).Microseconds())/1000, "p99-ms")
		})
	}
}

// follow starts many clients, and waits until each verifies from its memory. The returned function has each verify a token; by default, the one
// that all have verified before.
func follow(b *testing.B, c *e2e.Cluster) func(token string) {
	b.Helper()
	token := issue(b, c.Client(), "ada")
	services := c.StartServices(many)
	testkit.Await(b, "all clients to have leases", func() bool {
		_, remembered := services.Verify(token)
		return remembered == many
	})
	return func(other string) { services.Verify(cmp.Or(other, token)) }
}
