package rpcclient_test

import (
	"context"
	"errors"
	"net/http"
	"path"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/internal/rpcclient"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

func TestSetClaimsTakesItsOrderNumberPastABacklogOfWrites(t *testing.T) {
	withNodes(t, 1, func(t *testing.T, f *testCluster) {
		respondAfter(f, "Issue", time.Minute, func(*v1.IssueRequest) *v1.IssueResponse { return nil })
		issue := f.intercept
		respondAfter(f, "Next", 0, func(*v1.OrderServiceNextRequest) *v1.OrderServiceNextResponse {
			return &v1.OrderServiceNextResponse{Order: 7}
		})
		next := f.intercept
		respondAfter(f, "SetClaims", 0, func(req *v1.SetClaimsRequest) *v1.SetClaimsResponse {
			return &v1.SetClaimsResponse{Sessions: 1, Revision: req.GetOrder()}
		})
		set := f.intercept
		f.intercept = func(w http.ResponseWriter, r *http.Request) bool { return issue(w, r) || next(w, r) || set(w, r) }

		c := f.client()
		var backlog sync.WaitGroup
		defer backlog.Wait()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		for range 750 {
			backlog.Go(func() { _, _ = c.Issue(ctx, &v1.IssueRequest{User: "bob"}) })
		}
		time.Sleep(100 * time.Millisecond)
		start := time.Now()
		res, err := c.SetClaims(ctx, &v1.SetClaimsRequest{User: "ada"})
		if res.GetRevision() != 7 || time.Since(start) > 100*time.Millisecond {
			t.Errorf("after %v: %v, %v", time.Since(start), res, err)
		}
	})
}

// A proxy responds like an old node while it has no backend.
func TestA404DoesNotTurnOffOrderNumbersOnceTheClusterHasGivenOne(t *testing.T) {
	withNodes(t, 1, func(t *testing.T, f *testCluster) {
		respondAfter(f, "Next", 0, func(*v1.OrderServiceNextRequest) *v1.OrderServiceNextResponse {
			return &v1.OrderServiceNextResponse{Order: 7}
		})
		next := f.intercept
		respondAfter(f, "SetClaims", 0, func(req *v1.SetClaimsRequest) *v1.SetClaimsResponse {
			return &v1.SetClaimsResponse{Sessions: 1, Revision: req.GetOrder()}
		})
		set := f.intercept
		var found atomic.Bool
		f.intercept = func(w http.ResponseWriter, r *http.Request) bool {
			if path.Base(r.URL.Path) == "Next" && !found.Load() {
				http.NotFound(w, r)
				return true
			}
			return next(w, r) || set(w, r)
		}

		c := f.client()
		for i, step := range []struct {
			found bool
			order uint64
			err   error
		}{{false, 0, nil}, {true, 7, nil}, {false, 0, rpcclient.ErrUnimplemented}, {true, 7, nil}} {
			found.Store(step.found)
			res, err := c.SetClaims(t.Context(), &v1.SetClaimsRequest{User: "ada"})
			if res.GetRevision() != step.order || !errors.Is(err, step.err) {
				t.Errorf("call %d: %v, %v; want the order %d and the error %v", i, res, err, step.order, step.err)
			}
		}
	})
}

func TestAFloodOfSetClaimsForOneUserLeavesRoomInTheLane(t *testing.T) {
	withNodes(t, 1, func(t *testing.T, f *testCluster) {
		respondAfter(f, "Revoke", 0, func(*v1.RevokeRequest) *v1.RevokeResponse { return &v1.RevokeResponse{Revision: 1} })
		revoke := f.intercept
		respondAfter(f, "SetClaims", 200*time.Millisecond, func(*v1.SetClaimsRequest) *v1.SetClaimsResponse {
			return &v1.SetClaimsResponse{Revision: 1}
		})
		set := f.intercept
		f.intercept = func(w http.ResponseWriter, r *http.Request) bool { return revoke(w, r) || set(w, r) }

		c := f.client()
		var calls sync.WaitGroup
		defer calls.Wait()
		setClaims := func(user string) {
			if _, err := c.SetClaims(t.Context(), &v1.SetClaimsRequest{User: user, Order: 7}); err != nil {
				t.Errorf("claims of %s: %v", user, err)
			}
		}
		for range 400 {
			calls.Go(func() { setClaims("ada") })
		}
		time.Sleep(50 * time.Millisecond)
		start := time.Now()
		if _, err := c.Revoke(t.Context(), &v1.RevokeRequest{User: "ada"}); err != nil || time.Since(start) > 100*time.Millisecond {
			t.Errorf("the revocation took %v: %v", time.Since(start), err)
		}
		start = time.Now()
		if setClaims("bob"); time.Since(start) > 300*time.Millisecond {
			t.Errorf("the claims of another user took %v", time.Since(start))
		}
	})
}
