package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/test/chaos/report"
	"github.com/keyquorum/keyquorum/test/judge"
)

// A burst has this many concurrent callers. Its calls are bounded so that their log entries fit the replica's disk.
const burstCallers, burstCalls = 4000, 20_000

// burst floods the node with logins, on the client that the run's ordinary calls to it use too.
func burst(ctx context.Context, t target) (effect, error) {
	var calls, issued atomic.Int64
	stop := during(ctx, func(ctx context.Context) func() {
		var all sync.WaitGroup
		for i := range burstCallers {
			all.Go(func() {
				for ctx.Err() == nil && calls.Add(1) <= burstCalls {
					if _, err := logIn(ctx, t.api, fmt.Sprint("chaos/burst/", i%100)); err == nil {
						issued.Add(1)
					}
				}
			})
		}
		return all.Wait
	})
	return effect{fmt.Sprintf("flooded by %d callers", burstCallers), func(context.Context) (string, error) {
		stop()
		if issued.Load() == 0 && ctx.Err() == nil {
			t.run.unavailable("no login of a burst succeeded")
		}
		return fmt.Sprintf("it served %d of %d logins", issued.Load(), min(calls.Load(), burstCalls)), nil
	}}, nil
}

func logIn(ctx context.Context, api *rpcclient.Client, user string) (token string, err error) {
	res, err := api.Issue(ctx, &v1.IssueRequest{User: user, Session: "chaos", Ttl: durationpb.New(time.Minute)})
	return res.GetToken(), err
}

// crashLoop kills one gateway after another. They share the credential of the run's applications, which have to keep
// their leases.
func crashLoop(ctx context.Context, t target) (effect, error) {
	var crashes int
	var failed error
	stop := during(ctx, func(fault context.Context) func() {
		var loop sync.WaitGroup
		loop.Go(func() {
			// The first crash is the proof, so it may outlast the fault.
			for failed = t.crash(ctx); failed == nil; failed = t.crash(fault) {
				crashes++
			}
			if ctx.Err() != nil || crashes > 0 && fault.Err() != nil {
				failed = nil
			}
		})
		return loop.Wait
	})
	return effect{"used by a gateway that keeps crashing", func(context.Context) (string, error) {
		stop()
		if crashes == 0 {
			return "", failed
		}
		lost := slices.Clone(t.run.apps)
		for end := time.Now().Add(longEnough); len(lost) > 0 && time.Now().Before(end) && pause(ctx, steady) == nil; {
			lost = slices.DeleteFunc(lost, func(app *client.Client) bool { return app.Stats().LeaseAge >= 0 })
		}
		if len(lost) > 0 && ctx.Err() == nil {
			t.run.unavailable(fmt.Sprintf("%d healthy applications lost their leases when another crashed", len(lost)))
		}
		return fmt.Sprintf("it was killed %d times, each before a logout of its user", crashes), failed
	}}, nil
}

// crash lets a new gateway cache a token, kills the gateway, and logs the user out.
func (t target) crash(ctx context.Context) error {
	const user = "chaos/crash-loop"
	token, err := logIn(ctx, t.run.app, user)
	if err != nil {
		return err
	}
	config := t.run.config
	config.Addrs = t.api.Addresses()
	g, err := startGateway(ctx, "127.0.0.1:7481", config)
	if err != nil {
		return err
	}
	for i := 0; i < 10 && pause(ctx, steady) == nil; i++ {
		new(judge.Op).Passed(ctx, g, token)
	}
	killed := g.process.Process.Kill()
	g.Close()
	_, err = t.run.app.Revoke(ctx, &v1.RevokeRequest{User: user})
	return errors.Join(killed, err)
}

func (r *run) unavailable(what string) {
	found := report.Violation{Promise: "availability", What: what, At: time.Since(r.began)}
	r.report.Violations = append(r.report.Violations, found)
}
