package cluster_test

import (
	"errors"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/fsm"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/test/cluster"
)

// Whichever comes first, the session has ended when both are done.
func TestARenewalDoesNotUndoALogOut(t *testing.T) {
	rounds := repeats(10_000)
	in(t, func(t *testing.T) {
		c := cluster.New(t, 1, cluster.Options{})
		tokens, ctx := c.Leader().Node().Services.Tokens, cluster.As(t.Context())
		about := func() { time.Sleep(time.Duration(rand.IntN(3)) * time.Microsecond) }
		renewed := 0
		for i := range rounds {
			session := []string{"", "phone"}[i%2]
			first, err := tokens.Issue(ctx, &v1.IssueRequest{User: "ada", Session: session})
			if err != nil {
				t.Fatal(err)
			}
			var both sync.WaitGroup
			both.Go(func() {
				about()
				_, err := tokens.Issue(ctx, &v1.IssueRequest{User: "ada", Session: session, RenewsKeyId: new(first.GetKeyId())})
				if err == nil {
					renewed++
				} else if !errors.Is(err, &fsm.Refusal{Code: fsm.CodeSessionEnded}) {
					t.Errorf("a renewal: %v", err)
				}
			})
			both.Go(func() {
				about()
				if res, err := tokens.Revoke(ctx, &v1.RevokeRequest{Token: &first.Token}); err != nil || res.GetSessions() != 1 {
					t.Errorf("a log-out: %v, %v", res, err)
				}
			})
			both.Wait()
			if n := c.Leader().View().SessionCount(); n != 0 {
				t.Fatalf("after round %d, %d sessions go on", i, n)
			}
		}
		if renewed < rounds/10 || renewed > rounds*9/10 {
			t.Errorf("the renewal came first %d times of %d: that is no race", renewed, rounds)
		}
	})
}

func TestShortTokensBetweenLongOnesEndNoneEarly(t *testing.T) {
	in(t, func(t *testing.T) {
		c := cluster.New(t, 1, cluster.Options{})
		var long []string
		for range 1000 {
			long = append(long, c.Leader().MustIssue(t, "ada", 24*time.Hour))
			short := c.Leader().MustIssue(t, "ada", time.Second)
			for _, token := range []string{short, long[0], long[len(long)/2]} {
				if got := c.Leader().MustVerify(t, token); got != valid {
					t.Fatalf("with %d long tokens, one is %v", len(long), got)
				}
			}
			time.Sleep(time.Duration(rand.IntN(3000)) * time.Millisecond)
		}
		verifyAll(t, c, long)
		if n := c.Leader().View().KeyCount(); n > 2 {
			t.Errorf("the session has %d keys", n)
		}
	})
}
