package keys_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/node/keys"
	"github.com/keyquorum/keyquorum/rpc"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

const (
	bounded      = v1.VerifyRequest_BOUNDED
	linearizable = v1.VerifyRequest_LINEARIZABLE
	staleOK      = v1.VerifyRequest_STALE_OK
)

// at verifies a token at a level.
func (r *rig) at(level v1.VerifyRequest_Consistency, token string) (*v1.VerifyResponse, error) {
	return r.Verify(context.Background(), &v1.VerifyRequest{Token: token, Consistency: level})
}

// pair is two rigs with one keyring, the second of which has applied all but the last entries of the first.
func pair(t *testing.T, change func(*keys.Config)) (ahead, behind *rig, catchUp func()) {
	t.Helper()
	var keyring keys.Keyring
	ahead = newRig(t, func(c *keys.Config) { keyring = c.Keyring })
	state := fsm.New(fsm.Config{OnHalt: func(err error) { t.Error(err) }})
	behind = newRig(t, func(c *keys.Config) {
		c.Keyring, c.State = keyring, state.State
		if change != nil {
			change(c)
		}
	})
	behind.fsm, behind.index = state, 0
	catchUp = func() {
		for _, entry := range ahead.entries[behind.index:] {
			behind.apply(entry)
		}
	}
	catchUp()
	return ahead, behind, catchUp
}

func TestWhatAStateIsGoodForDependsOnItsAge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil)
		token := r.issue(t, &v1.IssueRequest{User: "ada"}).GetToken()
		bound := fsm.DefaultSettings().MaxStaleness
		for _, c := range []struct {
			age      time.Duration
			unproved bool
			level    v1.VerifyRequest_Consistency
			refused  bool
		}{
			{age: bound, level: bounded},
			{age: bound, level: 0}, // what is meant by nothing
			{age: bound, level: linearizable},
			{age: bound + 1, level: bounded, refused: true},
			{age: bound + 1, level: 0, refused: true},
			{age: bound + 1, level: linearizable, refused: true},
			{age: time.Hour, level: staleOK},
			{unproved: true, level: bounded, refused: true},
			{unproved: true, level: linearizable, refused: true},
			{unproved: true, level: staleOK},
		} {
			r.age, r.unproved = c.age, c.unproved
			header := make(http.Header)
			res, err := r.Verify(rpc.WithAnswerHeader(t.Context(), header), &v1.VerifyRequest{Token: token, Consistency: c.level})
			if c.refused {
				if !errors.Is(err, fault.ErrStale) {
					t.Errorf("%+v: %v, %v", c, res, err)
				}
				continue
			}
			shown, failed := time.ParseDuration(header.Get("Keyquorum-Staleness"))
			if err != nil || !res.GetValid() || shown != c.age || (failed != nil) != c.unproved {
				t.Errorf("%+v: %v, %v, %v", c, res, err, header)
			}
		}
		if want := []bool{true, true, true}; !slices.Equal(r.rounds, want) {
			t.Errorf("rounds %v, want %v: one for each that was linearizable", r.rounds, want)
		}
	})
}

func TestALinearizableVerificationSeesWhatItsRoundBrought(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ahead, r, catchUp := pair(t, nil)
		token := ahead.issue(t, &v1.IssueRequest{User: "ada"}).GetToken()
		catchUp()
		if _, err := ahead.Revoke(t.Context(), &v1.RevokeRequest{User: "ada"}); err != nil {
			t.Fatal(err)
		}
		if res, err := r.at(bounded, token); err != nil || !res.GetValid() {
			t.Errorf("from the state as it was: %v, %v", res, err)
		}
		r.round = func(context.Context) error { catchUp(); return nil }
		if res, err := r.at(linearizable, token); err != nil || res.GetReason() != v1.VerifyResponse_KEY_NOT_FOUND {
			t.Errorf("%v, %v", res, err)
		}
	})
}

// A token from the future is one whose key, date or issuer the state has not come to.
func TestATokenFromTheFutureIsJudgedAfterARound(t *testing.T) {
	for name, c := range map[string]struct {
		reason  v1.VerifyResponse_Reason
		prepare func(t *testing.T, ahead *rig) (slow time.Time)
	}{
		"key": {reason: v1.VerifyResponse_KEY_NOT_FOUND, prepare: func(*testing.T, *rig) time.Time { return time.Now() }},
		"date": {reason: v1.VerifyResponse_NOT_YET_VALID, prepare: func(t *testing.T, ahead *rig) time.Time {
			ahead.issue(t, &v1.IssueRequest{User: "ada"})
			slow := time.Now()
			time.Sleep(10 * time.Second)
			return slow
		}},
		"issuer": {reason: v1.VerifyResponse_ISSUER_MISMATCH, prepare: func(t *testing.T, ahead *rig) time.Time {
			ahead.issue(t, &v1.IssueRequest{User: "ada"})
			return time.Now()
		}},
	} {
		for _, level := range []v1.VerifyRequest_Consistency{bounded, staleOK} {
			t.Run(fmt.Sprint(name, "/", level), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					var slow time.Time
					ahead, r, catchUp := pair(t, func(c *keys.Config) {
						c.Last = func() (time.Time, bool) { return slow, true }
					})
					slow = c.prepare(t, ahead)
					catchUp()
					if name == "issuer" {
						if _, err := ahead.propose(t.Context(), fsm.Command{Op: fsm.UpdateSettings{Issuer: new("another")}}); err != nil {
							t.Fatal(err)
						}
					}
					token := ahead.issue(t, &v1.IssueRequest{User: "ada"}).GetToken()

					r.round = func(context.Context) error { return fault.ErrNoLeader }
					if res, err := r.at(level, token); !errors.Is(err, fault.ErrNoLeader) {
						t.Errorf("without a leader: %v, %v", res, err)
					}
					r.round = func(context.Context) error { catchUp(); return nil }
					if res, err := r.at(level, token); err != nil || !res.GetValid() {
						t.Errorf("once it has caught up: %v, %v", res, err)
					}
					_, r, _ = pair(t, func(c *keys.Config) { // one whose round brings nothing
						c.Last = func() (time.Time, bool) { return slow, true }
					})
					if name == "key" {
						if res, err := r.at(level, token); err != nil || res.GetReason() != c.reason || len(r.rounds) != 1 {
							t.Errorf("if a round brings nothing: %v, %v, %d rounds", res, err, len(r.rounds))
						}
					}
				})
			})
		}
	}
}

// Forged tokens would otherwise have each batch wait for a leader that is not there.
func TestWithoutALeaderNobodyWaitsForATokenThatIsAhead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ahead, r, _ := pair(t, nil)
		token := ahead.issue(t, &v1.IssueRequest{User: "ada"}).GetToken()
		r.age = fsm.DefaultSettings().MaxStaleness + 1
		if res, err := r.at(staleOK, token); !errors.Is(err, fault.ErrAhead) || len(r.rounds) != 0 {
			t.Errorf("%v, %v, %d rounds", res, err, len(r.rounds))
		}
	})
}

func TestATokenProvesThatItsKeyIsCommitted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var ahead, r *rig
		var catchUp func()
		confirmed := 0
		ahead, r, catchUp = pair(t, func(c *keys.Config) {
			c.Unconfirmed = func(random uint64) ([]byte, func(context.Context) error) {
				for _, entry := range ahead.entries {
					if key := fsm.FindCandidate(entry, random); key != nil {
						return key.Sealed, func(context.Context) error { confirmed++; catchUp(); return nil }
					}
				}
				return nil, nil
			}
		})
		token := ahead.issue(t, &v1.IssueRequest{User: "ada"}).GetToken()
		forged := token[:len(token)-4] + "AAAA"
		if res, err := r.at(bounded, forged); err != nil || res.GetValid() || confirmed != 0 || len(r.rounds) != 1 {
			t.Errorf("a forged token: %v, %v, %d entries confirmed, %d rounds", res, err, confirmed, len(r.rounds))
		}
		if res, err := r.at(bounded, token); err != nil || !res.GetValid() || confirmed != 1 || len(r.rounds) != 1 {
			t.Errorf("a new token: %v, %v, %d entries confirmed, %d rounds", res, err, confirmed, len(r.rounds))
		}
		token = ahead.issue(t, &v1.IssueRequest{User: "bob", Audience: []string{"shop"}}).GetToken()
		res, err := r.Verify(t.Context(), &v1.VerifyRequest{Token: token, Audience: "shop"})
		if err != nil || !res.GetValid() || confirmed != 2 || len(r.rounds) != 1 {
			t.Errorf("a new token for an audience: %v, %v, %d entries confirmed, %d rounds", res, err, confirmed, len(r.rounds))
		}
	})
}

func TestARoundIsGoodForTheStateThatItWasOfOnly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ahead, r, _ := pair(t, nil)
		token := ahead.issue(t, &v1.IssueRequest{User: "ada"}).GetToken()
		r.round = func(context.Context) error { r.unproved = true; return nil } // and then the state is put back
		for _, level := range []v1.VerifyRequest_Consistency{bounded, staleOK, linearizable} {
			r.unproved = false
			if res, err := r.at(level, token); !errors.Is(err, fault.ErrBehind) && !errors.Is(err, fault.ErrStale) {
				t.Errorf("%v: %v, %v", level, res, err)
			}
		}
	})
}

// Anybody can make up a token whose key id is ahead of every state. It must neither cost others
// their verdicts, nor delay them.
func TestATokenAheadOfTheStateFailsAloneInABatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ahead, r, catchUp := pair(t, nil)
		honest := ahead.issue(t, &v1.IssueRequest{User: "ada"}).GetToken()
		catchUp()
		forged := ahead.issue(t, &v1.IssueRequest{User: "eve"}).GetToken()
		for _, level := range []v1.VerifyRequest_Consistency{bounded, staleOK} {
			res, err := r.VerifyBatch(t.Context(), &v1.VerifyBatchRequest{Tokens: []string{honest, forged, "nonsense", honest}, Consistency: level})
			if err != nil || len(res.GetResults()) != 4 || len(r.rounds) > 0 {
				t.Fatalf("%v: %v, %v, %d rounds", level, res, err, len(r.rounds))
			}
			for i, want := range []string{"NONE", "", "MALFORMED", "NONE"} {
				result := res.GetResults()[i]
				if want == "" {
					if result.GetVerdict() != nil || !strings.Contains(result.GetError(), fault.ErrAhead.Error()) {
						t.Errorf("%v: the token that is ahead: %v", level, result)
					}
				} else if result.GetVerdict() == nil || result.GetVerdict().GetReason().String() != want {
					t.Errorf("%v: tokens[%d]: %v, want %s", level, i, result, want)
				}
			}
		}
	})
}

// Clients keep verdicts, also if several tokens travelled together.
func TestABatchSaysHowLongVerdictsCanBeKept(t *testing.T) {
	r := newRig(t, nil)
	token := r.issue(t, &v1.IssueRequest{User: "ada"}).GetToken()
	alone, err := r.Verify(t.Context(), &v1.VerifyRequest{Token: token, CallerId: []byte("0123456789abcdef")})
	if err != nil {
		t.Fatal(err)
	}
	res, err := r.VerifyBatch(t.Context(), &v1.VerifyBatchRequest{Tokens: []string{token, token}, CallerId: []byte("0123456789abcdef")})
	if err != nil {
		t.Fatal(err)
	}
	for _, result := range res.GetResults() {
		if kept := result.GetVerdict().GetKept(); kept == nil || !proto.Equal(kept, alone.GetKept()) {
			t.Errorf("%v, and by itself %v", kept, alone.GetKept())
		}
	}
}

func TestThoseWhoWaitForARoundAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ahead, r, _ := pair(t, func(c *keys.Config) { c.MaxWaiters = 2 })
		token := ahead.issue(t, &v1.IssueRequest{User: "ada"}).GetToken()
		enough := make(chan struct{})
		r.round = func(context.Context) error { <-enough; return fault.ErrNoLeader }
		answers := make(chan error, 4)
		wait := func(levels ...v1.VerifyRequest_Consistency) {
			for _, level := range levels {
				go func() {
					_, err := r.at(level, token)
					answers <- err
				}()
			}
			synctest.Wait()
		}
		wait(bounded, staleOK)
		if _, err := r.at(bounded, token); !errors.Is(err, fault.ErrBehind) {
			t.Errorf("the third with a token from the future: %v", err)
		}
		wait(linearizable, linearizable) // they have a limit of their own
		if _, err := r.at(linearizable, token); !errors.Is(err, fault.ErrBehind) {
			t.Errorf("the third that asks for a round: %v", err)
		}
		close(enough)
		for range 4 {
			if err := <-answers; !errors.Is(err, fault.ErrNoLeader) {
				t.Errorf("one that waited: %v", err)
			}
		}
	})
}

// What a revocation found done already may have been done by one that did not wait to the end.
func TestARevocationReturnsOnceItHoldsEverywhere(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil)
		r.issue(t, &v1.IssueRequest{User: "ada"})
		token := r.issue(t, &v1.IssueRequest{User: "ada", Session: "phone"}).GetToken()
		r.wait = func(context.Context) error { time.Sleep(time.Second); return nil }
		for i, c := range []struct {
			req   *v1.RevokeRequest
			ended uint32
		}{
			{&v1.RevokeRequest{Token: &token}, 1},
			{&v1.RevokeRequest{Token: &token}, 0},
			{&v1.RevokeRequest{User: "ada"}, 1},
			{&v1.RevokeRequest{User: "ada"}, 0},
		} {
			start := time.Now()
			res, err := r.Revoke(t.Context(), c.req)
			if err != nil || res.GetSessions() != c.ended || time.Since(start) != time.Second || len(r.waits) != i+1 || r.waits[i] != (wait{r.index, "ada"}) {
				t.Errorf("%d: %v, %v after %v, waited for %v at %d", i, res, err, time.Since(start), r.waits, r.index)
			}
			if f := res.GetFinality(); f.GetAppliedNodes() != 3 || f.GetExpiredNodes() != 1 || f.GetTook().AsDuration() != time.Second {
				t.Errorf("finality %v", f)
			}
		}
		r.wait = func(context.Context) error { return fault.ErrOutcomeUnknown }
		if _, err := r.Revoke(t.Context(), &v1.RevokeRequest{User: "ada"}); !errors.Is(err, fault.ErrOutcomeUnknown) {
			t.Errorf("a wait that was cut short: %v", err)
		}
	})
}

func TestTheDeprecatedSettleFieldStillWorks(t *testing.T) {
	r := newRig(t, func(c *keys.Config) {
		c.Settler, c.Endings = nil, nil
		c.Settle = func(context.Context, fsm.Result) (applied, expired int, err error) { return 4, 2, nil }
	})
	res, err := r.Revoke(t.Context(), &v1.RevokeRequest{User: "ada"})
	if f := res.GetFinality(); err != nil || f.GetAppliedNodes() != 4 || f.GetExpiredNodes() != 2 {
		t.Errorf("%v, %v", res, err)
	}
}

// All clocks were two hours ahead for a moment, and are right again: the log's time is still ahead, and will be set back.
func TestATokenThatExpiredOnlyByALogThatIsAheadIsNotCalledExpired(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var right time.Duration
		r := newRig(t, func(c *keys.Config) {
			c.Last = func() (time.Time, bool) { return time.Now().Add(-right), true }
		})
		token := r.issue(t, &v1.IssueRequest{User: "ada", Ttl: durationpb.New(time.Hour)}).GetToken()
		time.Sleep(2 * time.Hour)
		r.issue(t, &v1.IssueRequest{User: "bob"})
		if res, err := r.at(bounded, token); err != nil || res.GetReason() != v1.VerifyResponse_EXPIRED {
			t.Errorf("while the clocks are ahead: %v, %v", res, err)
		}
		right = 2 * time.Hour
		if res, err := r.at(bounded, token); !errors.Is(err, fault.ErrTimeUnknown) {
			t.Errorf("with right clocks: %v, %v", res, err)
		}
		right = 30 * time.Minute
		if res, err := r.at(bounded, token); err != nil || res.GetReason() != v1.VerifyResponse_EXPIRED {
			t.Errorf("if it has expired by the clocks as well: %v, %v", res, err)
		}
	})
}
