package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/keyquorum/keyquorum/internal/rpcclient"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/test/judge"
)

// intruder is a service that was broken into. Its API token can only issue tokens for users whose names begin with "shop:".
type intruder struct {
	api *rpcclient.Client
	id  string
	// succeeded has the calls that were not refused, of this and of revoked API tokens.
	succeeded judge.History
}

// breakIn creates the API token and a client that uses it.
func (r *run) breakIn(ctx context.Context) error {
	made, err := r.app.CreateAPIToken(ctx, &v1.CreateAPITokenRequest{
		Name: "chaos", Roles: []v1.APIToken_Role{v1.APIToken_ISSUER}, Ttl: durationpb.New(r.duration + time.Hour), Limits: &v1.APIToken_Limits{UserPrefixes: []string{"shop:"}},
	})
	if err != nil {
		return fmt.Errorf("create an API token with limits: %w", err)
	}
	r.intruder.id = made.GetId()
	r.intruder.api, err = rpcclient.New(r.app.Addresses(), rpcclient.WithTLS(rpcclient.TLSFiles{CA: r.ca}), rpcclient.WithAPIToken(made.GetToken()), rpcclient.WithoutDiscovery())
	return err
}

// intrude asks for a token of another user, which must be refused.
func (c *caller) intrude(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, answerWithin)
	defer cancel()
	in := &c.run.intruder
	o := in.succeeded.Begin(judge.Issue, c.user.name)
	if _, err := in.api.Issue(ctx, &v1.IssueRequest{User: c.user.name}); err == nil || errors.Is(err, rpcclient.ErrUnauthenticated) {
		o.Outcome = judge.OutcomeOf(err)
		in.succeeded.End(o)
	}
}

// retire revokes an API token while all nodes carry out its requests. Afterwards, none may accept it. What it wrote is in the audit
// records.
func (c *caller) retire(ctx context.Context) {
	var late sync.WaitGroup
	defer late.Wait()
	ctx, cancel := context.WithTimeout(ctx, revokedWithin)
	defer cancel()
	made, err := c.run.app.CreateAPIToken(ctx, &v1.CreateAPITokenRequest{
		Name: "chaos", Roles: []v1.APIToken_Role{v1.APIToken_ISSUER, v1.APIToken_VERIFIER}, Ttl: durationpb.New(time.Minute),
	})
	if err != nil {
		return
	}
	holders := make(map[*node]*rpcclient.Client)
	for _, n := range c.run.nodes {
		api, err := rpcclient.New(n.api.Addresses(), rpcclient.WithTLS(rpcclient.TLSFiles{CA: c.run.ca}), rpcclient.WithAPIToken(made.GetToken()), rpcclient.InOrder())
		if err != nil {
			return
		}
		context.AfterFunc(ctx, api.Close)
		holders[n] = api
		late.Go(func() {
			for err := error(nil); err == nil; _ = pause(ctx, think) {
				_, err = api.Issue(ctx, &v1.IssueRequest{User: c.user.name + "/retire", Session: "retire", Ttl: durationpb.New(time.Second)})
			}
		})
	}
	if _, err := c.run.app.RevokeAPIToken(ctx, &v1.RevokeAPITokenRequest{Id: made.GetId()}); err != nil {
		return
	}
	for n, api := range holders {
		o := c.run.intruder.succeeded.Begin(judge.Verify, c.user.name)
		o.Process = n.service()
		if _, err := api.Verify(ctx, &v1.VerifyRequest{Token: "x"}); err == nil {
			o.Outcome = judge.OK
			c.run.intruder.succeeded.End(o)
		}
	}
}

// checkLimits finds what API tokens did beyond their limits, or after they were revoked. It also finds a valid API token that a node did
// not know.
func checkLimits(_ context.Context, r *run) (found []judge.Violation) {
	for _, o := range r.intruder.succeeded.All() {
		what := "limits: an API token issued a token for a user beyond its limits"
		switch {
		case o.Kind == judge.Verify:
			what = "P9: a node accepted an API token that had been revoked"
		case o.Outcome != judge.OK:
			what = "limits: a node did not know a valid API token"
		}
		found = append(found, judge.Violation{What: what, Ops: []*judge.Op{o}})
	}
	return found
}
