package sim

import (
	"context"
	"errors"
	"math/rand/v2"
	"reflect"
	"sync"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/node"
	"github.com/keyquorum/keyquorum/node/access"
	"github.com/keyquorum/keyquorum/rpc"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/test/judge"
)

// useAPITokens creates API tokens, uses them and revokes them until the given time. It checks that every node knows their limits, and
// P9: once a revocation has returned, no node accepts the API token, and nothing is written for it.
func (w *World) useAPITokens(until time.Time) {
	r := w.random("API tokens")
	for time.Now().Before(until) {
		w.useAPIToken(r)
		time.Sleep(time.Duration(r.Int64N(int64(4 * time.Second))))
	}
}

func (w *World) useAPIToken(r *rand.Rand) {
	ctx, cancel := bounded(15 * time.Second)
	defer cancel()
	random := func() *member { return w.members[r.IntN(len(w.members))] }
	made, err := createAPIToken(as(ctx), random())
	if err != nil {
		return
	}
	w.checkCreated(ctx, made.GetToken())
	holder := rpc.WithOrigin(ctx, fsm.Origin{Actor: fsm.APITokenActor(made.GetId()), Source: "127.0.0.1", Node: "sim"})
	if _, err := createAPIToken(holder, random()); isUnauthenticated(err) {
		w.violation("P9: an API token was refused before it was revoked: %v", err)
	}
	w.checkLimits(ctx, random())
	var late sync.WaitGroup // nodes can pass them on after the revocation
	for range 3 {
		m := random()
		late.Go(func() { _, _ = createAPIToken(holder, m) })
	}
	_, _, err = direct(ctx, random(), func(ctx context.Context, n *node.Node) (*v1.RevokeAPITokenResponse, error) {
		return n.Services.Access.RevokeAPIToken(as(ctx), &v1.RevokeAPITokenRequest{Id: made.GetId(), AndMade: true})
	})
	if outcomeOf(err) == judge.OK {
		w.checkRevoked(holder, made.GetToken(), random())
	}
	late.Wait()
}

// checkCreated checks that each node accepts a new API token, or says that it cannot tell.
func (w *World) checkCreated(ctx context.Context, token string) {
	for _, m := range w.members {
		if _, process, err := bearerAt(ctx, m, token); errors.Is(err, fault.ErrUnauthenticated) {
			w.violation("%s rejects an API token after its creation has returned: %v", process, err)
		}
	}
}

// checkRevoked has all nodes asked whether they accept a revoked API token, and one of them to write something for it.
func (w *World) checkRevoked(holder context.Context, token string, writer *member) {
	for _, m := range w.members {
		if _, process, err := bearerAt(holder, m, token); err == nil {
			w.violation("P9: %s accepts a revoked API token", process)
		}
	}
	if _, err := createAPIToken(holder, writer); err == nil {
		w.violation("P9: %s wrote something for a revoked API token", writer.host)
	}
}

// bearerAt asks a node whose API token it is.
func bearerAt(ctx context.Context, m *member, token string) (found rpc.Bearer, process string, err error) {
	return direct(ctx, m, func(ctx context.Context, n *node.Node) (rpc.Bearer, error) {
		return n.Services.Access.(*access.Service).Bearer(ctx, token) //nolint:forcetypeassert // a node has no other
	})
}

// checkLimits creates an API token with limits, and has all nodes asked for them.
func (w *World) checkLimits(ctx context.Context, m *member) {
	limits := &v1.APIToken_Limits{Users: []string{"ada"}, UserPrefixes: []string{"shop/"}, Audiences: []string{"shop"}, MaxTtl: durationpb.New(time.Minute)}
	made, _, err := direct(ctx, m, func(ctx context.Context, n *node.Node) (*v1.CreateAPITokenResponse, error) {
		return n.Services.Access.CreateAPIToken(as(ctx), &v1.CreateAPITokenRequest{
			Roles: []v1.APIToken_Role{v1.APIToken_ISSUER}, Ttl: durationpb.New(10 * time.Second), Limits: limits,
		})
	})
	if err != nil {
		return
	}
	for _, m := range w.members {
		if found, process, err := bearerAt(ctx, m, made.GetToken()); err == nil && !reflect.DeepEqual(found.Limits, rpc.TokenLimits(limits)) {
			w.violation("%s takes %+v for the limits of an API token", process, found.Limits)
		}
	}
}

func createAPIToken(ctx context.Context, m *member) (*v1.CreateAPITokenResponse, error) {
	res, _, err := direct(ctx, m, func(ctx context.Context, n *node.Node) (*v1.CreateAPITokenResponse, error) {
		return n.Services.Access.CreateAPIToken(ctx, &v1.CreateAPITokenRequest{Roles: []v1.APIToken_Role{v1.APIToken_OPERATOR}, NeverExpires: true})
	})
	return res, err
}

// isUnauthenticated reports whether the state refused a command because of its caller, at this node or at the leader.
func isUnauthenticated(err error) bool {
	return errors.Is(err, &fsm.Refusal{Code: fsm.CodeUnknownCaller}) || connect.CodeOf(err) == connect.CodeUnauthenticated
}
