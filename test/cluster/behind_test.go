package cluster_test

import (
	"errors"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/test/cluster"
)

// A node names only the ended keys that a client may have. So a client can acknowledge a logout without having heard of
// its key, and then move to a node that still finds the token valid.
func TestAClientThatMovesToANodeThatIsBehindCachesNoRevokedToken(t *testing.T) {
	in(t, func(t *testing.T) {
		c := cluster.New(t, 3, cluster.Options{})
		leader, behind := c.Leader(), c.Follower()
		var reachable atomic.Pointer[cluster.Member]
		reachable.Store(leader)
		app := newService(t, c, "app", func(cfg *client.Config) {
			network := cfg.WrapTransport(nil)
			cfg.WrapTransport = func(http.RoundTripper) http.RoundTripper {
				return roundTrip(func(r *http.Request) (*http.Response, error) {
					if r.URL.Hostname() != reachable.Load().Host {
						return nil, errors.New("unreachable")
					}
					return network.RoundTrip(r)
				})
			}
		})
		ada, bob, eve := leader.MustIssue(t, "ada", time.Hour), leader.MustIssue(t, "bob", time.Hour), leader.MustIssue(t, "eve", time.Hour)
		c.Await("a cached token", func() bool { return app.verifies(t, bob) && app.Stats().Hits > 0 })
		c.AwaitAgreed()

		c.Partition(behind)
		revoked := make(chan error)
		for _, user := range []string{"ada", "bob"} { // bob's logout makes the leader respond to the client
			go func() { _, err := leader.Revoke(t.Context(), user); revoked <- err }()
			time.Sleep(100 * time.Millisecond)
		}
		reachable.Store(behind)
		go func() { _, err := leader.Revoke(t.Context(), "eve"); revoked <- err }()
		c.Net.Reset("app", leader.Host)
		for range 30 {
			time.Sleep(50 * time.Millisecond)
			if !app.verifies(t, ada) {
				t.Fatal("the follower is not behind")
			}
		}
		c.Heal()
		for range 3 {
			if err := <-revoked; err != nil {
				t.Fatal(err)
			}
		}
		if app.verifies(t, ada) || app.verifies(t, eve) {
			t.Error("a token is accepted after its logout has returned")
		}
	})
}
