package bench

import (
	"context"
	"encoding/base64"
	"strings"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"

	"github.com/keyquorum/keyquorum/client"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// BenchmarkSeenBefore measures the verification of tokens that the client has seen: 64 callers with the tokens of 1,000 users, against the
// same client without leases; and one caller, against golang-jwt with one static key.
func BenchmarkSeenBefore(b *testing.B) {
	with, without := newCluster(b, 3), newClusterWith(b, 3, &v1.Settings{Leases: new(false)})
	fromMemory, fromNodes := verifier(b, with), verifier(b, without)
	kept, asked := with.someTokens(with.leader(), 1000), without.someTokens(without.leader(), 1000)
	static := signedStatically(kept)
	with.await("verdicts from memory", func() bool {
		begun := time.Now()
		for _, token := range kept {
			if err := fromMemory(token); err != nil {
				b.Fatal(err)
			}
		}
		return time.Since(begun) < 5*time.Millisecond
	})
	memory := way{"memory", func(i int) error { return fromMemory(kept[i%len(kept)]) }}
	b.Run("callers=64", func(b *testing.B) {
		compare(b, 64, memory, way{"nodes", func(i int) error { return fromNodes(asked[i%len(asked)]) }})
	})
	b.Run("callers=1", func(b *testing.B) {
		compare(b, 1, memory, way{"golang-jwt", func(i int) error { return verifyStatically(static[i%len(static)]) }})
		b.ReportMetric(testing.AllocsPerRun(1000, func() { _ = memory.verify(0) }), "allocs")
	})
}

// way is a way to verify the token with a number.
type way struct {
	name   string
	verify func(i int) error
}

// compare lets the callers verify b.N tokens in each way, in turns of 5,000. It reports how many there are in a second in the median turn,
// and how many times as fast the first way is as the other.
func compare(b *testing.B, callers int, ways ...way) {
	const turn = 5000
	took := make([][]time.Duration, len(ways))
	b.ResetTimer()
	for first := 0; first < b.N && !b.Failed(); first += turn {
		for k, w := range ways {
			n := min(turn, b.N-first)
			took[k] = append(took[k], round(b, callers, first, n, w.verify).time/time.Duration(n))
		}
	}
	b.ReportMetric(0, "ns/op") // the sum has no meaning
	for k, w := range ways {
		each := float64(quantile(took[k], .5))
		b.ReportMetric(1e9/each, w.name+"/s")
		if k > 0 {
			b.ReportMetric(each/float64(quantile(took[0], .5)), "x-"+w.name)
		}
	}
}

// verifier returns a function that verifies a token with a new client of the cluster.
func verifier(b *testing.B, c *cluster) func(token string) error {
	b.Helper()
	var addresses []string
	for _, m := range c.members {
		addresses = append(addresses, m.RPCAddress)
	}
	kq, err := client.New(client.Config{Addrs: addresses})
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(kq.Close)
	return func(token string) error {
		_, err := kq.Verify(context.Background(), token)
		return err
	}
}

var staticKey = []byte("one key for all tokens, 32 bytes")

// signedStatically returns tokens that are signed with the static key.
func signedStatically(raw []string) (static []string) {
	for _, token := range raw {
		text := token[:strings.LastIndexByte(token, '.')]
		signature, _ := jwt.SigningMethodHS256.Sign(text, staticKey) // it fails only with another type of key
		static = append(static, text+"."+base64.RawURLEncoding.EncodeToString(signature))
	}
	return static
}

var parser = jwt.NewParser(jwt.WithValidMethods([]string{"HS256"}), jwt.WithExpirationRequired())

func verifyStatically(token string) error {
	_, err := parser.ParseWithClaims(token, &jwt.RegisteredClaims{}, func(*jwt.Token) (any, error) { return staticKey, nil })
	return err
}
