package cluster_test

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/node/access"
	"github.com/keyquorum/keyquorum/rpc"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/test/cluster"
)

// withAPIToken returns a context in which a caller with an API token asks.
func withAPIToken(ctx context.Context, id string) context.Context {
	return rpc.WithOrigin(ctx, fsm.Origin{Actor: fsm.APITokenActor(id), Source: "127.0.0.1", Node: "test"})
}

// createOperatorToken creates an API token at a member, for the caller of ctx.
func createOperatorToken(ctx context.Context, m *cluster.Member) (*v1.CreateAPITokenResponse, error) {
	return m.Node().Services.Access.CreateAPIToken(ctx, &v1.CreateAPITokenRequest{Roles: []v1.APIToken_Role{v1.APIToken_OPERATOR}, NeverExpires: true})
}

// A thief who has an operator's API token creates others with it, through all nodes, while it is revoked, and goes on afterwards. One
// node is paused meanwhile, so that it passes on late what it accepted before.
func TestARevokedAPITokenMakesNoOther(t *testing.T) {
	rounds := repeats(100)
	in(t, func(t *testing.T) {
		c := cluster.New(t, 3, cluster.Options{})
		for round := range rounds {
			leader, followers := c.Leader(), c.Followers()
			stolen, err := createOperatorToken(cluster.As(t.Context()), leader)
			if err != nil {
				t.Fatal(err)
			}
			thief := withAPIToken(t.Context(), stolen.GetId())
			var revoked atomic.Bool
			var thieves sync.WaitGroup
			for _, m := range c.Members() {
				thieves.Go(func() {
					if _, err := createOperatorToken(thief, m); err != nil {
						t.Errorf("round %d: %s created no API token before the revocation: %v", round, m.Host, err)
					}
					for over := false; !over; time.Sleep(100 * time.Millisecond) {
						over = revoked.Load()
						if _, err := createOperatorToken(thief, m); err == nil && over {
							t.Errorf("round %d: %s created an API token for a revoked one", round, m.Host)
						}
					}
				})
			}
			time.Sleep(300 * time.Millisecond)
			paused := followers[round%len(followers)]
			c.Net.Freeze(paused.Host)
			_, err = leader.Node().Services.Access.RevokeAPIToken(cluster.As(t.Context()), &v1.RevokeAPITokenRequest{Id: stolen.GetId(), AndMade: true})
			if err != nil {
				t.Fatal(err)
			}
			for _, m := range c.Members() {
				if _, err := m.Node().Services.Access.(*access.Service).Bearer(t.Context(), stolen.GetToken()); err == nil {
					t.Errorf("round %d: %s accepts the revoked API token", round, m.Host)
				}
			}
			revoked.Store(true)
			c.Net.Thaw(paused.Host)
			thieves.Wait()
			c.AwaitAgreed()
			if left := paused.View().APITokens(); len(left) > 0 {
				t.Fatalf("round %d: %d API tokens are left", round, len(left))
			}
		}
	})
}

// Through whichever node, a token that is issued without a lifetime gets the limit of the API token if the default is longer.
func TestTheDefaultLifetimeIsWithinTheAPITokensLimit(t *testing.T) {
	in(t, func(t *testing.T) {
		c := cluster.New(t, 3, cluster.Options{})
		made, err := c.Leader().Node().Services.Access.CreateAPIToken(cluster.As(t.Context()), &v1.CreateAPITokenRequest{
			Roles: []v1.APIToken_Role{v1.APIToken_ISSUER}, NeverExpires: true, Limits: &v1.APIToken_Limits{MaxTtl: durationpb.New(time.Minute)},
		})
		if err != nil {
			t.Fatal(err)
		}
		shop := withAPIToken(t.Context(), made.GetId())
		for _, m := range c.Members() {
			issued, err := m.Node().Services.Tokens.Issue(shop, &v1.IssueRequest{User: "ada"})
			if lives := issued.GetExpiresAt().AsTime().Sub(issued.GetIssuedAt().AsTime()); err != nil || lives < time.Minute || lives > time.Minute+time.Second {
				t.Errorf("%s issued a token for %v: %v", m.Host, lives, err)
			}
		}
	})
}

// A node that cannot know whether an API token was revoked in the meantime refuses it, and accepts it again once it can.
func TestAStaleNodeTakesNoAPIToken(t *testing.T) {
	in(t, func(t *testing.T) {
		c := cluster.New(t, 3, cluster.Options{})
		made, err := c.Leader().Node().Services.Access.CreateAPIToken(cluster.As(t.Context()),
			&v1.CreateAPITokenRequest{Name: "the gateway's", Roles: []v1.APIToken_Role{v1.APIToken_VERIFIER}, NeverExpires: true})
		if err != nil {
			t.Fatal(err)
		}
		cut := c.Follower()
		bearer := func(m *cluster.Member) error {
			_, err := m.Node().Services.Access.(*access.Service).Bearer(t.Context(), made.GetToken())
			return err
		}
		c.Await("the token everywhere", func() bool { return bearer(cut) == nil })
		c.Partition(cut)
		time.Sleep(window)
		if err := bearer(cut); !errors.Is(err, fault.ErrStale) {
			t.Errorf("cut off for %v, %s says %v", window, cut.Host, err)
		}
		if err := bearer(c.Leader()); err != nil {
			t.Errorf("the leader says %v", err)
		}
		c.Heal()
		c.Await("the token to be taken again", func() bool { return bearer(cut) == nil })
	})
}
