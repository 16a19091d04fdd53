package bench

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/keyquorum/keyquorum/fsm"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1/keyquorumv1connect"
)

// BenchmarkRefresh compares refreshes with issues of the same tokens, at the leader of three members. All sessions have
// a signing key. A new session makes no offer for five minutes, so the clocks jump ahead after the logins. Then each
// refresh signs both tokens, as offers/refresh shows.
func BenchmarkRefresh(b *testing.B) {
	const users = 5000
	var ahead atomic.Int64
	wall := func() time.Time { return time.Now().Round(0).Add(time.Duration(ahead.Load())) }
	c := newClusterWith(b, 3, nil, func(s *setup) { s.cfg.Node.Wall = wall })
	tokens := c.tokens(c.leader())
	logins := keyquorumv1connect.NewLoginServiceClient(c.http, "http://"+c.leader().RPCAddress)
	ttl, audience := durationpb.New(time.Hour), []string{"shop"}
	claims := &structpb.Struct{Fields: map[string]*structpb.Value{"role": structpb.NewStringValue("admin")}}
	issue := func(i int) error {
		_, err := tokens.Issue(b.Context(), &v1.IssueRequest{
			User: user(i * 7919 % users), Session: "plain", Ttl: ttl, Audience: audience, Claims: claims,
		})
		return err
	}
	held := make([]string, users)
	var offers atomic.Int64
	refresh := func(i int) error {
		res, err := logins.Refresh(b.Context(), &v1.RefreshRequest{RefreshToken: held[i*7919%users]})
		if res.GetRefreshToken() != "" {
			offers.Add(1)
		}
		return err
	}
	callAll(b, 256, users, issue)
	callAll(b, 256, users, func(i int) error {
		res, err := logins.Login(b.Context(), &v1.LoginRequest{
			User: user(i), Session: "phone", Ttl: ttl, Audience: audience, Claims: claims,
		})
		held[i] = res.GetRefreshToken()
		return err
	})
	ahead.Store(int64(2 * fsm.QuietAfter))
	c.await("the clocks' jump", func() bool { return time.Until(c.leader().View().Time()) > fsm.QuietAfter })
	for _, callers := range []int{1, 64} {
		b.Run(fmt.Sprintf("callers=%d", callers), func(b *testing.B) {
			offers.Store(0)
			compareWithIssue(b, callers, issue, refresh)
			b.ReportMetric(float64(offers.Load())/float64(b.N), "offers/refresh")
		})
	}
}

// compareWithIssue makes b.N calls of each kind in alternating blocks, so that both meet the same noise.
func compareWithIssue(b *testing.B, callers int, issue, refresh func(int) error) {
	var took, used [2]time.Duration
	for done, block := 0, 32*callers; done < b.N; done += block {
		for kind, call := range []func(int) error{issue, refresh} {
			start, before := time.Now(), cpu()
			callAll(b, callers, min(block, b.N-done), func(i int) error { return call(done + i) })
			took[kind] += time.Since(start)
			used[kind] += cpu() - before
		}
	}
	b.ReportMetric(float64(b.N)/took[0].Seconds(), "issues/s")
	b.ReportMetric(float64(b.N)/took[1].Seconds(), "refreshes/s")
	b.ReportMetric(float64(took[1])/float64(took[0]), "time-ratio")
	b.ReportMetric(float64(used[1])/float64(max(1, used[0])), "cpu-ratio")
}
