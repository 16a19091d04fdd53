package cluster_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// lagging answers VerifyBatch as a node does that lacks the tokens of the last second, if the batch has any.
func lagging() roundTrip {
	var firstSeen sync.Map
	isNew := func(token string) bool {
		at, _ := firstSeen.LoadOrStore(token, time.Now())
		return time.Since(at.(time.Time)) < time.Second //nolint:forcetypeassert // there are no others
	}
	return func(r *http.Request) (*http.Response, error) {
		if !strings.HasSuffix(r.URL.Path, "/VerifyBatch") {
			return nil, nil //nolint:nilnil // the node answers
		}
		var req v1.VerifyBatchRequest
		body, err := io.ReadAll(r.Body)
		r.Body = io.NopCloser(bytes.NewReader(body))
		if err = errors.Join(err, proto.Unmarshal(body, &req)); err != nil || !slices.ContainsFunc(req.GetTokens(), isNew) {
			return nil, err
		}
		ahead := &v1.VerifyBatchResponse_Result{Result: &v1.VerifyBatchResponse_Result_Error{Error: "the key is newer than the state"}}
		body, err = proto.Marshal(&v1.VerifyBatchResponse{Results: slices.Repeat([]*v1.VerifyBatchResponse_Result{ahead}, len(req.GetTokens()))})
		header := http.Header{"Content-Type": {"application/proto"}, "Keyquorum-Request-Id": {"1"}}
		return &http.Response{StatusCode: http.StatusOK, Header: header, Body: io.NopCloser(bytes.NewReader(body))}, err
	}
}

// The node always lacks the newest logins, so the front never gets all its interim verdicts into the cache.
func TestGraceSoonTakesTheLeaseOfANodeThatLagsBehindSteadyLogins(t *testing.T) {
	inFront(t, func(t *testing.T, f *front) {
		f.follow(f.c.Leader())
		f.loseLease()
		f.login("ada", "phone")
		f.tamper.Store(new(lagging()))
		begun := time.Now()
		for i := 0; f.Stats().LeaseAge < 0 && time.Since(begun) < time.Minute; i++ {
			_, err := f.Issue(t.Context(), fmt.Sprint("user-", i), nil)
			succeed(t, err)
			time.Sleep(100 * time.Millisecond)
		}
		if took := time.Since(begun); took > 5*time.Second {
			t.Errorf("the front had no lease for %v", took)
		}
	})
}

// hangBatches lets no call of VerifyBatch return, and waits for the first.
func (f *front) hangBatches() {
	asked := make(chan struct{})
	note := sync.OnceFunc(func() { close(asked) })
	f.tamper.Store(new(roundTrip(func(r *http.Request) (*http.Response, error) {
		if !strings.HasSuffix(r.URL.Path, "/VerifyBatch") {
			return nil, nil //nolint:nilnil // the node answers
		}
		note()
		<-r.Context().Done()
		return nil, r.Context().Err()
	})))
	<-asked
}

// A lease renews the grace of all users, which matters more than that of the newest.
func TestGraceDeclinesNoLeaseWhenLittleOfItIsLeft(t *testing.T) {
	for _, without := range []time.Duration{graceLength * 3 / 4, 2 * graceLength} {
		inFront(t, func(t *testing.T, f *front) {
			f.follow(f.c.Leader())
			f.loseLease()
			time.Sleep(without)
			f.login("ada", "phone")
			f.hangBatches()
			if time.Sleep(time.Second); f.Stats().LeaseAge < 0 {
				t.Errorf("after %v without a lease, the front has declined one", without)
			}
		})
	}
}

// The logout waits for the attempt that is under way, and for that before the response which reports it.
func TestGraceDoesNotMakeAFrontLateForALogout(t *testing.T) {
	inFront(t, func(t *testing.T, f *front) {
		other := newService(t, f.c, "other")
		f.follow(f.c.Leader())
		f.login("bob", "phone")
		f.c.Net.Delay(f.host, f.c.Leader().Host, 20*time.Millisecond)
		f.loseLease()
		f.login("ada", "phone")
		f.hangBatches()
		begun := time.Now()
		succeed(t, other.RevokeUser(t.Context(), "bob"))
		if took := time.Since(begun); took >= time.Second {
			t.Errorf("the logout took %v", took)
		}
	})
}
